"""Long-running clients log once why they are waiting, and reload renewed certificate files."""

import asyncio
import logging
import math
import ssl
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

import leaderlease
from leaderlease.client import waiting
from leaderlease.client.transport import driver
from leaderlease.client.waiting import silence
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import FakeNode, FakeQuorum
from support.issuer import Authority
from support.refusals import names
from support.virtual_time import VirtualTime
from support.waiting import until_async

NAME = "shop/archive"
BOB = Holder("bob", "", "b" * 32)
HOUR_MS = 3_600_000
SERVER = {
    "commonName": "node",
    "dnsNames": ["localhost"],
    "usages": ["digital signature", "server auth"],
    "privateKey": {"algorithm": "ECDSA"},
}


def held(remaining_ms: int | None, term: int = 7, duration_ms: int | None = HOUR_MS) -> wire.LeaseInfo:
    """Return the ``LeaseInfo`` of a lease that another client (``BOB``) holds."""
    return wire.LeaseInfo(NAME, "held", BOB, term, duration_ms, remaining_ms, 0)


@pytest.mark.parametrize(
    ("before", "now", "is_silent"),
    [
        (held(HOUR_MS), held(HOUR_MS - 15_000), True),
        (held(HOUR_MS), held(HOUR_MS - 10_000), False),
        (held(HOUR_MS - 9_000), held(HOUR_MS - 1_000), False),
        (held(HOUR_MS), held(HOUR_MS - 15_000, term=8), False),
        (held(70_000), held(55_000), False),
        (None, held(HOUR_MS), False),
        (None, held(None, duration_ms=None), True),
        (None, wire.LeaseInfo(NAME, "vacant", None, 7, HOUR_MS, 0, 0), False),
    ],
    ids=["silent", "renews", "renewed", "another", "ends soon", "first check", "never ends", "vacant"],
)
def test_candidate_detects_that_the_holder_has_stopped_renewing(
    before: wire.LeaseInfo | None, now: wire.LeaseInfo, is_silent: bool
) -> None:
    """A live holder renews every 10 s, so a drop of more than 10 s in the remaining time means a missed renewal.

    A waiting candidate reports the holder of a permanent lock on its first check.
    """
    assert bool(silence(before, now)) == is_silent


async def test_waiting_candidate_warns_once_about_an_unresponsive_holder(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The holder exits an hour before its lease expires. The warning suggests ``leaderlease release``."""
    VirtualTime(monkeypatch)
    monkeypatch.setattr(waiting, "FIRST_LOOK_S", 0.0)
    monkeypatch.setattr(waiting, "LOOK_S", 0.0)
    monkeypatch.setattr(waiting, "LOOKS_PER_DURATION", HOUR_MS)
    node, looks = await quorum.node(), list[int]()

    def answer(connection: Any, message: Any) -> None:
        looks.append(HOUR_MS - 20_000 * len(looks))
        connection.push(wire.Leases(message.request, (held(looks[-1]),)))

    node.answers[wire.GetRequest] = answer
    quorum.take(NAME, BOB)
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(TimeoutError):
            await client.acquire(NAME, "alice", timeout=0.5)
    (record,) = (record for record in caplog.records if record.levelno >= logging.WARNING)
    names(record.getMessage(), NAME, "bob", "term 7", "3580s", BOB.nonce, "leaderlease release")
    assert len(looks) == 2


@pytest.mark.parametrize("is_granted", [False, True])
async def test_call_is_told_that_it_waits_for_its_own_client_unless_it_has_just_won(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, is_granted: bool
) -> None:
    """In a busy application, the grant and the first look fall into one turn of the event loop."""
    monkeypatch.setattr(waiting, "FIRST_LOOK_S", 0.0)
    campaign = Mock(lease=Mock() if is_granted else None)
    calls = waiting.Waiting(AsyncMock(return_value=None), NAME, lambda _: "alice")
    calls.add(campaign, math.inf)
    has_looked = asyncio.Event()
    asyncio.get_running_loop().call_later(0, has_looked.set)
    await has_looked.wait()
    calls.remove(campaign)
    assert ("not reentrant" in caplog.text) != is_granted


async def test_client_warns_once_when_all_nodes_become_unreachable(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Without the warning, a caller waiting for an election or a reply would get no feedback."""
    monkeypatch.setattr(driver, "UNREACHABLE_S", 0.0)
    node = await quorum.node()
    warnings = lambda: [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]  # noqa: E731
    async with leaderlease.connect(node.endpoint) as client:
        await client.status()
        await node.stop()
        await until_async(warnings)
        await node.start()
        assert (await client.status()).name == "n"
    (text,) = warnings()
    names(text, node.endpoint)


def listens_for(node: FakeNode, authority: Authority, directory: Path) -> None:
    """Make the node present a certificate from this CA after its next start."""
    certificate, key = authority.issue(SERVER)
    (directory / "node.crt").write_bytes(certificate)
    (directory / "node.key").write_bytes(key)
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(directory / "node.crt", directory / "node.key")


async def test_running_client_reloads_rotated_ca_file(
    quorum: FakeQuorum, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """If the file is only partly written, the client keeps using the old CA."""
    old, new = Authority("old"), Authority("new")
    trusted = tmp_path / "ca.crt"
    trusted.write_bytes(old.pem)
    node = await quorum.node()
    await node.stop()
    listens_for(node, old, tmp_path)
    await node.start()
    async with leaderlease.connect(node.endpoint, tls=(None, None, trusted)) as client:
        lease = await client.acquire(NAME, "alice", duration="1h")
        trusted.write_bytes(new.pem[:100])
        node.cut()
        assert await client.verify(NAME, lease.term)
        (record,) = (record for record in caplog.records if record.levelno >= logging.WARNING)
        names(record.getMessage(), str(trusted))
        await node.stop()
        listens_for(node, new, tmp_path)
        trusted.write_bytes(new.pem)
        await node.start()
        assert await client.verify(NAME, lease.term)
        assert lease.remaining() > 0
