"""A caller that is told that it has no lease leaves none behind (S5)."""

import asyncio
from typing import Any

import pytest

import leaderlease
from leaderlease.paxos.messages import Accept
from leaderlease.wire.session import Granted
from simulation.sets.machines import Machines
from support.nonces import resume
from support.served import endpoint, simulate

NAME = "shop/a"
KINDS = pytest.mark.parametrize("duration", ["never", "10m"])


async def _client(cluster: Machines, name: str, order: str) -> leaderlease.Client:
    return await cluster.client(name, *map(endpoint, order))


async def _state_later(cluster: Machines) -> str:
    await asyncio.sleep(30)
    info = await (await _client(cluster, "reader", "231")).get(NAME)
    return info.state if info is not None else "vacant"


def _freeze_others_at_accept(cluster: Machines) -> None:
    def freeze(source: str, message: Any) -> None:
        if type(message) is Accept:
            cluster.after_request = lambda source, message: None
            for member in "23":
                cluster.process(member).is_frozen = True

    cluster.after_request = freeze


@KINDS
@pytest.mark.parametrize("timeout_s", [0.2, 30])
def test_s5_lease_is_released_if_its_accept_arrives_after_the_attempt_has_failed(
    duration: str, timeout_s: float
) -> None:
    async def scenario(cluster: Machines) -> str:
        alice = await _client(cluster, "alice", "123")
        _freeze_others_at_accept(cluster)
        with pytest.raises((leaderlease.QuorumUnavailable, leaderlease.OutcomeUnknown)):
            await alice.try_acquire(NAME, "alice", duration=duration, timeout=timeout_s)
        await asyncio.sleep(10)
        cluster.heal()
        return await _state_later(cluster)

    assert simulate(scenario, Machines) == "vacant"


@KINDS
def test_s5_waiter_that_times_out_releases_its_nonce_although_its_node_fails_afterwards(duration: str) -> None:
    async def scenario(cluster: Machines) -> str:
        alice = await _client(cluster, "alice", "123")
        await alice.declare(NAME, duration=duration)
        await (await alice.acquire(NAME, "before")).release()
        other = await alice.acquire("shop/other", "alice")
        await asyncio.sleep(1)
        cluster.write_ms = 900
        with pytest.raises(TimeoutError):
            await alice.acquire(NAME, "alice", timeout=0.05)
        cluster.write_ms = 1
        assert await other.renew(), "the node has read the cancellation"
        cluster.crash("1")
        return await _state_later(cluster)

    assert simulate(scenario, Machines) == "vacant"


@KINDS
def test_s5_request_on_a_cut_connection_ends_when_its_client_gives_up_at_another_node(duration: str) -> None:
    async def scenario(cluster: Machines) -> str:
        alice, bob = await _client(cluster, "alice", "23"), await _client(cluster, "bob", "123")
        held = await alice.acquire(NAME, "alice", duration=duration)
        waiting = asyncio.create_task(bob.acquire(NAME, "bob", duration=duration, timeout=0.5))
        await asyncio.sleep(0.05)
        (first,) = [wire for wire in cluster.wires if wire.client == "bob"]
        first._to_node = first._deliver = lambda _: None
        with pytest.raises(TimeoutError):
            await waiting
        await asyncio.sleep(0.2)
        await held.release()
        await asyncio.sleep(0.2)
        assert (await alice.get(NAME)).term == held.term, "the abandoned request was granted"
        return await _state_later(cluster)

    assert simulate(scenario, Machines) == "vacant"


@KINDS
def test_s5_closing_the_client_releases_what_its_waiter_has_just_won(duration: str) -> None:
    async def scenario(cluster: Machines) -> str:
        alice = await _client(cluster, "alice", "123")
        await alice.declare(NAME, duration=duration)
        closed: list[asyncio.Task[None]] = []

        def close(wire: Any, message: Any) -> None:
            if type(message).__name__ == "Granted":
                closed.append(asyncio.create_task(alice.close()))

        cluster.before_answer = close
        with pytest.raises(leaderlease.ConnectionFailed):
            await alice.acquire(NAME, "alice")
        await closed[0]
        return await _state_later(cluster)

    assert simulate(scenario, Machines) == "vacant"


def test_s5_failed_attempt_with_a_resumed_nonce_leaves_its_holder_alone() -> None:
    async def scenario(cluster: Machines) -> tuple[bool, str]:
        alice, heir = await _client(cluster, "alice", "231"), await _client(cluster, "heir", "1")
        held = await alice.acquire(NAME, "alice", duration="10m")
        cluster.block(lambda opener, *ends: "1" in ends)
        await asyncio.sleep(10)
        with pytest.raises(TimeoutError):
            await resume(heir, NAME, held.nonce, left_s=5)
        cluster.heal()
        state = await _state_later(cluster)
        return held.remaining() > 0, state

    assert simulate(scenario, Machines) == (True, "held")


def _slow_disks(cluster: Machines, call: asyncio.Task[Any]) -> None:
    cluster.write_ms = 900


def _cancel_at_grant(cluster: Machines, call: asyncio.Task[Any]) -> None:
    cluster.before_answer = lambda wire, message: call.cancel() if type(message) is Granted else None


def _node_fails_at_grant(cluster: Machines, call: asyncio.Task[Any]) -> None:
    def fail(wire: Any, message: Any) -> None:
        if type(message) is Granted:
            cluster.crash("1")
            cluster.write_ms = 900

    cluster.before_answer = fail


@KINDS
@pytest.mark.parametrize("fault", [_slow_disks, _cancel_at_grant, _node_fails_at_grant])
def test_s5_abandoned_request_with_a_resumed_nonce_leaves_its_holder_alone(duration: str, fault: Any) -> None:
    """The nonce holds the same term through another node, so giving up one request does not give up the nonce."""

    async def scenario(cluster: Machines) -> tuple[bool, bool]:
        alice, bob = await _client(cluster, "alice", "23"), await _client(cluster, "bob", "32")
        heir = await _client(cluster, "heir", "13")
        held = await alice.acquire(NAME, "alice", duration=duration)
        call = asyncio.create_task(resume(heir, NAME, held.nonce, left_s=0.05))
        fault(cluster, call)
        with pytest.raises((TimeoutError, asyncio.CancelledError)):
            await call
        cluster.write_ms, cluster.before_answer = 1, lambda wire, message: None
        await asyncio.sleep(5)
        return held.remaining() > 0, bool(await bob.try_acquire(NAME, "bob"))

    assert simulate(scenario, Machines) == (True, False)


def test_s7_release_by_nonce_after_a_failed_takeover_lets_the_lease_expire() -> None:
    async def scenario(cluster: Machines) -> bool:
        alice, heir = await _client(cluster, "alice", "23"), await _client(cluster, "heir", "13")
        held = await alice.acquire(NAME, "alice", duration="10m")
        cluster.write_ms = 900
        with pytest.raises(TimeoutError):
            await resume(heir, NAME, held.nonce, left_s=0.05)
        await asyncio.sleep(5)
        await heir.release(NAME, nonce=held.nonce)
        return bool(await heir.try_acquire(NAME, "bob"))

    assert not simulate(scenario, Machines)
