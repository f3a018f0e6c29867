"""The operator's lease history converges with a real quorum, even if no transition reports a change.

Each holder here is cut off, so its lease expires without a release.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease.controller.connections.watcher import QuorumWatcher
from support.controller import Listener
from support.durations import LONG_LEASE, SHORT_LEASE
from support.processes import Quorum
from support.relay import Relay
from support.waiting import PATIENCE_S, until_async

NAME = "shop/billing"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Quorum]:
    with Quorum(tmp_path) as made:
        yield made


@contextlib.asynccontextmanager
async def following(endpoints: list[str]) -> AsyncIterator[tuple[QuorumWatcher, list[str]]]:
    """Yield a ``QuorumWatcher`` and the list of holder names that it has reported. An empty name means no holder."""
    named = [""]

    def on_lease(quorum: str, name: str) -> None:
        holder = watcher.history(NAME).holder
        if named[-1] != (holder.name if holder else ""):
            named.append(holder.name if holder else "")

    watcher = QuorumWatcher("default", endpoints, {"timeout": 2.0}, Listener(on_history_changed=on_lease))
    watcher.start()
    try:
        await until_async(lambda: watcher.is_history_known)
        yield watcher, named
    finally:
        await watcher.stop()


@contextlib.asynccontextmanager
async def doomed(nodes: Quorum, lock_delay: str = "0s") -> AsyncIterator[None]:
    """Hold the lease, and disconnect without releasing it when the block exits."""
    with Relay(nodes.endpoints) as relay:
        async with leaderlease.connect(relay.endpoints) as client:
            await client.declare(NAME, duration=SHORT_LEASE, lock_delay=lock_delay)
            await client.acquire(NAME, "a", timeout=PATIENCE_S)
            yield
            relay.cut()


async def until_vacant(nodes: Quorum) -> None:
    """Wait until a majority reports the lease as vacant."""
    async with asyncio.timeout(PATIENCE_S), leaderlease.connect(nodes.endpoints) as client:
        while (info := await client.get(NAME)) is not None and info.state != "vacant":  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def test_lock_delay_is_noticed_although_no_transition_marks_its_start(nodes: Quorum) -> None:
    async with following(nodes.endpoints) as (watcher, named):
        async with doomed(nodes, lock_delay="1m"):
            await until_async(lambda: named[-1] == "a")
        await until_async(lambda: watcher.is_in_lock_delay(NAME))
        assert watcher.history(NAME).holder.name == "a"


@pytest.mark.slow
async def test_expiry_is_recorded_once_even_if_nodes_expire_the_lease_at_different_times(nodes: Quorum) -> None:
    """The test restarts the nodes that the operator does not watch, which delays their lease timers.

    When those timers expire, the watched node sends no event.
    """
    first, *others = nodes.nodes
    async with following([first.endpoint]) as (watcher, named):
        async with doomed(nodes):
            await until_async(lambda: named[-1] == "a")
        for node in others:
            node.kill()
            nodes.launch(node)
        await asyncio.to_thread(nodes.wait_ready)
        await until_vacant(nodes)
        await until_async(lambda: watcher.is_history_known and watcher.history(NAME).holder is None)
        assert named == ["", "a", ""]


@pytest.mark.slow
async def test_expired_holder_does_not_reappear_when_all_nodes_restart(nodes: Quorum) -> None:
    async with following(nodes.endpoints) as (watcher, named):
        async with doomed(nodes):
            await until_async(lambda: named[-1] == "a")
        await until_async(lambda: named[-1] == "")
        before = watcher.history(NAME)
        for node in nodes.nodes:
            node.kill()
        await until_async(lambda: not watcher.settled_view.is_available)
        nodes.launch_all()
        await until_async(lambda: watcher.settled_view.is_available and watcher.is_history_known)
        await until_vacant(nodes)
        assert named == ["", "a", ""]
        assert watcher.history(NAME) == before


@pytest.mark.slow
async def test_operator_ignores_an_expired_holder_reported_by_a_restarted_node(nodes: Quorum) -> None:
    async with doomed(nodes):
        pass
    await until_vacant(nodes)
    nodes.nodes[0].kill()
    nodes.launch(nodes.nodes[0])
    await asyncio.to_thread(nodes.wait_ready)
    async with following(nodes.endpoints[:1]) as (watcher, named):
        assert (watcher.history(NAME).term, named) == (1, [""])


@pytest.mark.slow
async def test_reconnected_operator_clears_the_holder_of_a_lease_removed_by_compaction(nodes: Quorum) -> None:
    with Relay(nodes.endpoints) as relay:
        async with following(relay.endpoints) as (watcher, named), leaderlease.connect(nodes.endpoints) as client:
            lease = await client.acquire(NAME, "a", duration=LONG_LEASE, timeout=PATIENCE_S)
            await until_async(lambda: named[-1] == "a")
            relay.cut()
            await lease.release()
            await client.quorum.compact(timeout=PATIENCE_S)
            assert await client.get(NAME) is None
            relay.mend()
            await until_async(lambda: named[-1] == "")
            await until_async(lambda: watcher.view.floor > 0)
