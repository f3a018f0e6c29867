"""``client.lead(...)`` cancels the correct task when it is reused, shared by tasks or passed between tasks."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

import leaderlease
from leaderlease.client.lead import Lead
from leaderlease.wire import session as wire
from support import messages as said
from support.fakenode import FakeQuorum

NAME = "shop/billing"


def take_away(quorum: FakeQuorum) -> None:
    """Take the lease from its holder and notify the holder."""
    lease = quorum.lease(NAME)
    assert lease.holder is not None
    nonce, lease.holder = lease.holder.nonce, None
    for node in quorum.nodes:
        node.push(wire.Lost(NAME, nonce, "gone"))


async def work(lead: Lead, terms: asyncio.Queue[int]) -> None:
    """Hold the lease until the task is cancelled."""
    async with lead as lease:
        terms.put_nowait(lease.term)
        await asyncio.Event().wait()


async def test_reused_lead_context_cancels_its_block_each_time_the_lease_is_lost(quorum: FakeQuorum) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lead, terms = client.lead(NAME, "alice"), asyncio.Queue[int]()
        for term in (1, 2, 3):
            working = asyncio.create_task(work(lead, terms))
            assert await terms.get() == term
            take_away(quorum)
            with pytest.raises(leaderlease.LeaseLost, match="gone"):
                await working


async def test_shared_lead_context_cancels_only_the_task_that_lost_the_lease(quorum: FakeQuorum) -> None:
    """The second task keeps waiting and becomes the next holder."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lead, terms = client.lead(NAME, "alice"), asyncio.Queue[int]()
        first = asyncio.create_task(work(lead, terms))
        assert await terms.get() == 1
        second = asyncio.create_task(work(lead, terms))
        await quorum.received(wire.AcquireRequest, 2)
        take_away(quorum)
        with pytest.raises(leaderlease.LeaseLost):
            await first
        quorum.grant_next(NAME)
        assert await terms.get() == 2
        take_away(quorum)
        with pytest.raises(leaderlease.LeaseLost):
            await second


async def test_lease_loss_cancels_the_caller_even_if_a_helper_task_entered_the_lead_context(quorum: FakeQuorum) -> None:
    node = await quorum.node()

    async def enter_and_work(client: leaderlease.Client) -> None:
        async with contextlib.AsyncExitStack() as stack:
            entering = stack.enter_async_context(client.lead(NAME, "alice"))
            await asyncio.create_task(entering)
            take_away(quorum)
            await asyncio.Event().wait()

    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(leaderlease.LeaseLost, match="gone"):
            await enter_and_work(client)
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0


async def test_lease_is_lost_when_the_task_that_opened_the_lead_block_finishes(quorum: FakeQuorum) -> None:
    """An async fixture enters and exits the ``lead`` block in different tasks.

    The lease is reported as lost immediately, but is not released until the block exits.
    """
    node = await quorum.node()

    async def fixture(client: leaderlease.Client) -> AsyncIterator[leaderlease.Lease]:
        async with client.lead(NAME, "alice") as lease:
            yield lease

    async with leaderlease.connect(node.endpoint) as client:
        steps = fixture(client)

        async def step() -> leaderlease.Lease:
            return await anext(steps)

        lease = await asyncio.create_task(step())
        await lease.lost.wait()
        assert lease.remaining() == 0
        with pytest.raises(leaderlease.LeaseLost, match=said.OTHER_TASK):
            lease.check()
        assert quorum.lease(NAME).holder is not None
        with pytest.raises(leaderlease.LeaseLost, match=said.OTHER_TASK):
            await asyncio.create_task(step())
        assert quorum.lease(NAME).holder is None
