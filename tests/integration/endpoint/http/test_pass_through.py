"""The directory of ``--pass-through``, the certificates, and the environment (L15, L16)."""

import contextlib
import datetime
import os
import stat
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import trustme
from cryptography import x509

from leaderlease.endpoint.http import pass_through
from leaderlease.endpoint.http.certificate import FILE_KEY
from leaderlease.endpoint.http.pass_through import PassThrough
from leaderlease.endpoint.http.self_signed import issue
from leaderlease.endpoint.http.server import LeaseServer
from leaderlease.errors import ConfigError
from support.certificates import write
from support.pass_through import LEASE, ScriptedApiServer, Served, logged, request
from support.waiting import until

NOW = datetime.datetime.now(datetime.UTC)
YEAR = datetime.timedelta(days=365)
HOST, PORT, ACCOUNT = "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", "LEADERLEASE_SERVICE_ACCOUNT_DIR"

pytestmark = pytest.mark.usefixtures("api")


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def own_certificate(passing: PassThrough) -> bytes:
    """Return the first certificate in ``ca.crt``."""
    return b"".join((passing.directory / "ca.crt").read_bytes().partition(b"-----END CERTIFICATE-----\n")[:2])


def test_l16_certificate_lasts_ten_years_and_can_sign_nothing(passing: PassThrough) -> None:
    certificate = x509.load_pem_x509_certificate(own_certificate(passing))
    certificate.verify_directly_issued_by(certificate)
    extension = certificate.extensions.get_extension_for_class
    assert not extension(x509.BasicConstraints).value.ca
    assert not extension(x509.KeyUsage).value.key_cert_sign
    assert certificate.not_valid_before_utc < NOW - datetime.timedelta(hours=1)
    assert certificate.not_valid_after_utc > NOW + 10 * YEAR


def test_l16_everyone_can_read_the_certificates_and_only_the_owner_the_key(
    tmp_path: Path, api: ScriptedApiServer
) -> None:
    shared, state = tmp_path / "shared", tmp_path / "state"
    write(tmp_path / "account/ca.crt", api.authority.private_key_pem.bytes() + api.authority.cert_pem.bytes())
    before = os.umask(0o077)
    try:
        own = own_certificate(PassThrough(shared, state, "127.0.0.1"))
    finally:
        os.umask(before)
    assert sorted(path.name for path in shared.iterdir()) == ["ca.crt", "namespace", "token"]
    assert [mode(path) for path in (shared, shared / "ca.crt", state / FILE_KEY)] == [0o755, 0o644, 0o600]
    assert (shared / "ca.crt").read_bytes() == own + api.authority.cert_pem.bytes()
    assert b"PRIVATE" not in own


def test_l15_token_follows_the_kubelets(passing: PassThrough, tmp_path: Path) -> None:
    write(tmp_path / "account/token", b"rotated")
    assert [(tmp_path / "shared" / name).read_text() for name in ("token", "namespace")] == ["rotated", "team"]


def test_l15_file_that_the_account_gets_later_is_linked_too(
    stack: contextlib.ExitStack, passing: PassThrough, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pass_through, "CHECK_S", 0.01)
    Served(stack, passing)
    write(tmp_path / "account/service-ca.crt", b"of the platform")
    until("the link exists", (tmp_path / "shared/service-ca.crt").exists)
    assert (tmp_path / "shared/service-ca.crt").read_text() == "of the platform"


def test_l15_moved_service_account_comes_before_the_usual_one(
    tmp_path: Path, state_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usual, moved = tmp_path / "account", tmp_path / "moved"
    monkeypatch.delenv(ACCOUNT)
    monkeypatch.setattr(pass_through, "PATH_SERVICE_ACCOUNT", str(usual))
    monkeypatch.setattr(pass_through, "PATH_MOVED_ACCOUNT", str(moved))
    PassThrough(tmp_path / "shared", state_dir, "127.0.0.1")
    assert (tmp_path / "shared/token").readlink() == usual / "token"
    moved.symlink_to(usual)
    PassThrough(tmp_path / "shared", state_dir, "127.0.0.1")
    assert (tmp_path / "shared/token").readlink() == moved / "token"


def test_l16_restart_keeps_the_certificate(passing: PassThrough, tmp_path: Path, state_dir: Path) -> None:
    before = own_certificate(passing)
    assert own_certificate(PassThrough(tmp_path / "shared", state_dir, "127.0.0.1")) == before


def _pair(host: str = "127.0.0.1", now: datetime.datetime = NOW) -> list[bytes]:
    key, begin, rest = issue([host], now).partition(b"-----BEGIN CERTIFICATE")
    return [key, begin + rest]


DAMAGES: dict[str, Callable[[], bytes]] = {
    "truncated": lambda: b"".join(_pair())[:-60],
    "expired": lambda: b"".join(_pair(now=NOW - 11 * YEAR)),
    "empty": lambda: b"",
    "not text": lambda: bytes(range(256)),
    "another key": lambda: _pair()[0] + _pair()[1],
    "another address": lambda: b"".join(_pair("127.0.0.2")),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "damage", [name if at < 2 else pytest.param(name, marks=pytest.mark.slow) for at, name in enumerate(DAMAGES)]
)
def test_l16_unusable_key_file_is_replaced(
    stack: contextlib.ExitStack, tmp_path: Path, damage: str, caplog: pytest.LogCaptureFixture
) -> None:
    path = write(tmp_path / FILE_KEY, DAMAGES[damage]())
    passing = PassThrough(tmp_path / "shared", tmp_path, "127.0.0.1")
    assert str(path) in caplog.text
    assert path.read_bytes().endswith(own_certificate(passing))
    assert Served(stack, passing).connect().ask(request("GET", LEASE)).status == 200


@pytest.mark.slow
def test_works_without_a_state_directory_at_another_loopback_address(
    stack: contextlib.ExitStack, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    served = Served(stack, PassThrough(tmp_path / "shared", None, "127.0.0.2"), "127.0.0.2")
    assert served.connect().ask(request("GET", LEASE)).status == 200
    assert "--state-dir" in caplog.text


@pytest.mark.slow
def test_l19_cryptography_stays_out_of_the_process(tmp_path: Path) -> None:
    program = (
        "import pathlib, sys; from leaderlease.endpoint.http.pass_through import PassThrough\n"
        "PassThrough(pathlib.Path('shared'), pathlib.Path('state'), '127.0.0.1'); print(*sys.modules)"
    )
    assert "cryptography" not in subprocess.check_output([sys.executable, "-c", program], text=True, cwd=tmp_path)


def test_l16_new_ca_of_the_cluster_is_published_and_trusted_and_a_damaged_one_is_not(
    stack: contextlib.ExitStack,
    passing: PassThrough,
    api: ScriptedApiServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(pass_through, "CHECK_S", 0.01)
    served, published = Served(stack, passing), tmp_path / "shared/ca.crt"
    api.certify(trustme.CA(), "127.0.0.1")
    write(tmp_path / "account/ca.crt", ca := api.authority.cert_pem.bytes())
    wanted = own_certificate(passing) + ca
    until("the new CA is published", lambda: published.read_bytes() == wanted)
    write(tmp_path / "account/ca.crt", ca[:100])
    until("the damage is logged", lambda: str(tmp_path / "account/ca.crt") in caplog.text)
    assert published.read_bytes() == wanted
    served.connect().send(request("GET", "/api"))
    assert api.accept().head().line == "GET /api HTTP/1.1"


def test_l16_first_ca_is_trusted_again_after_one_that_could_not_be_published(
    stack: contextlib.ExitStack,
    passing: PassThrough,
    api: ScriptedApiServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(pass_through, "CHECK_S", 0.01)
    served = Served(stack, passing)
    passing.directory.rename(tmp_path / "away")
    write(passing.directory, b"not a directory")
    write(tmp_path / "account/ca.crt", trustme.CA().cert_pem.bytes())
    until("the failure is logged", lambda: f"--pass-through {passing.directory}" in caplog.text)
    between = passing.upstream.context.get_ca_certs()
    write(tmp_path / "account/ca.crt", api.authority.cert_pem.bytes())
    until("the first CA is loaded", lambda: passing.upstream.context.get_ca_certs() != between)
    served.connect().send(request("GET", "/api"))
    assert api.accept().head().line == "GET /api HTTP/1.1"


def test_plain_request_at_the_tls_port_is_logged_once_and_a_probe_is_not(
    served: Served, caplog: pytest.LogCaptureFixture
) -> None:
    for data in (b"", request("GET", LEASE), request("GET", LEASE)):
        client = served.connect(has_tls=False)
        client.send(data)
        if not data:
            client.end_output()
        with contextlib.suppress(ConnectionResetError):
            assert not client.read().startswith(b"HTTP")
    assert ["HTTPS" in message for message in logged(caplog.records)] == [True]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *((HOST, host) for host in ("", "https://api", "api:443", "a..b", "é")),
        *((PORT, port) for port in ("", "0", "65536", "https")),
        (ACCOUNT, "/no/such/account"),
    ],
)
def test_bad_environment_is_named(
    tmp_path: Path, state_dir: Path, monkeypatch: pytest.MonkeyPatch, name: str, value: str
) -> None:
    monkeypatch.setenv(name, value)
    with pytest.raises(ConfigError) as raised:
        PassThrough(tmp_path / "shared", state_dir, "127.0.0.1")
    assert name in str(raised.value)
    assert value in str(raised.value)


@pytest.mark.parametrize("flag", ["--pass-through", "--state-dir"])
def test_unusable_directory_is_named(tmp_path: Path, state_dir: Path, flag: str) -> None:
    bad = write(tmp_path / "file", b"") / "below"
    with pytest.raises(ConfigError, match=f"{flag} {bad}"):
        PassThrough(*((bad, state_dir) if flag == "--pass-through" else (tmp_path / "shared", bad)), "127.0.0.1")


def test_directory_whose_links_other_users_cannot_follow_is_logged(
    passing: PassThrough, state_dir: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The root of an emptyDir in memory has this mode, and belongs to root."""
    shared = passing.directory
    shared.chmod(0o1777)
    monkeypatch.setattr(os, "geteuid", lambda: shared.stat().st_uid + 1)
    PassThrough(shared, state_dir, "127.0.0.1")
    assert f"--pass-through {shared}" in caplog.text


def test_l15_real_service_account_is_never_overwritten(tmp_path: Path, state_dir: Path) -> None:
    (tmp_path / "alias").symlink_to(tmp_path / "account")
    with pytest.raises(ConfigError, match="--pass-through"):
        PassThrough(tmp_path / "alias", state_dir, "127.0.0.1")
    assert (tmp_path / "account/token").read_text() == "token-of-the-pod"


@pytest.mark.parametrize(("named", "listens_at"), [("127.0.0.1", "localhost"), ("localhost", "127.0.0.1")])
def test_l16_endpoint_is_not_its_own_upstream(
    served: Served,
    api: ScriptedApiServer,
    tmp_path: Path,
    state_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    named: str,
    listens_at: str,
) -> None:
    monkeypatch.setenv(HOST, named)
    server = LeaseServer(served.api, PassThrough(tmp_path / "shared", state_dir, listens_at), on_connect=lambda: None)
    with pytest.raises(ConfigError, match=HOST):
        served.run(server.listen(listens_at, api.port, on_bound=lambda port: None))
