"""The SDK's ``ready``, ``lock_delay`` and ``let_expire``, against real nodes."""

import asyncio
import time

import pytest

import leaderlease
from leaderlease import ConfigError, blocking
from support.durations import LONG_LEASE, SHORT_LEASE, SHORT_LEASE_S
from support.processes import Quorum
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until_candidate


async def test_unready_candidate_is_elected_only_after_ready_candidates(quorum: Quorum) -> None:
    name = "sdk/unready"
    async with leaderlease.connect(quorum.endpoints[0]) as here, leaderlease.connect(quorum.endpoints[1]) as there:
        first = await here.acquire(name, "alice", duration="1h")
        unready = asyncio.create_task(here.acquire(name, "bob", duration="1h", ready=False))
        assert (await until_candidate(here, name, "bob")).unready == ("bob",)
        ready = asyncio.create_task(there.acquire(name, "carol", duration="1h"))
        assert (await until_candidate(there, name, "carol")).unready == ()
        await first.release()
        done, _ = await asyncio.wait([ready, unready], timeout=PATIENCE_S, return_when=asyncio.FIRST_COMPLETED)
        assert done == {ready}
        await ready.result().release()
        assert (await unready).term == 3


def test_lease_exposes_declared_lock_delay(endpoints: str) -> None:
    with blocking.connect(endpoints) as client:
        client.declare("sdk/delayed", duration="1h", lock_delay="1500ms")
        assert client.acquire("sdk/delayed", "alice").lock_delay == 1.5
        assert client.acquire("sdk/undelayed", "alice").lock_delay == 0


@pytest.mark.parametrize("closes", first_in_ci([False, True]))
def test_unreleased_lease_is_granted_again_only_after_its_duration_and_lock_delay(endpoints: str, closes: bool) -> None:
    name = f"sdk/expires-{int(closes)}"
    with blocking.connect(endpoints) as holder, blocking.connect(endpoints) as other:
        holder.declare(name, duration=SHORT_LEASE, lock_delay="1s")
        began = time.monotonic()
        with holder.acquire(name, "alice") as lease:
            holder.let_expire(lease)
            assert lease.lost.is_set()
            assert lease.remaining() == 0
        if closes:
            holder.close()
        assert other.acquire(name, "bob", timeout=PATIENCE_S).term == lease.term + 1
        assert time.monotonic() - began >= SHORT_LEASE_S + 1
        assert not lease.is_released


def test_let_expire_method_rejects_permanent_locks_and_leases_of_other_clients(endpoints: str) -> None:
    with blocking.connect(endpoints) as client, blocking.connect(endpoints) as other:
        lock = client.acquire("sdk/lock", "alice", duration="never")
        lease = other.acquire("sdk/other", "bob", duration=LONG_LEASE)
        with pytest.raises(ConfigError, match="permanent lock"):
            client.let_expire(lock)
        with pytest.raises(ConfigError, match="acquired by this client"):
            client.let_expire(lease)
        assert lock.remaining() > 0
        assert lease.remaining() > 0
