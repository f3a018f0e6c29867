"""When a holder fails over to another node, that node's earlier denials of other candidates must not delay it."""

import asyncio
from pathlib import Path

import pytest

import leaderlease
from support.durations import SHORT_LEASE, SHORT_LEASE_S
from support.processes import Quorum
from support.waiting import PATIENCE_S

LEASE = "shop/billing"


@pytest.mark.slow
async def test_holder_keeps_its_lease_when_it_reconnects_to_a_node_with_a_waiting_candidate(tmp_path: Path) -> None:
    """The node has just denied the lease to another candidate. This must not delay the holder's renewal."""
    with Quorum(tmp_path) as quorum:
        first, second, third = quorum.endpoints
        async with leaderlease.connect([first, second, third]) as holder, leaderlease.connect([second]) as other:
            lease = await holder.acquire(LEASE, "alice", duration=SHORT_LEASE)
            # The node is busy with this queued candidate when the holder arrives.
            waiting = asyncio.create_task(other.acquire(LEASE, "bob", duration=SHORT_LEASE))
            assert not await other.try_acquire(LEASE, "charlie", duration=SHORT_LEASE)
            quorum.nodes[0].kill()
            async with asyncio.timeout(PATIENCE_S):
                while holder.endpoint != second:  # noqa: ASYNC110 (a client sets no event)
                    await asyncio.sleep(0.01)
            # Longer than the lease lasts without a renewal.
            _, pending = await asyncio.wait(
                {asyncio.create_task(lease.lost.wait()), waiting}, timeout=SHORT_LEASE_S + 0.5
            )
            for task in pending:
                task.cancel()
            assert not lease.lost.is_set(), lease.reason
            assert len(pending) == 2
            assert await other.verify(LEASE, lease.term)
