"""The ``status`` command, and the error messages for failed connections."""

import json
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest
import trustme
import yaml

import leaderlease
from leaderlease.client.core import hello
from support import messages as said
from support.certificates import issue_files
from support.commands import Cli
from support.processes import Quorum
from support.refusals import names, refused
from support.waiting import until

NOBODY = "127.0.0.1:9"
"""An address that refuses connections, because nothing listens on the discard port."""


class Files(NamedTuple):
    """Paths to a CA certificate, a certificate that it signed for 127.0.0.1, and that certificate's key."""

    ca: Path
    cert: Path
    key: Path

    def flags(self) -> list[str]:
        """Return the TLS flags, which are the same for nodes and clients."""
        return ["--tls-ca", str(self.ca), "--tls-cert", str(self.cert), "--tls-key", str(self.key)]


def _authority(folder: Path) -> Files:
    cert, key, ca = issue_files(trustme.CA(), folder)
    return Files(ca=ca, cert=cert, key=key)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """TLS files from the CA that the nodes trust."""
    return _authority(tmp_path_factory.mktemp("tls") / "own")


@pytest.fixture(scope="module")
def secured(files: Files, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The endpoint of a single-node quorum that requires client certificates."""
    options = (*files.flags(), "--tls-client-auth")
    with Quorum(tmp_path_factory.mktemp("secured"), 1, options=options) as made:
        yield made.nodes[0].endpoint
    # At shutdown, the node must not wait for connections whose handshake failed.
    assert said.CLIENTS_STAY not in made.nodes[0].tail(100)


# --- status --------------------------------------------------------------------------------------------------


def test_status_lists_every_node_and_reports_fault_tolerance(ask: Cli, quorum: Quorum) -> None:
    ran = ask("status")
    assert ran.code == 0
    heading, *rows, words = ran.out.splitlines()
    assert " ".join(heading.split()) == "NODE ENDPOINT STATE FSYNC P99 ROUND TRIP LEASES SESSIONS VERSION"
    assert [row.split()[:3] for row in rows] == [[node.name, node.endpoint, "reachable"] for node in quorum.nodes]
    assert [line.split()[-1] for line in (heading, *rows)] == ["VERSION", *[leaderlease.__version__] * 3]
    names(words, "3 of 3 nodes", "1 more")


def test_status_supports_json_and_yaml_output(ask: Cli) -> None:
    found = json.loads(ask("status", "-o", "json").out)
    assert found["quorum"]["can_lose"] == 1
    assert found["quorum"]["is_available"] is True
    for node in found["nodes"]:
        assert node["is_reachable"] is True
        assert node["round_trip_ms"] > 0
        assert (node["state"], node["epoch"], node["incarnation"], len(node["member"])) == ("voting", 1, 1, 36)
        assert len(node["peers"]) == 2
    assert yaml.safe_load(ask("status", "-o", "yaml").out)["quorum"] == found["quorum"]


def test_status_shows_why_an_endpoint_is_unreachable(cli: Cli, quorum: Quorum) -> None:
    """Members that are not in ``--endpoints`` are listed with the state that their peers report."""
    ran = cli("status", "--endpoints", f"{quorum.nodes[0].endpoint},{NOBODY}")
    assert ran.code == 0
    assert "unreachable" in ran.out
    assert f"{NOBODY}: {said.REFUSED}" in ran.out
    assert ran.out.count("seen by peers") == 2


def test_status_does_not_call_a_member_unreachable_if_only_its_endpoint_is_wrong(cli: Cli, quorum: Quorum) -> None:
    ran = cli("status", "--endpoints", ",".join((*quorum.endpoints[:2], NOBODY)))
    *_, row, note, words = ran.out.splitlines()
    names(row, "node-2", NOBODY, "seen by peers")
    names(note, NOBODY, said.REFUSED, "other members reach node-2")
    names(words, "3 of 3 nodes")


def test_status_says_why_a_member_that_it_has_not_asked_is_unreachable(cli: Cli, tmp_path: Path) -> None:
    with Quorum(tmp_path, 3) as quorum:
        quorum.nodes[2].kill()
        note = "node-2: no node that has answered reaches it"
        until("the note appears", lambda: note in cli("status", "--endpoints", quorum.endpoints[0]).out.splitlines())


def test_status_and_other_commands_exit_75_without_a_majority(cli: Cli, tmp_path: Path) -> None:
    with Quorum(tmp_path, 2) as quorum:
        quorum.nodes[1].kill()
        endpoints = ",".join(quorum.endpoints)
        ran = cli("status", "--endpoints", endpoints)
        assert ran.code == 75
        names(ran.out.splitlines()[-1], "1 of 2 nodes", "2 are needed")
        for command in (["get", "a/b"], ["verify", "a/b", "1"], ["declare", "a/b"]):
            refused(cli(*command, "--endpoints", endpoints), 75, ("1 of 2 nodes", "2 are needed"))


def test_status_tells_a_terminal_only_once_that_there_is_no_majority(tmp_path: Path) -> None:
    with Quorum(tmp_path, 2) as quorum:
        quorum.nodes[1].kill()
        command = shlex.join([sys.executable, "-m", "leaderlease", "status", "--endpoints", ",".join(quorum.endpoints)])
        done = subprocess.run(["script", "-qec", command, "/dev/null"], input="", capture_output=True, text=True)
    assert (done.returncode, done.stdout.count("2 are needed")) == (75, 1)


# --- unreachable endpoints ---


@pytest.mark.parametrize(
    "command",
    [
        ["get"],
        ["get", "a/b"],
        ["get", "-w"],
        ["verify", "a/b", "1"],
        ["declare", "a/b"],
        ["withdraw", "a/b"],
        ["transfer", "a/b"],
        ["release", "a/b", "--revoke", "--term", "1"],
        ["status"],
    ],
)
def test_command_reports_an_error_for_each_endpoint_when_none_is_reachable(cli: Cli, command: list[str]) -> None:
    ran = cli(*command, "--endpoints", f"{NOBODY},no.such.host.invalid", "--timeout", "2")
    refused(ran, 69, (f"{NOBODY}: {said.REFUSED}", f"no.such.host.invalid:7400: {said.UNKNOWN_HOST}"))
    assert ran.out == ""


def test_command_times_out_if_endpoint_accepts_but_never_responds(cli: Cli) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ran = cli("get", "--endpoints", f"127.0.0.1:{silent.getsockname()[1]}", "--timeout", "200ms")
    refused(ran, 69, "0.2 s")


def test_connecting_to_the_wrong_port_fails_with_an_error_that_names_the_port(cli: Cli, quorum: Quorum) -> None:
    node = quorum.nodes[0]
    refused(cli("get", "--endpoints", f"127.0.0.1:{node.peer_port}"), 69, (str(node.peer_port), said.WRONG_PORT))
    refused(cli("get", "--endpoints", f"127.0.0.1:{node.http_port}"), 69, str(node.http_port))


def test_protocol_mismatch_error_shows_client_and_node_versions(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hello, "PROTOCOL_MIN", 98)
    monkeypatch.setattr(hello, "PROTOCOL_MAX", 99)
    refused(ask("get"), 69, ("98 to 99", "1 to 1"))


# --- TLS -----------------------------------------------------------------------------------------------------


def test_client_connects_with_same_tls_flags_as_node(cli: Cli, secured: str, files: Files) -> None:
    ran = cli("status", "--endpoints", secured, *files.flags())
    assert ran.code == 0, ran.err
    assert "1 node" in ran.out


@pytest.mark.slow
def test_client_without_a_certificate_can_see_why_a_node_is_waiting_to_start(
    cli: Cli, files: Files, tmp_path: Path
) -> None:
    """A node that is waiting to start cannot verify tokens.

    A client without a certificate therefore receives only the reason why the node is waiting.
    """
    with closing(Quorum(tmp_path, 1, options=(*files.flags(), "--auth", "tokens", "--era", "1"))) as quorum:
        quorum.launch_all()
        status = ("status", "--endpoints", quorum.endpoints[0], "--tls-ca", files.ca)
        until("the node says why it waits", lambda: "era 1 begins" in cli(*status).err)
        assert cli(*status).out.splitlines()[1].split()[2] == "waiting"


def test_each_tls_mismatch_has_its_own_error_message(
    cli: Cli, secured: str, files: Files, endpoints: str, tmp_path: Path
) -> None:
    """The cases are a plaintext client, a plaintext node, an untrusted CA and a missing client certificate."""
    other = _authority(tmp_path / "other")
    cases = [
        ([secured], said.MAY_WANT_TLS),
        ([endpoints.split(",")[0], *files.flags()], said.NO_TLS),
        ([secured, *other.flags()], said.UNTRUSTED),
        ([secured, "--tls-ca", str(files.ca)], said.WANTS_CERTIFICATE),
    ]
    for (endpoint, *flags), text in cases:
        refused(cli("get", "--endpoints", endpoint, *flags), 69, text)


def test_swapped_or_missing_tls_files_are_reported_with_flag_name(cli: Cli, files: Files, tmp_path: Path) -> None:
    for flags, text in (
        (["--tls-ca", files.ca, "--tls-cert", files.key, "--tls-key", files.cert], f"--tls-cert {files.key}"),
        (["--tls-ca", files.ca, "--tls-cert", files.cert, "--tls-key", tmp_path / "no"], f"--tls-key {tmp_path}/no"),
    ):
        node = ["node", "--name", "a", "--data", tmp_path / "data", "--peers", "a=127.0.0.1:1"]
        for command in (["get", "--endpoints", NOBODY], node):
            refused(cli(*command, *flags), 2, text)


def test_tls_enabled_node_reports_that_its_peer_does_not_use_tls(
    cli: Cli, quorum: Quorum, files: Files, tmp_path: Path
) -> None:
    peers = f"a=127.0.0.1:0,b=127.0.0.1:{quorum.nodes[0].peer_port},c={NOBODY}"
    free = ["--listen-client", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0", "--listen-http", ""]
    more = ["--bootstrap-timeout", "0.5", "--log-level", "error", *free, *files.flags()]
    ran = cli("node", "--name", "a", "--data", tmp_path / "data", "--peers", peers, *more)
    refused(ran, 75, f"b (127.0.0.1:{quorum.nodes[0].peer_port}): {said.NO_TLS}")
