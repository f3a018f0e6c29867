"""The SDK's calls for keys and shards."""

import asyncio
import contextlib
import threading

import pytest

import leaderlease
from compat.promises import PROMISES
from compat.sdk import fields, lease_fields
from leaderlease import blocking
from support.durations import LONG_LEASE
from support.waiting import PATIENCE_S, until_async


async def test_calls_take_the_name_of_a_key_and_each_key_has_its_own_term(endpoints: str) -> None:
    async with leaderlease.connect(endpoints) as client:
        await client.declare("sets/jobs", keys=True, duration=LONG_LEASE)
        declaration = await client.declaration("sets/jobs/a")
        assert (declaration.spec.keys, declaration.spec.shards) == (True, 0)
        PROMISES.check_shape("sdk.Declaration of a set", fields(declaration))
        await (await client.acquire("sets/jobs/a", "alice")).release()
        async with client.lead("sets/jobs/a", "alice") as first, client.lead("sets/jobs/b", "bob") as second:
            assert (first.name, first.term, second.term, first.shard_count) == ("sets/jobs/a", 2, 1, 0)
            PROMISES.check_shape("sdk.Lease", lease_fields(first))
            assert not await client.try_acquire("sets/jobs/a", "bob")
            assert await client.verify("sets/jobs/a", 2)
            assert (await client.get("sets/jobs/b")).holder.name == "bob"
            assert [info.name for info in await client.list("sets/jobs/")] == ["sets/jobs/a", "sets/jobs/b"]
            assert await client.list("sets/jobs") == []
            async with contextlib.aclosing(client.watch("sets/jobs/")) as changes:
                assert (await anext(changes)).kind == "state"
        for name in ("sets/jobs", "sets/undeclared/a"):
            with pytest.raises(leaderlease.LeaseRefused):
                await client.try_acquire(name, "alice")


async def test_shards_runs_the_work_for_every_shard_until_it_is_cancelled(endpoints: str) -> None:
    owned: dict[int, leaderlease.Lease] = {}

    async def work(shard: int, lease: leaderlease.Lease) -> None:
        owned[shard] = lease
        await asyncio.Event().wait()

    async with leaderlease.connect(endpoints) as client:
        await client.declare("sets/queues", shards=2, duration=LONG_LEASE)
        sharing = asyncio.create_task(client.shards(name="sets/queues", identity="alice", work=work))
        await until_async(lambda: len(owned) == 2)
        assert (owned[1].name, owned[1].term, owned[1].shard_count) == ("sets/queues/1", 1, 2)
        PROMISES.check_shape("sdk.Lease", lease_fields(owned[1]))
        assert (await client.get("sets/queues/seat-0")).holder.name == "alice"
        sharing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await sharing
        assert all(lease.is_released for lease in owned.values())


def test_blocking_shards_ends_all_work_when_one_returns(endpoints: str) -> None:
    both = threading.Barrier(2, timeout=PATIENCE_S)
    ended = []

    def work(shard: int, lease: blocking.Lease) -> None:
        PROMISES.check_shape("sdk.blocking.Lease", lease_fields(lease))
        both.wait()
        if shard == 1:
            assert lease.ending.wait(PATIENCE_S)
        ended.append((lease.name, lease.shard_count))

    with blocking.connect(endpoints) as client:
        client.declare("sets/threads", shards=2, duration=LONG_LEASE)
        client.shards(name="sets/threads", identity="alice", work=work)
    assert ended == [("sets/threads/0", 2), ("sets/threads/1", 2)]
