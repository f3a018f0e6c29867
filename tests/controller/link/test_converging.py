"""The operator's histories follow a quorum of real nodes, also where no transition reports a change.

Each holder here is cut off, so its lease expires without a release.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease.controller.link.quorum_link import QuorumLink
from leaderlease.local.quorum import LocalQuorum
from support.relay import Relay
from support.waiting import PATIENCE_S, until_async

NAME = "shop/billing"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[LocalQuorum]:
    with LocalQuorum(tmp_path) as made:
        yield made


@contextlib.asynccontextmanager
async def following(endpoints: list[str]) -> AsyncIterator[tuple[QuorumLink, list[str]]]:
    """Yield a link, and the holders that it has named for the lease; an empty name for none."""
    named = [""]

    def on_lease(name: str) -> None:
        holder = link.history(NAME).holder
        if named[-1] != (holder.name if holder else ""):
            named.append(holder.name if holder else "")

    link = QuorumLink("default", endpoints, {"timeout": 2.0}, on_lease, lambda name: None)
    link.start()
    try:
        await until_async(lambda: link.is_history_known)
        yield link, named
    finally:
        await link.stop()


@contextlib.asynccontextmanager
async def doomed(nodes: LocalQuorum, duration: str) -> AsyncIterator[None]:
    """Hold the lease, and vanish at the end of the block."""
    with Relay(nodes.endpoints) as relay:
        async with leaderlease.connect(relay.endpoints, timeout=1.0) as client:
            await client.declare(NAME, duration=duration)
            await client.acquire(NAME, "a", timeout=PATIENCE_S)
            yield
            relay.cut()


async def until_vacant(nodes: LocalQuorum) -> None:
    """Wait until a majority says that nobody holds the lease."""
    async with asyncio.timeout(PATIENCE_S), leaderlease.connect(nodes.endpoints) as client:
        while (info := await client.get(NAME)) is not None and info.state != "vacant":  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def test_a_term_ends_once_although_the_watched_node_expires_it_first(nodes: LocalQuorum) -> None:
    """The other nodes restart later, so their timers end later, and the watched node reports nothing then."""
    first, *others = nodes.nodes
    async with following([first.endpoint]) as (link, named):
        async with doomed(nodes, "4s"):
            await until_async(lambda: named[-1] == "a")
        for node in others:
            nodes.kill(node)
            nodes.start_node(node)
        await nodes.until_ready()
        await until_vacant(nodes)
        await until_async(lambda: link.is_history_known and link.history(NAME).holder is None)
        assert named == ["", "a", ""]


@pytest.mark.nightly
async def test_an_expired_holder_does_not_return_when_all_nodes_restart(nodes: LocalQuorum) -> None:
    async with following(nodes.endpoints) as (link, named):
        async with doomed(nodes, "3s"):
            await until_async(lambda: named[-1] == "a")
        await until_async(lambda: named[-1] == "")
        for node in nodes.nodes:
            nodes.kill(node)
        await until_async(lambda: not link.settled_view.is_available)
        nodes.launch()
        await until_async(lambda: link.settled_view.is_available and link.is_history_known)
        await until_vacant(nodes)
        assert named == ["", "a", ""]
        assert link.history(NAME).terms[0].reason == "Expired"


async def test_one_restarted_node_does_not_name_an_expired_holder_to_a_new_replica(nodes: LocalQuorum) -> None:
    async with doomed(nodes, "3s"):
        pass
    await until_vacant(nodes)
    nodes.kill(nodes.nodes[0])
    nodes.start_node(nodes.nodes[0])
    await nodes.until_ready()
    async with following(nodes.endpoints[:1]) as (link, named):
        assert (link.history(NAME).term, named) == (1, [""])


@pytest.mark.nightly
async def test_a_lease_that_was_compacted_away_during_a_gap_has_no_holder(nodes: LocalQuorum) -> None:
    with Relay(nodes.endpoints) as relay:
        async with following(relay.endpoints) as (link, named), leaderlease.connect(nodes.endpoints) as client:
            lease = await client.acquire(NAME, "a", timeout=PATIENCE_S)
            await until_async(lambda: named[-1] == "a")
            relay.cut()
            await lease.release()
            await client.quorum.compact(timeout=PATIENCE_S)
            assert await client.get(NAME) is None
            relay.mend()
            await until_async(lambda: named[-1] == "")
            await until_async(lambda: link.view.floor > 0)
