"""When no node is better than the client's own: calls fail soon and say why, or stay where they are."""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from leaderlease import Client, Lease, OutcomeUnknown, QuorumUnavailable
from leaderlease.wire import session as wire
from simulation.one_bad_node.cells import ALL_ENDPOINTS, CALLER, NOTICED_S, ROUTES, brief
from simulation.one_bad_node.rows import NEVER, PREFIX, QUEUE_S, until_leader
from support.durations import LONG_LEASE
from support.nodes import JWKS, NAME
from support.served import ServedCluster, endpoint, simulate

REFUSAL_MAX_S = 3.0
OUTAGE_S = 20.0
RETURN_MAX_S = 5.0
"""The members dial each other again, and then the client may need the 2 s that it has with one bad node."""
SLOW_MS = {"messages": 200, "disks": 300}
"""One message and one write. A call then takes 0.3 s or longer."""
ROUNDS = 10
CONNECTIONS_MAX = 10
VACANT = "shop/vacant"

NEED_MAJORITY: dict[str, Callable[[Client, Lease], Awaitable[Any]]] = {
    "get": lambda client, lock: client.get(NAME),
    "verify": lambda client, lock: client.verify(NAME, 1),
    "declaration": lambda client, lock: client.declaration(NAME),
    "try_acquire": lambda client, lock: client.try_acquire(VACANT, CALLER),
    "release": lambda client, lock: lock.release(),
    "release_for": lambda client, lock: client.release_for(NAME, lock.nonce),
    "step_down": lambda client, lock: client.step_down(NAME),
    "revoke": lambda client, lock: client.revoke(NAME, 1),
    "declare": lambda client, lock: client.declare(VACANT),
    "withdraw": lambda client, lock: client.withdraw(NAME),
    "set_keys": lambda client, lock: client.set_keys("issuer", "audience", JWKS),
}


def _kill_two(cluster: ServedCluster) -> None:
    cluster.crash(2)
    cluster.crash(3)


OUTAGES: dict[str, Callable[[ServedCluster], None]] = {
    "all-apart": lambda cluster: cluster.block(lambda opener, source, target: True),
    "two-killed": _kill_two,
}
each_route = pytest.mark.parametrize("route", ROUTES)
each_outage = pytest.mark.parametrize("outage", OUTAGES)


async def caller(cluster: ServedCluster, route: str) -> Client:
    """Return a client of node 1."""
    if route == ALL_ENDPOINTS:
        cluster.announce()
    return await cluster.client(CALLER, *ROUTES[route])


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return the warnings that mention the majority."""
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING and "majority" in one.message]


@each_route
@each_outage
@pytest.mark.parametrize("since_s", [0, NOTICED_S], ids=["just-now", "long-ago"])
@pytest.mark.parametrize("call", NEED_MAJORITY)
def test_call_without_a_majority_fails_soon(call: str, since_s: float, outage: str, route: str) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await caller(cluster, route)
        await client.declare(NAME, duration=NEVER)
        lock = await client.acquire(NAME, CALLER)
        await asyncio.sleep(QUEUE_S)
        OUTAGES[outage](cluster)
        await asyncio.sleep(since_s)
        # The node that serves a lock keeps trying to write its release.
        refused = (
            pytest.raises(OutcomeUnknown, match="majority") if "release" in call else pytest.raises(QuorumUnavailable)
        )
        with refused:
            async with asyncio.timeout(REFUSAL_MAX_S):
                await NEED_MAJORITY[call](client, lock)

    simulate(scenario)


@each_route
@each_outage
@pytest.mark.parametrize("call", ["list", "declared"])
def test_lists_answer_without_a_majority_and_say_so_once(
    call: str, outage: str, route: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        other = await cluster.client("other", endpoint("2"))
        await other.declare(NAME, duration=NEVER)
        await other.acquire(NAME, "alice")
        await other.close()
        client = await caller(cluster, route)
        OUTAGES[outage](cluster)
        for _ in range(3):
            async with asyncio.timeout(REFUSAL_MAX_S):
                if call == "list":
                    assert [brief(info) for info in await client.list(PREFIX)] == [("alice", 1)]
                else:
                    assert list(await client.declared(PREFIX)) == [NAME]
            await asyncio.sleep(NOTICED_S)

    simulate(scenario)
    assert ["this list" in warning for warning in warnings(caplog)] == [True, False], "and once why the client waits"


@each_route
@each_outage
@pytest.mark.parametrize("is_waiting_before", [True, False], ids=["before", "during"])
@pytest.mark.parametrize("call", ["acquire", "watch"])
def test_waiting_call_logs_a_lost_majority_once_and_continues(
    call: str, is_waiting_before: bool, outage: str, route: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def wait(client: Client) -> int:
        if call == "acquire":
            return (await client.acquire(NAME, CALLER, duration=NEVER)).term
        async with contextlib.aclosing(client.watch(NAME)) as watch:
            return await until_leader(watch, "bob")

    async def scenario(cluster: ServedCluster) -> None:
        other = await cluster.client("other", endpoint("2"))
        lock = await other.acquire(NAME, "alice", duration=NEVER)
        await other.close()
        client = await caller(cluster, route)
        if not is_waiting_before:
            OUTAGES[outage](cluster)
            await asyncio.sleep(NOTICED_S)
        waiting = asyncio.create_task(wait(client))
        if is_waiting_before:
            await asyncio.sleep(QUEUE_S)
            OUTAGES[outage](cluster)
        await asyncio.sleep(OUTAGE_S)
        assert not waiting.done()
        cluster.heal()
        async with asyncio.timeout(RETURN_MAX_S):
            await asyncio.sleep(NOTICED_S)
            other = await cluster.client("other", endpoint("2"))
            await other.release_for(NAME, lock.nonce)
            if call == "watch":
                await other.acquire(NAME, "bob", duration=NEVER)
            assert await waiting == 2

    simulate(scenario)
    assert len(warnings(caplog)) == 1, caplog.text


@each_route
@each_outage
def test_leader_logs_each_outage_once(outage: str, route: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await caller(cluster, route)
        lease = await client.acquire(NAME, CALLER, duration=15)
        for count in (1, 2):
            await asyncio.sleep(OUTAGE_S)
            OUTAGES[outage](cluster)
            await lease.ending.wait()
            waiting = asyncio.create_task(client.acquire(NAME, CALLER, duration=15))
            await asyncio.sleep(OUTAGE_S)
            cluster.heal()
            lease = await waiting
            assert caplog.text.count("the client keeps trying") == count

    simulate(scenario)


@each_route
@pytest.mark.parametrize("slow", SLOW_MS)
def test_client_of_a_slow_quorum_stays_and_sends_each_request_once(slow: str, route: str) -> None:
    counted = (wire.DeclareRequest, wire.AcquireRequest, wire.VerifyRequest, wire.ReleaseRequest, wire.GetRequest)

    async def scenario(cluster: ServedCluster) -> None:
        client = await caller(cluster, route)
        if slow == "messages":
            cluster.delay(SLOW_MS[slow])
        else:
            cluster.write_ms = SLOW_MS[slow]
        await asyncio.sleep(NOTICED_S)  # the nodes adapt their timeouts to the round trips of their pings
        for number in range(1, ROUNDS + 1):
            assert await client.declare(NAME, duration=LONG_LEASE) == number
            lease = await client.try_acquire(NAME, CALLER)
            assert isinstance(lease, Lease)
            assert await client.verify(NAME, number)
            assert await lease.release()
            assert brief(await client.get(NAME)) == ("vacant", number)
        first, *others = cluster.wires
        assert Counter(type(one) for one in first.requests if isinstance(one, counted)) == dict.fromkeys(
            counted, ROUNDS
        )
        assert not [one for each in others for one in each.requests if isinstance(one, counted)]
        assert len(cluster.wires) <= CONNECTIONS_MAX

    simulate(scenario)
