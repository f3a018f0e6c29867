"""A write that reports success has acted, and one that may have acted fails only with ``OutcomeUnknown`` (S7, S19)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import leaderlease
from leaderlease.paxos.messages import Accepted, StepDown
from leaderlease.wire.session import Done
from support.nonces import resume, send_release
from support.rival_writes import read_twice_after_rival_writes
from support.served import ServedCluster, endpoint, simulate

NAME = "shop/a"


async def _client(cluster: ServedCluster, order: str) -> leaderlease.Client:
    return await cluster.client("admin", *map(endpoint, order))


def _hang_before_done(cluster: ServedCluster, members: str) -> None:
    def hang(wire: Any, message: Any) -> None:
        if type(message) is Done:
            cluster.before_answer = lambda wire, message: None
            for member in members:
                cluster.process(member).is_frozen = True

    cluster.before_answer = hang


def _hang(cluster: ServedCluster) -> None:
    cluster.process("1").is_frozen = True


def _cut_link(cluster: ServedCluster) -> None:
    cluster.block(lambda opener, *ends: {*ends} == {"1", "2"})
    cluster.disconnect("1")
    cluster.reconnect("1")


@pytest.mark.parametrize("fault", [_hang, _cut_link, lambda cluster: cluster.crash("1")])
def test_s7_release_by_nonce_ends_a_holder_whose_node_does_not_hear_it(fault: Callable[[ServedCluster], None]) -> None:
    async def scenario(cluster: ServedCluster) -> tuple[float, str]:
        holder, administrator = await _client(cluster, "132"), await _client(cluster, "23")
        lease = await holder.acquire(NAME, "alice", duration="15s")
        fault(cluster)
        await administrator.release(NAME, nonce=lease.nonce)
        assert not await lease.renew()
        await asyncio.sleep(30)
        return lease.remaining(), (await administrator.get(NAME)).state

    assert simulate(scenario) == (0, "vacant")


@pytest.mark.parametrize("has_ended", [False, True])
def test_s7_release_by_nonce_at_a_partitioned_node_of_the_holder_has_an_unknown_outcome(has_ended: bool) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        holder, administrator = await _client(cluster, "123"), await _client(cluster, "1")
        lease = await holder.acquire(NAME, "alice", duration="15s")
        cluster.block(lambda opener, *ends: "1" in ends)
        with pytest.raises(leaderlease.OutcomeUnknown):
            await send_release(administrator, NAME, lease.nonce, has_ended=has_ended)

    simulate(scenario)


def test_s7_order_to_stop_renewing_is_forgotten_when_its_term_has_expired() -> None:
    async def scenario(cluster: ServedCluster) -> tuple[float, list[Any]]:
        holder, administrator = await _client(cluster, "123"), await _client(cluster, "23")
        first = await holder.acquire(NAME, "alice", duration="1s")
        await administrator.release(NAME, nonce=first.nonce)
        await asyncio.sleep(2)
        orders: list[Any] = []
        # Node 3 forgets the nonce, which it would refuse (S20).
        cluster.restart("3")
        cluster.after_request = lambda source, message: orders.extend([message] * (type(message) is StepDown))
        second = await resume(await _client(cluster, "312"), NAME, first.nonce, duration="1s")
        await asyncio.sleep(5)
        return second.remaining(), orders

    remaining_s, orders = simulate(scenario)
    assert (remaining_s > 0, orders) == (True, [])


def test_h23_repeated_revocation_does_not_end_a_later_term_of_the_same_nonce() -> None:
    async def scenario(cluster: ServedCluster) -> tuple[int, bool]:
        holder, administrator = await _client(cluster, "23"), await _client(cluster, "123")
        first = await holder.acquire(NAME, "alice", duration="never")
        _hang_before_done(cluster, "1")
        revocation = asyncio.create_task(administrator.revoke(NAME, first.term))
        await asyncio.sleep(0.02)
        second = await resume(await _client(cluster, "32"), NAME, first.nonce, duration="never")
        assert not revocation.done()
        await revocation
        return second.term, bool(await holder.verify(NAME, second.term))

    assert simulate(scenario) == (2, True)


def test_s19_withdrawal_that_has_acted_is_not_refused_when_it_is_repeated() -> None:
    async def scenario(cluster: ServedCluster) -> None:
        first, second = await _client(cluster, "123"), await _client(cluster, "231")
        await first.declare(NAME)
        _hang_before_done(cluster, "1")
        withdrawal = asyncio.create_task(first.withdraw(NAME))
        await asyncio.sleep(0.05)
        assert (await second.declaration(NAME)).spec is None
        await second.declare(NAME)
        with pytest.raises(leaderlease.OutcomeUnknown):
            await withdrawal

    simulate(scenario)


def test_s19_declaration_that_another_node_has_completed_and_replaced_is_not_refused() -> None:
    async def scenario(cluster: ServedCluster) -> None:
        first, second = await _client(cluster, "1"), await _client(cluster, "2")
        reply = cluster.reply
        cluster.reply = lambda source, target, message: (
            (target, type(message)) == ("1", Accepted) or reply(source, target, message)
        )
        declaration = asyncio.create_task(first.declare(NAME, duration="5s", after=0))
        await asyncio.sleep(0.05)
        assert await second.declare(NAME, duration="7s") == 2
        cluster.reply = reply
        with pytest.raises(leaderlease.OutcomeUnknown):
            await declaration

    simulate(scenario)


Write = Callable[[leaderlease.Client, leaderlease.Lease], Awaitable[object]]
WRITES: dict[str, Write] = {
    "declare": lambda client, lock: client.declare(NAME),
    "revoke": lambda client, lock: client.revoke(NAME, lock.term),
    "step down": lambda client, lock: client.step_down(NAME),
    "release": lambda client, lock: send_release(client, NAME, lock.nonce, has_ended=False),
}


@pytest.mark.parametrize("hung", ["12", "123"])
@pytest.mark.parametrize("write", WRITES)
def test_s19_write_has_an_unknown_outcome_if_the_majority_fails_before_the_answer(write: str, hung: str) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        holder, administrator = await _client(cluster, "123"), await _client(cluster, "123")
        lock = await holder.acquire(NAME, "alice", duration="never")
        _hang_before_done(cluster, hung)
        call = asyncio.ensure_future(WRITES[write](administrator, lock))
        await asyncio.sleep(0.05)
        for member in hung:
            cluster.crash(member)
        with pytest.raises(leaderlease.OutcomeUnknown):
            await call

    simulate(scenario)


def test_s19_declaration_that_was_never_sent_fails_for_lack_of_a_majority() -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await _client(cluster, "123")
        _hang(cluster)
        call = asyncio.create_task(client.declare(NAME))
        await asyncio.sleep(0.05)
        for member in "12":
            cluster.crash(member)
        with pytest.raises(leaderlease.QuorumUnavailable):
            await call

    simulate(scenario)


def test_s8_count_of_shards_that_only_copies_have_spread_does_not_change_after_it_was_read() -> None:
    async def scenario(cluster: ServedCluster) -> tuple[int, int]:
        first, second = await _client(cluster, "1"), await _client(cluster, "3")
        writes = (lambda: first.declare(NAME, shards=4), lambda: second.declare(NAME, shards=8))
        before, after = await read_twice_after_rival_writes(
            cluster, first, writes=writes, read=lambda: first.declaration(NAME)
        )
        return before.spec.shards, after.spec.shards

    before, after = simulate(scenario)
    assert before == after
