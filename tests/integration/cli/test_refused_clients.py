"""A fault at the client is named by the client's error, the node's log, a metric and ``why``."""

import asyncio
import contextlib
import datetime
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trustme
import uvloop

import leaderlease
from leaderlease import blocking
from leaderlease.node.engine.requests.refusals import CLIENTS_MAX
from support import messages as said
from support.breaking import WallClock
from support.certificates import issue_files, write
from support.commands import Cli
from support.issuer import Authority
from support.processes import Quorum
from support.program import Program
from support.refusals import names
from support.sidecars import Sidecars
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks, token

Files = tuple[Path | None, Path | None, Path]

AUTHORITY = trustme.CA()
NAME = "test/a"
PAST = datetime.datetime(2021, 2, 3, 4, 5, tzinfo=datetime.UTC)
FUTURE = datetime.datetime(2071, 2, 3, 4, 5, tzinfo=datetime.UTC)
NOTHING_REFUSED = {"hello": 0, "identity": 0, "memory": 0, "untrusted": 0}


def flags(files: Files) -> list[str]:
    return [f"--tls-{kind}={path}" for kind, path in zip(("cert", "key", "ca"), files, strict=True) if path]


def in_days(days: int) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)


@dataclass
class Site:
    """One node, whose certificate is valid from yesterday for 90 days, and an administrator's lasting files."""

    quorum: Quorum
    admin: Files

    @property
    def endpoint(self) -> str:
        return self.quorum.endpoints[0]

    def counts(self) -> dict[str, float]:
        url = f"http://127.0.0.1:{self.quorum.nodes[0].http_port}/metrics"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=PATIENCE_S) as page:
            rows = re.findall(r'sessions_refused_total{reason="(\w+)"} (\S+)', page.read().decode())
        return {reason: float(count) for reason, count in rows}

    def logged(self) -> list[str]:
        return [line for line in self.quorum.nodes[0].log.read_text().splitlines() if "from 127.0.0.1:" in line]

    def why(self, cli: Cli, *options: str) -> dict[str, Any]:
        return json.loads(
            cli("why", NAME, "-o", "json", "--endpoints", self.endpoint, *flags(self.admin), *options).out
        )

    def check_named(self, cli: Cli, label: str, *words: str) -> None:
        """Check the metric, the log and ``why``."""
        until("three refusals are counted", lambda: self.counts()[label] >= 3)
        assert self.counts() | {label: 0} == NOTHING_REFUSED
        (line,) = until("the refusal is logged", self.logged)
        names(line, *words)
        answer = self.why(cli)
        assert answer["reason"] == "NoCandidate"
        names(answer["message"], "127.0.0.1", *words)
        names(answer["advice"], "refused")


@contextlib.contextmanager
def running(folder: Path, *options: str, **variables: str) -> Iterator[Site]:
    own = issue_files(AUTHORITY, folder / "server", not_before=in_days(-1), not_after=in_days(90))
    with Quorum(folder / "nodes", 1, options=(*flags(own), *options), environment=variables) as quorum:
        yield Site(quorum, issue_files(AUTHORITY, folder / "admin"))


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with running(tmp_path, "--tls-client-auth") as made:
        yield made


def expired(folder: Path) -> Files:
    return issue_files(AUTHORITY, folder, not_after=PAST)


def early(folder: Path) -> Files:
    return issue_files(AUTHORITY, folder, not_before=FUTURE)


def of_other_ca(folder: Path) -> Files:
    cert, key, ca = issue_files(trustme.CA(), folder)
    return cert, key, write(ca, AUTHORITY.cert_pem.bytes())


def without_certificate(folder: Path) -> Files:
    return None, None, issue_files(AUTHORITY, folder)[2]


def distrustful(folder: Path) -> Files:
    return issue_files(trustme.CA(), folder)


def failure_of(endpoint: str, files: Files, loop: Callable[[], Any] | None = None) -> leaderlease.ConnectionFailed:
    async def connect() -> None:
        async with leaderlease.connect([endpoint], tls=files):
            pass

    with asyncio.Runner(loop_factory=loop) as runner, pytest.raises(leaderlease.ConnectionFailed) as caught:
        runner.run(connect())
    return caught.value


def test_expired_certificate_is_named_everywhere_until_its_file_is_renewed(
    cli: Cli, site: Site, tmp_path: Path
) -> None:
    files = expired(tmp_path / "client")
    with contextlib.closing(Sidecars(tmp_path, [site.endpoint])) as sidecars:
        sidecar = sidecars.start("billing", "a", *flags(files))
        until("the sidecar has the cause", lambda: sidecar.document()["cause"] == "CertificateRefused")
        names(sidecar.document()["reason"], str(files[0]), "expired at 2021-02-03 04:05 UTC")
        site.check_named(cli, "identity", "expired")
        issue_files(AUTHORITY, tmp_path / "client")
        sidecar.until_leader()
        answer = site.why(cli)
    assert answer["reason"] == "Held"
    names(answer["notes"][0], "127.0.0.1", "expired")


@pytest.mark.parametrize("has_uvloop", [pytest.param(True, marks=pytest.mark.slow), False])
@pytest.mark.parametrize(
    ("make", "cause", "at_client", "label", "at_node"),
    [
        (expired, "CertificateRefused", "expired at 2021-02-03 04:05 UTC", "identity", "expired"),
        (early, "CertificateRefused", "2071-02-03 04:05 UTC", "identity", "not yet valid"),
        (of_other_ca, "CertificateRefused", said.OTHER_CA, "identity", said.OTHER_CA),
        (without_certificate, "CertificateRefused", said.WANTS_CERTIFICATE, "identity", "--tls-client-auth"),
        (distrustful, "UntrustedCA", said.OTHER_CA, "untrusted", said.OTHER_CA),
    ],
)
def test_each_fault_of_a_certificate_is_named_on_both_event_loops(
    cli: Cli,
    tmp_path: Path,
    make: Callable[[Path], Files],
    cause: str,
    at_client: str,
    label: str,
    at_node: str,
    has_uvloop: bool,
) -> None:
    if not has_uvloop:
        (tmp_path / "uvloop.py").write_text("raise ModuleNotFoundError(name='uvloop')")
    files = make(tmp_path / "client")
    with running(tmp_path, "--tls-client-auth", PYTHONPATH=str(tmp_path)) as site:
        error = failure_of(site.endpoint, files, uvloop.new_event_loop if has_uvloop else None)
        assert error.cause == cause
        names(str(error), at_client)
        site.check_named(cli, label, at_node)


@pytest.mark.slow
def test_certificate_of_a_server_is_named_as_unfit_for_a_client(cli: Cli, tmp_path: Path) -> None:
    authority = Authority("ca")

    def issue(name: str, *usages: str) -> Files:
        spec = {"privateKey": {"algorithm": "ECDSA"}, "dnsNames": [name], "commonName": name}
        contents = (*authority.issue({**spec, "usages": ["digital signature", *usages]}), authority.pem)
        cert, key, ca = (write(tmp_path / f"{name}-{at}.pem", content) for at, content in enumerate(contents))
        return cert, key, ca

    own = issue("node", "server auth", "client auth")
    with Quorum(tmp_path / "nodes", 1, options=tuple(flags(own))) as quorum:
        names(str(failure_of(quorum.endpoints[0], issue("web", "server auth"))), "clientAuth")
        Site(quorum, own).check_named(cli, "identity", "purpose")


@pytest.mark.slow
def test_blocking_client_run_and_commands_name_the_certificate(cli: Cli, site: Site, tmp_path: Path) -> None:
    files = of_other_ca(tmp_path / "client")
    with pytest.raises(leaderlease.ConnectionFailed, match=said.OTHER_CA), blocking.connect([site.endpoint], tls=files):
        pass
    options = ("--endpoints", site.endpoint, *flags(files))
    for command in (["get"], ["status"], ["why", NAME], ["quorum", "members"]):
        ran = cli(*command, *options)
        assert ran.code == 69
        names(ran.out + ran.err, str(files[0]), said.OTHER_CA)
    run = Program("run", tmp_path / "run.log")
    run.launch([sys.executable, "-m", "leaderlease", "run", "--lease", NAME, *options, "--", "true"])
    try:
        until("run names the cause", lambda: said.OTHER_CA in run.output)
        issue_files(AUTHORITY, tmp_path / "client")
        assert run.exit_code() == 0
    finally:
        run.kill()


@pytest.mark.slow
@pytest.mark.parametrize(("days", "verdict"), [(1_100, said.CLOCK_AHEAD), (-1_100, said.CLOCK_BEHIND)])
def test_wrong_clock_of_a_client_is_named(cli: Cli, site: Site, tmp_path: Path, days: int, verdict: str) -> None:
    clock = WallClock(tmp_path / "clock")
    clock.set(f"{days:+}d")
    command = [sys.executable, "-m", "leaderlease", "get", "--endpoints", site.endpoint, *flags(site.admin)]
    ran = subprocess.run(command, env=os.environ | clock.environment, capture_output=True, text=True, check=False)
    names(ran.stderr, f"clock shows {in_days(days):%Y-%m}")
    site.check_named(cli, "untrusted", f"the client's {verdict}")


@pytest.mark.slow
@pytest.mark.parametrize(("days", "verdict"), [(1_100, said.CLOCK_AHEAD), (-1_100, said.CLOCK_BEHIND)])
def test_wrong_clock_of_a_node_is_named_for_certificates_and_tokens(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, days: int, verdict: str
) -> None:
    clock = WallClock(tmp_path / "clock")
    for name, value in clock.environment.items():
        monkeypatch.setenv(name, value)
    files = issue_files(AUTHORITY, tmp_path / "client", not_before=in_days(-1), not_after=in_days(90))
    shown = f"clock shows {in_days(days):%Y-%m}"
    with running(tmp_path, "--auth", "tokens") as site:
        asyncio.run(set_keys(site))
        clock.set(f"{days:+}d")
        names(str(failure_of(site.endpoint, files)), f"the node's {verdict}", f"{in_days(90):%Y-%m}")
        site.check_named(cli, "identity", shown)
        with pytest.raises(leaderlease.ConnectionFailed, match=shown):
            blocking.connect([site.endpoint], tls=(None, None, files[2]), token=token(now_s=time.time())).__enter__()


async def set_keys(site: Site) -> None:
    async with leaderlease.connect([site.endpoint], tls=site.admin) as admin:
        await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))


def test_refused_token_is_named_to_an_administrator_but_not_to_a_pod(cli: Cli, tmp_path: Path) -> None:
    with running(tmp_path, "--auth", "tokens") as site:
        asyncio.run(set_keys(site))
        pod = ("--endpoints", site.endpoint, f"--tls-ca={site.admin[2]}", "--token-file", tmp_path / "token")
        write(tmp_path / "token", token(now_s=time.time() - 7_200).encode())
        names(cli("get", *pod).err, "token: expired")
        site.check_named(cli, "identity", "token: expired")
        write(tmp_path / "token", token(now_s=time.time()).encode())
        answer = cli("why", "shop/a", *pod).out
        assert "NoCandidate" in answer
        assert "token: expired" not in answer


@pytest.mark.slow
def test_many_different_refusals_are_all_counted_but_few_are_logged(tmp_path: Path) -> None:
    with running(tmp_path, "--auth", "tokens") as site:
        asyncio.run(set_keys(site))
        for length in range(1, 2 * CLIENTS_MAX):
            with pytest.raises(leaderlease.ConnectionFailed):
                blocking.connect(
                    [site.endpoint], tls=(None, None, site.admin[2]), token=token(kid="x" * length)
                ).__enter__()
        assert site.counts()["identity"] >= 2 * CLIENTS_MAX - 1
        assert len(site.logged()) == CLIENTS_MAX


def test_probes_and_disconnects_are_not_refusals(cli: Cli, site: Site) -> None:
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    for sent in (b"", b"GET / HTTP/1.0\r\n\r\n", bytes(range(256)), outgoing.read()):
        with socket.create_connection(("127.0.0.1", site.quorum.nodes[0].client_port), PATIENCE_S) as probe:
            probe.sendall(sent)
            with contextlib.suppress(ConnectionResetError):
                probe.recv(1 << 16 if sent else 0)
    assert "127.0.0.1" not in site.why(cli)["message"]
    assert (site.counts(), site.logged()) == (NOTHING_REFUSED, [])
