"""A broken link and a stalled disk at real nodes, as commands, the operator, metrics and logs show them."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.node.metrics import registry_of
from leaderlease.wire.tolerance import link_warning
from support.controller import Listener
from support.processes import succeed
from support.refusals import names
from support.three import Three, running
from support.waiting import until_async


@pytest.fixture
def three(tmp_path: Path) -> Three:
    return Three(tmp_path)


def can_lose(three: Three) -> list[float | None]:
    return [registry_of(node).get_sample_value("leaderlease_can_lose") for node in three.nodes.values()]


async def output(command: str, endpoints: list[str]) -> str:
    ran = await asyncio.to_thread(succeed, f"leaderlease {command} --endpoints {','.join(endpoints)}")
    return ran.out + ran.err


@contextlib.asynccontextmanager
async def operator_of_healthy_quorum(three: Three) -> AsyncIterator[QuorumWatcher]:
    await three.start(2)
    await three.joined()
    watcher = QuorumWatcher("default", three.endpoints[::-1], {}, Listener())
    watcher.start()
    try:
        await until_async(lambda: watcher.settled_view.can_lose == 1)
        yield watcher
    finally:
        await watcher.stop()


@pytest.mark.slow
@running
async def test_link_that_is_broken_in_one_direction_is_named_everywhere(
    three: Three, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    link = ("node-0", "node-1")
    async with operator_of_healthy_quorum(three) as watcher:
        outgoing = three.nodes[0].peers.links[three.nodes[1].peers.member]
        monkeypatch.setattr(outgoing, "_routes", list)
        outgoing.end("a firewall")
        await until_async(lambda: can_lose(three) == [0, 0, 0])
        for endpoints in (three.endpoints, three.endpoints[2:]):
            said = json.loads(await output("status -o json", endpoints))["quorum"]
            assert (said["can_lose"], said["members_healthy"], said["warnings"]) == (0, 2, [link_warning(link)])
        names(await output("quorum status", three.endpoints[2:]), link_warning(link), "next failure stops")
        for command in ("quorum members", "quorum status"):
            table = await output(command, three.endpoints[:1])
            assert ("seen by node-2" in table, "unreachable" in table) == (True, False), table
        await until_async(lambda: watcher.settled_view.tolerance.broken_links == (link,))
        assert watcher.settled_view.can_lose == 0
        await until_async(lambda: caplog.messages.count(link_warning(link)) == len(three.nodes))


@pytest.mark.slow
@running
async def test_stalled_disk_of_an_idle_node_is_named_everywhere(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    """No request waits for the disk, and the operator polls another node."""
    async with operator_of_healthy_quorum(three) as watcher:
        monkeypatch.setattr(three.nodes[0].storage.stalls, "present_s", lambda: 3.0)
        await until_async(lambda: can_lose(three) == [0, 0, 0])
        for endpoints in (three.endpoints[2:], three.endpoints):
            said = await output("status", endpoints)
            names(said, "warning: the disk of node-0", "2 of 3 nodes", "no more failures")
        assert (said.count("warning"), said.count("disk stalled")) == (1, 1)
        await until_async(lambda: watcher.settled_view.tolerance.stalled == ("node-0",))
        assert watcher.settled_view.can_lose == 0
        monkeypatch.undo()
        await until_async(lambda: watcher.settled_view.can_lose == 1)
