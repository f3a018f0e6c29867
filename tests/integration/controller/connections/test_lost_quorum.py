"""How the operator's watcher detects that a real quorum has lost its majority or all its disks."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from leaderlease.controller.connections.watcher import QuorumWatcher
from support.controller import Listener
from support.observations import HEALTHY
from support.processes import Quorum


class Watched:
    """A quorum watcher with a helper that waits for changes to its view."""

    def __init__(self, nodes: Quorum) -> None:
        self._news = asyncio.Event()
        self.told = 0
        self.watcher = QuorumWatcher(
            "default", nodes.endpoints, {"timeout": 2.0}, Listener(on_view_changed=self._on_view)
        )

    def _on_view(self, name: str) -> None:
        self.told += 1
        self._news.set()

    async def until(self, is_seen: Callable[[QuorumWatcher], bool]) -> None:
        """Wait until the watcher satisfies the predicate."""
        async with asyncio.timeout(60):
            while not is_seen(self.watcher):
                self._news.clear()
                await self._news.wait()


@pytest.mark.slow
async def test_loss_of_all_disks_is_detected(tmp_path: Path) -> None:
    """Nodes report blank disks on their client port, which distinguishes them from unreachable nodes."""
    options = ("--known-clusters", str(tmp_path / "known"))
    with Quorum(tmp_path / "data", options=options) as nodes:
        seen = Watched(nodes)
        seen.watcher.start()
        try:
            await seen.until(lambda watcher: watcher.settled_view.is_available)
            assert not seen.watcher.view.is_lost
            for node in nodes.nodes:
                node.kill()
                shutil.rmtree(node.data)
            await seen.until(lambda watcher: not watcher.settled_view.is_known)
            assert not seen.watcher.view.is_lost, "unreachable nodes do not imply lost disks"
            nodes.launch_all()
            await seen.until(lambda watcher: watcher.settled_view.is_lost)
            assert not seen.watcher.settled_view.is_available
        finally:
            await seen.watcher.stop()


async def test_wait_for_an_era_is_told_apart_from_nodes_that_do_not_answer(tmp_path: Path) -> None:
    nodes = Quorum(tmp_path, 1, options=("--era", "1", "--longest-grant", "1h"))
    seen = Watched(nodes)
    seen.watcher.start()
    try:
        nodes.launch_all()
        await seen.until(lambda watcher: watcher.settled_view.awaits_era)
        nodes.nodes[0].kill()
        await seen.until(lambda watcher: not watcher.settled_view.awaits_era)
    finally:
        await seen.watcher.stop()
        nodes.stop()


def test_operator_is_notified_of_availability_changes_but_not_of_new_ballots() -> None:
    """Every election increases the highest ballot. That increase must not cause all objects to be reconciled."""
    told: list[str] = []
    watcher = QuorumWatcher("default", ["127.0.0.1:1"], {}, Listener(on_view_changed=told.append))
    for changes, news in (
        ({"is_available": True}, 1),
        ({"ballot_highest": 7}, 0),
        ({"is_available": False}, 1),
        ({"ballot_highest": 8}, 0),
    ):
        watcher._update_view(
            msgspec.structs.replace(HEALTHY, **{"is_available": watcher.view.is_available, **changes}), is_settled=True
        )
        assert len(told) == news, changes
        told.clear()
