"""What a client with keys and shards sees when its node is rolled back to a release without sets (P3)."""

import asyncio
from pathlib import Path

import pytest

import leaderlease
from compat.mixed import mixed_quorum, restart_as
from support.durations import LONG_LEASE
from support.releases import CURRENT, V0_10_0, unpack
from support.waiting import until_async

KEY = "shop/jobs/a"
TOO_OLD = "too old"


async def test_p3_rollback_ends_only_the_parts_of_a_client(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    parts = []

    async def work(shard: int, lease: leaderlease.Lease) -> None:
        parts.append(lease)
        await asyncio.Event().wait()

    with mixed_quorum(tmp_path, (CURRENT,)) as quorum:
        [node] = quorum.nodes
        async with leaderlease.connect(node.endpoint) as client:
            for name, kind in (("jobs", {"keys": True}), ("queues", {"shards": 1}), ("billing", {})):
                await client.declare(f"shop/{name}", duration=LONG_LEASE, **kind)
            single = await client.acquire("shop/billing", "alice")
            sharing = asyncio.create_task(client.shards("shop/queues", "alice", work))
            await until_async(lambda: parts)
            parts.append(await client.acquire(KEY, "alice"))

            await asyncio.to_thread(restart_as, quorum, node, unpack(V0_10_0))
            await until_async(lambda: all(TOO_OLD in lease.reason for lease in parts))
            for call in (client.acquire(KEY, "bob"), client.get(KEY), client.verify(KEY, 1), anext(client.watch(KEY))):
                with pytest.raises(leaderlease.LeaseRefused, match=TOO_OLD):
                    await call
            await until_async(lambda: TOO_OLD in caplog.text)
            assert await single.renew()
            assert not sharing.done()
        await sharing
