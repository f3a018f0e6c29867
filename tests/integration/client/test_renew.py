"""Tests for ``renew`` in the async and the blocking client."""

import asyncio

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.errors import ConfigError
from leaderlease.wire import session as wire
from support.fakenode import FakeNode, FakeQuorum
from support.refusals import refused

NAME = "shop/billing"


async def test_renew_confirms_right_after_the_grant_and_in_concurrent_calls(node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client, leaderlease.connect(node.endpoint) as other:
        lease = await client.acquire(NAME, "alice", duration="62s")
        assert await lease.renew() is True
        assert await asyncio.gather(*(client.renew(lease) for _ in range(100))) == [True] * 100
        assert await other.renew(lease) is True


async def test_renew_returns_false_at_its_timeout_and_the_lease_continues(node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice", duration="62s")
        node.silent |= {wire.KeepAlive, wire.ResumeRequest}
        assert await lease.renew(timeout=0.05) is False
        assert not client._core.campaigns.confirmations.waiting
        node.silent.clear()
        assert await lease.renew() is True


async def test_renew_is_confirmed_by_another_node_if_its_own_is_silent(quorum: FakeQuorum) -> None:
    first, second = await quorum.node(), await quorum.node()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        lease = await client.acquire(NAME, "alice", duration="62s")
        first.silent |= {wire.KeepAlive, wire.ResumeRequest}
        assert await lease.renew() is True
        await quorum.received(wire.ResumeRequest, node=second)


@pytest.mark.parametrize("end", ["release", "close", "let_expire"])
async def test_renew_returns_false_when_the_lease_ends_during_or_before_the_call(node: FakeNode, end: str) -> None:
    async with leaderlease.connect(node.endpoint, timeout=None) as client:
        lease = await client.acquire(NAME, "alice", duration="62s")
        node.silent |= {wire.KeepAlive, wire.ResumeRequest}
        call = asyncio.create_task(lease.renew())
        await asyncio.sleep(0)
        if end == "let_expire":
            client.let_expire(lease)
        else:
            await (lease.release() if end == "release" else client.close())
        assert (await call, await lease.renew()) == (False, False)


async def test_cancelled_renew_leaves_the_lease_alone(node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice", duration="62s")
        call = asyncio.create_task(lease.renew())
        await asyncio.sleep(0)
        call.cancel()
        assert await lease.renew() is True


async def test_renew_of_a_permanent_lock_asks_a_majority_for_its_term(quorum: FakeQuorum, node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        lock = await client.acquire(NAME, "alice", duration="never")
        assert await lock.renew() is True
        quorum.lease(NAME).term += 1
        assert await lock.renew() is False
        node.silent.add(wire.VerifyRequest)
        assert await lock.renew(timeout=0.05) is False


async def test_renew_refuses_invalid_arguments(node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice")
        with pytest.raises(ConfigError) as caught:
            await client.renew(NAME)
        refused(caught.value, "invalid", ("lease", NAME))
        with pytest.raises(ConfigError) as caught:
            await lease.renew(timeout="soon")
        refused(caught.value, "invalid", ("timeout", "soon"))


async def test_blocking_renew_confirms_a_lease_until_its_client_is_closed(node: FakeNode) -> None:
    def work() -> list[bool]:
        with blocking.connect(node.endpoint) as client:
            lease = client.acquire(NAME, "alice", duration="62s")
            answers = [lease.renew(), client.renew(lease, timeout=10)]
        return [*answers, lease.renew()]

    assert await asyncio.to_thread(work) == [True, True, False]
