"""Which settings the SDK and the commands take from the directory of a pod without a sidecar."""

import asyncio
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import trustme

import leaderlease
from leaderlease import blocking
from leaderlease.cli.options import credentials_of
from leaderlease.client.election import campaign
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum
from support.processes import Quorum
from support.waiting import PATIENCE_S, until


@pytest.fixture
async def directory(quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    quorum.use_tls(tmp_path)
    endpoints = ",".join([(await quorum.node()).endpoint for _ in range(2)])
    files = {"endpoints": endpoints, "token": "first", "pod-uid": "uid", "namespace": "shop", "lease": "billing"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("LEADERLEASE_POD_DIR", str(tmp_path))
    monkeypatch.delenv("LEADERLEASE_ENDPOINTS", raising=False)
    return tmp_path


async def test_blocking_client_without_arguments_is_the_pod(quorum: FakeQuorum, directory: Path) -> None:
    def lead() -> None:
        with blocking.connect() as client:
            client.acquire("shop/billing", "alice")

    await asyncio.to_thread(lead)
    assert (await quorum.received(wire.Hello)).token == "first"
    assert (await quorum.received(wire.AcquireRequest)).holder.pod_uid == "uid"


async def test_token_is_read_when_the_client_connects(quorum: FakeQuorum, directory: Path) -> None:
    client = leaderlease.connect()
    (directory / "token").write_text("second")
    async with client:
        assert (await quorum.received(wire.Hello)).token == "second"


@pytest.mark.parametrize("given", [{"endpoints": "127.0.0.1:1"}, {"tls": True}, {"token": None}])
async def test_own_endpoints_or_tls_or_no_token_leave_the_credentials_unread(
    directory: Path, given: dict[str, Any]
) -> None:
    (directory / "ca.crt").write_text("")
    leaderlease.connect(**given)
    with pytest.raises(leaderlease.ConfigError, match=r"ca\.crt"):
        leaderlease.connect()


async def test_token_alone_keeps_the_ca_of_the_pod(quorum: FakeQuorum, directory: Path) -> None:
    async with leaderlease.connect(token="own"):
        assert (await quorum.received(wire.Hello)).token == "own"


async def test_own_endpoints_variable_wins(
    quorum: FakeQuorum, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = await quorum.node()
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", own.endpoint)
    async with leaderlease.connect() as client:
        assert client.endpoint == own.endpoint


def test_missing_directory_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEADERLEASE_POD_DIR", str(tmp_path / "absent"))
    with pytest.raises(leaderlease.ConfigError, match=r"LEADERLEASE_POD_DIR .*absent"):
        leaderlease.connect()


async def test_candidate_waits_for_the_declaration_of_the_lease_that_its_label_names(
    directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Helm creates pods before their LeaderLease."""
    with Quorum(directory / "quorum", 1, auto_declare=False) as nodes:
        async with leaderlease.connect(nodes.endpoints) as client:
            with pytest.raises(leaderlease.LeaseRefused):
                await campaign(client, "shop/other", "alice", None)
            waiting = asyncio.create_task(campaign(client, "shop/billing", "alice", None))
            await asyncio.to_thread(until, "it was refused", lambda: waiting.done() or "not declared" in caplog.text)
            await client.declare("shop/billing", duration="60s")
            assert (await waiting).term == 1


async def test_options_of_a_command_win_one_by_one(directory: Path) -> None:
    ca, own = directory / "ca.crt", directory / "own"
    trustme.CA().cert_pem.write_to_path(ca)
    own.write_text("own")
    for options, expected in (
        ({}, (ca, "first")),
        ({"ca": own}, (own, "first")),
        ({"token_file": own}, (ca, "own")),
        ({"cert": own}, (ca, "")),
    ):
        tls, token = credentials_of(**dict.fromkeys(("cert", "key", "ca", "token_file")) | options)
        assert tls is not None
        assert (Path(tls[2]), token() if callable(token) else token) == expected


@pytest.mark.parametrize(
    ("label", "own", "said"),
    [("billing", "", "shop/billing"), ("billing", "shop/own", "shop/own"), ("false", "", "--lease")],
)
async def test_run_holds_the_lease_of_the_label_unless_it_has_its_own(
    directory: Path, monkeypatch: pytest.MonkeyPatch, label: str, own: str, said: str
) -> None:
    (directory / "lease").write_text(label)
    monkeypatch.setenv("LEADERLEASE_LEASE", own)
    command = [sys.executable, "-m", "leaderlease", "run", "--", "true"]
    ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert said in ran.stderr
    assert ran.returncode == (2 if label == "false" else 0)
