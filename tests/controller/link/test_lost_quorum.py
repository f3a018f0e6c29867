"""What the operator's link sees of a quorum of real nodes that loses its majority, or all its disks."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from leaderlease.controller.link.quorum_link import QuorumLink
from leaderlease.local.quorum import LocalQuorum
from support.observations import HEALTHY


class Watched:
    """A link, and a way to wait for what it sees."""

    def __init__(self, nodes: LocalQuorum) -> None:
        self._news = asyncio.Event()
        self.told = 0
        self.link = QuorumLink("default", nodes.endpoints, {"timeout": 2.0}, lambda name: None, self._on_view)

    def _on_view(self, name: str) -> None:
        self.told += 1
        self._news.set()

    async def until(self, is_seen: Callable[[QuorumLink], bool]) -> None:
        """Wait for a view."""
        async with asyncio.timeout(60):
            while not is_seen(self.link):
                self._news.clear()
                await self._news.wait()


async def test_lost_disks_are_seen(tmp_path: Path) -> None:
    """Nodes that wait with blank disks tell so on their client port; that is another thing than no answer."""
    options = ("--known-clusters", str(tmp_path / "known"))
    with LocalQuorum(tmp_path / "data", options=options) as nodes:
        seen = Watched(nodes)
        seen.link.start()
        try:
            await seen.until(lambda link: link.settled_view.is_available)
            assert not seen.link.view.is_lost
            for node in nodes.nodes:
                nodes.kill(node)
                shutil.rmtree(node.data)
            await seen.until(lambda link: not link.settled_view.is_known)
            assert not seen.link.view.is_lost, "nobody answers, so nobody knows"
            nodes.launch()
            await seen.until(lambda link: link.settled_view.is_lost)
            assert not seen.link.settled_view.is_available
        finally:
            await seen.link.stop()


def test_an_election_is_no_news_of_the_quorum() -> None:
    """The highest ballot rises with each: no object is looked at for that, and each is for a lost majority."""
    told: list[str] = []
    link = QuorumLink("default", ["127.0.0.1:1"], {}, lambda name: None, told.append)
    for changes, news in (
        ({"is_available": True}, 1),
        ({"ballot_highest": 7}, 0),
        ({"is_available": False}, 1),
        ({"ballot_highest": 8}, 0),
    ):
        link._update_view(
            msgspec.structs.replace(HEALTHY, **{"is_available": link.view.is_available, **changes}), is_settled=True
        )
        assert len(told) == news, changes
        told.clear()
