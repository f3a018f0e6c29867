"""The SDK takes its credentials from the variables that the commands read, unless it has others."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme

import leaderlease
from leaderlease import blocking
from leaderlease.client.transport.variables import TLS, TLS_CA, TLS_CERT, TLS_KEY, TOKEN_FILE
from leaderlease.wire import session as wire
from support.certificates import issue_files
from support.fakenode import FakeQuorum
from support.processes import Quorum
from support.waiting import PATIENCE_S


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path, Path]:
    made = issue_files(trustme.CA(), tmp_path / "tls")
    for name, path in zip(TLS, made, strict=True):
        monkeypatch.setenv(name, str(path))
    return made


@pytest.fixture
def secured(files: tuple[Path, Path, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    cert, key, ca = files
    options = (f"--tls-cert={cert}", f"--tls-key={key}", f"--tls-ca={ca}", "--tls-client-auth")
    with Quorum(tmp_path / "quorum", 1, options=options) as nodes:
        monkeypatch.setenv("LEADERLEASE_ENDPOINTS", nodes.endpoints[0])
        yield nodes.endpoints[0]


def test_client_elector_and_job_connect_with_the_variables_alone(secured: str) -> None:
    with blocking.connect(wait=PATIENCE_S) as client:
        assert client.try_acquire("shop/billing", "alice")
    assert leaderlease.once_per("1m", "shop/job-with-tls")(lambda: "done")() == "done"
    elector = leaderlease.Elector("shop/prices")
    elector.start()
    try:
        assert elector.only(lambda: "done")() == "done"
    finally:
        elector.close()


def test_client_with_its_own_endpoints_is_told_that_it_has_ignored_the_variables(secured: str) -> None:
    with pytest.raises(leaderlease.ConnectionFailed, match=TLS_CA), blocking.connect(secured):
        pass


async def test_token_file_is_read_when_the_client_connects_and_goes_with_the_uid_of_the_pod(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(TLS_CA, str(quorum.use_tls(tmp_path)[2]))
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", (await quorum.node()).endpoint)
    monkeypatch.setenv(TOKEN_FILE, str(path := tmp_path / "token"))
    monkeypatch.setenv(TLS_CERT, "")  # As for the commands, an empty variable is not set.
    monkeypatch.setenv("POD_UID", "uid")
    path.write_text("first")
    client = leaderlease.connect()
    path.write_text("second\n")
    async with client:
        await client.acquire("shop/billing", "alice")
    assert (await quorum.received(wire.Hello)).token == "second"
    assert (await quorum.received(wire.AcquireRequest)).holder.pod_uid == "uid"


@pytest.mark.parametrize("token", ["own", lambda: "own"], ids=["text", "function"])
async def test_token_alone_keeps_the_ca_of_the_variables_but_not_their_identity(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, token: Any
) -> None:
    """A certificate would make the client an administrator, whatever its token allows."""
    monkeypatch.setenv(TLS_CA, str(quorum.use_tls(tmp_path)[2]))
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", (await quorum.node()).endpoint)
    for name in (TLS_CERT, TLS_KEY, TOKEN_FILE):
        monkeypatch.setenv(name, "/absent/file")
    async with leaderlease.connect(token=token):
        assert (await quorum.received(wire.Hello)).token == "own"
    monkeypatch.setenv(TLS_CA, "/absent/file")
    with pytest.raises(leaderlease.ConfigError, match=f"{TLS_CA}.*/absent/file"):
        leaderlease.connect(token=token)


@pytest.mark.parametrize("given", [{"endpoints": "127.0.0.1:1"}, {"tls": True}, {"token": None}])
def test_own_endpoints_or_tls_or_no_token_leave_the_variables_unread(
    given: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(TLS_CA, "/absent/file")
    monkeypatch.setenv(TOKEN_FILE, "/absent/token")
    assert not callable(leaderlease.connect(**given)._token)
    with pytest.raises(leaderlease.ConfigError, match=f"{TLS_CA}.*/absent/file"):
        leaderlease.connect()


@pytest.mark.parametrize(("own", "has_tls"), [("token", False), ("endpoints", True)])
def test_variables_count_in_a_pod_only_if_it_has_no_credentials(
    files: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str, has_tls: bool
) -> None:
    (tmp_path / own).write_text("text")
    monkeypatch.setenv("LEADERLEASE_POD_DIR", str(tmp_path))
    assert (leaderlease.connect()._credentials.tls is not None) == has_tls
    assert (leaderlease.connect(token="own")._credentials.tls is not None) == has_tls


@pytest.mark.parametrize("missing", TLS)
def test_missing_variable_is_named(files: object, monkeypatch: pytest.MonkeyPatch, missing: str) -> None:
    monkeypatch.delenv(missing)
    with pytest.raises(leaderlease.ConfigError, match=f"requires {missing}"):
        leaderlease.connect()


@pytest.mark.parametrize("make", [lambda path: None, Path.touch, os.mkfifo], ids=["absent", "empty", "FIFO"])
async def test_unusable_token_file_gets_one_warning_and_does_not_stop_a_client_that_needs_no_token(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, make: Any
) -> None:
    make(tmp_path / "token")
    monkeypatch.setenv(TLS_CA, str(quorum.use_tls(tmp_path)[2]))
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", (await quorum.node()).endpoint)
    monkeypatch.setenv(TOKEN_FILE, str(tmp_path / "token"))
    for _ in range(2):
        async with leaderlease.connect():
            assert (await quorum.received(wire.Hello)).token == ""
    assert caplog.text.count(f"{TOKEN_FILE} {tmp_path}/token") == 1


def test_secret_in_place_of_a_path_is_not_shown(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv(TOKEN_FILE, "S3cr3t")
    leaderlease.connect()._token._function()
    assert TOKEN_FILE in caplog.text
    assert "S3cr3t" not in caplog.text
    monkeypatch.setenv(TLS_CA, "S3cr3t")
    with pytest.raises(leaderlease.ConfigError, match=TLS_CA) as caught:
        leaderlease.connect()
    assert "S3cr3t" not in str(caught.value)
