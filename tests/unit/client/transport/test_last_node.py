"""A process begins the next call of a job at the node that has answered last. Whole nodes run in virtual time."""

import asyncio
from collections.abc import Iterator

import pytest

import leaderlease
from leaderlease.client.queries import raise_record
from leaderlease.client.requester import Requester
from leaderlease.client.transport.last_node import KEPT_MS, last_node
from support.served import ServedCluster, endpoint, simulate


@pytest.fixture(autouse=True)
def new_process() -> Iterator[None]:
    last_node.cache_clear()
    yield
    last_node.cache_clear()


async def call(cluster: ServedCluster, members: str = "123", *, remembers: bool = True) -> str:
    """Send one request with a new client, and return the members that it has connected to."""
    before = len(cluster.wires)
    client = leaderlease.connect([endpoint(member) for member in members])
    if remembers:
        Requester.of(client).session.begin_at_last_node()
    async with client:
        await raise_record(client, "shop/report", start_s=1, step=1, timeout_s=5)
    return "".join(wire.member for wire in cluster.wires[before:])


def test_only_the_first_call_waits_for_a_frozen_node() -> None:
    async def scenario(cluster):
        assert await call(cluster) == "1"
        cluster.process("1").is_frozen = True
        assert [await call(cluster) for _ in range(3)] == ["12", "2", "2"]
        cluster.process("1").resume()
        cluster.crash(2)
        assert [await call(cluster) for _ in range(2)] == ["3", "3"]

    simulate(scenario)


def test_node_that_only_sends_its_hello_is_not_remembered() -> None:
    async def scenario(cluster):
        cluster.ahead_ms["1"] = 600_000
        assert [await call(cluster) for _ in range(2)] == ["12", "2"]

    simulate(scenario)


def test_calls_return_to_the_first_endpoint_although_the_other_node_keeps_answering() -> None:
    async def scenario(cluster):
        cluster.crash(1)
        await call(cluster)
        cluster.restart(1)
        await asyncio.sleep(KEPT_MS / 1_000 - 10)
        assert await call(cluster) == "2"
        await asyncio.sleep(10)
        assert await call(cluster) == "1"

    simulate(scenario)


def test_other_lists_of_endpoints_and_other_clients_keep_their_order() -> None:
    async def scenario(cluster):
        cluster.crash(1)
        await call(cluster)
        cluster.restart(1)
        await asyncio.sleep(1)
        assert (await call(cluster, "321"), await call(cluster, remembers=False)) == ("3", "1")

    simulate(scenario)
