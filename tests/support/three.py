"""Three real nodes with sockets and disks. They run in the test process, so that mutants apply to them."""

import asyncio
import functools
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import uvloop

from leaderlease.node.config import NodeConfig
from leaderlease.node.node import Node
from support.nodes import CLUSTER
from support.processes import Quorum
from support.waiting import until_async

WAIT_S = 20.0


class Three:
    """Three in-process nodes that are allowed to bootstrap and to join."""

    def __init__(self, folder: Path) -> None:
        places = Quorum(folder).nodes
        self.data = [place.data for place in places]
        self.peers = tuple((place.name, f"127.0.0.1:{place.peer_port}") for place in places)
        self.endpoints = [place.endpoint for place in places]
        self.nodes: dict[int, Node] = {}
        self.tasks: dict[int, asyncio.Task[None]] = {}

    def launch(self, *numbers: int, **settings: Any) -> None:
        """Start nodes without waiting for them."""
        for number in numbers:
            name, address = self.peers[number]
            places = {"peers": self.peers, "listen_peer": address, "listen_client": self.endpoints[number]}
            usual = {"bootstrap": True, "join": True, "listen_s": 0, "longest_grant_s": 0}
            config = NodeConfig(name=name, data=self.data[number], cluster=CLUSTER, **(places | usual | settings))
            self.nodes[number] = Node(config)
            self.tasks[number] = asyncio.create_task(self.nodes[number].serve())

    async def start(self, *numbers: int, **settings: Any) -> None:
        """Start nodes, and wait until each has found its cluster. If one fails first, raise its error."""
        self.launch(*numbers, **settings)
        await self.started(*numbers)

    async def started(self, *numbers: int) -> None:
        """Wait until each node is a member or a learner, with its client port open. If one fails, raise its error."""
        for number in numbers:
            await until_async(lambda number=number: self._has_started(number) or self.tasks[number].done())
            if self.tasks[number].done():
                await self.ended(number)

    def _has_started(self, number: int) -> bool:
        node = self.nodes[number]
        return node.peers is not None and node.listeners.clients is not None

    async def waits(self, number: int, words: str) -> None:
        """Wait until the node's client port is open, and its reason for not serving clients contains ``words``."""
        node = self.nodes[number]
        await until_async(lambda: node.listeners.clients is not None and words in node.standing().reason)

    async def joined(self) -> None:
        """Wait until every node has connected to the current incarnations of the others."""
        await until_async(lambda: all(node.peers and node.peers.is_joined() for node in self.nodes.values()))

    async def ended(self, number: int) -> None:
        """Wait for a node to exit, and raise its error, if any."""
        await asyncio.wait_for(self.tasks.pop(number), WAIT_S)

    async def stop(self, *numbers: int) -> None:
        """Stop nodes cleanly."""
        for number in numbers:
            self.nodes[number].ask_to_stop()
            await self.ended(number)

    async def is_learner(self, number: int) -> bool:
        """Return whether a node is a learner. If it is, first wait until a member lists it under its new UUID."""
        hello, changes = self.nodes[number].hello(), self.nodes[0].changes
        assert changes is not None
        await until_async(lambda: hello.role != "learner" or hello.member in changes.learners)
        return hello.role == "learner"


def running(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Decorate an async test to run against a three-node quorum whose last node has been stopped.

    The test runs on uvloop, as nodes in production do. If a connection arrives while a server is closing, asyncio's
    loop leaves it to the garbage collector. That does not harm a node, but the ResourceWarning would fail the test.
    """

    async def run(three: Three, **fixtures: Any) -> None:
        try:
            await three.start(0, 1, 2)
            await three.joined()
            await three.stop(2)
            await test(three, **fixtures)
        finally:
            await three.stop(*three.tasks)

    @functools.wraps(test)
    def in_loop(**fixtures: Any) -> None:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(run(**fixtures))

    return in_loop
