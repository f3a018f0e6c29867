"""Whole nodes that serve real clients in virtual time, on machines that can fail.

The engine, the client port and the codec are the product's. The links between members follow ``peers.py``: each
member sends requests over a connection of its own, pings over it, and closes it after ``SILENCE_MAX_S`` of silence.
"""

import asyncio
import errno
import gc
import itertools
import math
import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

import leaderlease
from leaderlease.node.connections.addresses import ROUND_MAX_S
from leaderlease.node.connections.connection import Connection
from leaderlease.node.connections.peers import PING_PERIOD_S, SILENCE_MAX_S
from leaderlease.node.connections.server import SessionServer
from leaderlease.paxos.membership import Member
from leaderlease.version import __version__
from leaderlease.wire.codec import CLIENT, NODE
from leaderlease.wire.session import own_hello
from leaderlease.wire.session.members import Endpoints, MemberEndpoint
from support.bare import bare_server
from support.memory import MemoryDisk, MemoryStorage
from support.nodes import CLUSTER, Cluster, Node, Ports, Timer
from support.virtual_time import FIRST_PORT, VirtualTime

HOST = "127.0.0.1"
BALANCER = f"{HOST}:{FIRST_PORT}"
"""An address that passes connections to the nodes in turn, starting with node 1."""


def endpoint(member: str) -> str:
    """Return the address at which a member serves clients."""
    return f"{HOST}:{FIRST_PORT + int(member)}"


class Process(Ports):
    """The environment of one run of a node. While it is frozen, everything that it would do waits."""

    def __init__(self, cluster: ServedCluster, disk: MemoryDisk) -> None:
        super().__init__(cluster, disk.member)
        self._served = cluster
        self.is_frozen = self.is_stalled = False
        self.wires: list[Wire] = []
        self._overdue: list[Callable[[], None]] = []
        self._flushes: list[Callable[[], None]] = []
        self.storage = MemoryStorage(disk, self._write, now_ms=self.now_ms)

    def do(self, call: Callable[[], None]) -> None:
        """Run ``call`` as soon as this process can."""
        if self.is_frozen:
            self._overdue.append(call)
        elif not self.is_over:
            call()

    def resume(self) -> None:
        """End a freeze and a stall of the disk."""
        self.is_frozen = self.is_stalled = False
        waiting, self._overdue, self._flushes = [*self._overdue, *self._flushes], [], []
        for call in waiting:
            self.call_soon(call)

    def call_later(self, delay_ms: float, call: Callable[[], None]) -> Timer:
        timer = Timer(call)
        self._served.at(delay_ms, partial(self.do, lambda: timer.call() if timer.call else None))
        return timer

    def call_soon(self, call: Callable[[], None]) -> None:
        self._served.soon.append(partial(self.do, call))
        self._served.plan()

    def send(self, member: str, message: Any) -> None:
        self.do(partial(self._served.send, self._member, member, message))

    def reply(self, member: str, message: Any) -> None:
        self.do(partial(self._served.reply, self._member, member, message))

    def _write(self, flush: Callable[[], None]) -> None:
        delay_ms = self._served.write_delay_ms()
        self.call_later(delay_ms, lambda: self._flushes.append(flush) if self.is_stalled else flush())


class Link:
    """A connection that ``opener`` has opened to ``acceptor``.

    Attributes:
        unsent: What TCP delivers if the network heals before the connection is closed.
    """

    def __init__(self, opener: Node, acceptor: Node) -> None:
        self.opener = opener
        self.acceptor = acceptor
        self.heard_ms = opener.cluster.now_ms
        self.unsent: list[Callable[[], None]] = []


class Wire(asyncio.Protocol):
    """A client's connection: the protocol of the node's socket, and the transport of the node's ``Connection``."""

    def __init__(self, cluster: ServedCluster, member: str) -> None:
        self.member = member
        self.client = ""
        """The name in the client's hello."""
        self.requests: list[Any] = []
        self._cluster = cluster
        self._process = cluster.process(member)
        self._connection: Connection = cluster.servers[member].accept()
        self._requests, self._answers = NODE.decoder(), CLIENT.decoder()
        self._is_closing = self._has_ended = False
        self.socket: Any = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.socket = transport
        self._cluster.wires.append(self)
        self._process.wires.append(self)
        if self._process.is_over:
            self.reset()
        self._to_node(partial(self._connection.connection_made, self))

    def data_received(self, data: bytes) -> None:
        self.requests += self._requests.feed(data)
        self.client = self.requests[0].name
        if not self._cluster.is_mute(self):
            self._to_node(lambda: None if self._is_closing else self._connection.data_received(data))

    def connection_lost(self, exc: Exception | None) -> None:
        self._to_node(self._end)

    def reset(self) -> None:
        """End the connection for the client, after what is in transit."""
        self._cluster.at(self._cluster.delay_ms, self.socket.close)

    def _to_node(self, call: Callable[[], None]) -> None:
        self._cluster.at(self._cluster.delay_ms, partial(self._process.do, call))

    def _end(self) -> None:
        if not self._has_ended:
            self._is_closing = self._has_ended = True
            self._connection.connection_lost(None)

    # --- as much of a transport as a node uses ---------------------------------------------------------------

    def write(self, data: bytes) -> None:
        for message in self._answers.feed(data):
            self._cluster.before_answer(self, message)
        self._process.do(partial(self._cluster.at, self._cluster.delay_ms, partial(self._deliver, data)))

    def _deliver(self, data: bytes) -> None:
        if not self.socket.is_closing():
            self.socket.write(data)

    def close(self) -> None:
        self._is_closing = True
        self._process.do(self.reset)
        self._process.call_soon(self._end)

    abort = close

    def is_closing(self) -> bool:
        return self._is_closing

    def get_extra_info(self, name: str) -> Any:
        return (HOST, 0) if name == "peername" else None

    def get_write_buffer_size(self) -> int:
        return 0


class ServedCluster(Cluster):
    """Three nodes whose time is that of the running event loop. Create it with :func:`simulate`.

    Attributes:
        delay_ms, write_ms: How long a message and a write to a disk take.
        wires: All connections that clients have opened.
        before_answer: Called before a message leaves for a client.
        after_request: Called with the sender and the message when a request has left for a peer.
        is_mute: Whether what a client sends over a connection is lost.
    """

    def __init__(self, time: VirtualTime, **options: int) -> None:
        self._time = time
        self._loop = asyncio.get_running_loop()
        self._planned: tuple[float, asyncio.TimerHandle] | None = None
        self._is_running = False
        self.delay_ms = self.write_ms = 1
        self.servers: dict[str, SessionServer] = {}
        self.wires: list[Wire] = []
        self.before_answer: Callable[[Wire, Any], None] = lambda wire, message: None
        self.after_request: Callable[[str, Any], None] = lambda source, message: None
        self.is_mute: Callable[[Wire], bool] = lambda wire: False
        self._clients: list[leaderlease.Client] = []
        self._links: dict[tuple[str, str], Link] = {}
        self._learners: list[Member] = []
        self._blocks: Callable[[str, str, str], bool] = lambda opener, source, target: False
        self._endpoints = Endpoints(())
        self.delay(1)
        super().__init__(**options)

    async def listen(self) -> None:
        """Open the client ports and the balancer's, and wait until the members are connected."""
        turns = itertools.cycle(self.nodes.copy())
        await self._loop.create_server(lambda: self._accept(next(turns)), HOST, FIRST_PORT)
        for member in self.nodes:
            await self._loop.create_server(partial(self._accept, member), HOST, FIRST_PORT + int(member))
        await asyncio.sleep(0.02)

    def announce(self) -> None:
        """Let the nodes tell their clients the members' endpoints."""
        self._endpoints = Endpoints(tuple(MemberEndpoint(member, endpoint(member)) for member in self.nodes))
        for server in self.servers.values():
            server.announce(self._endpoints)

    async def client(self, name: str, *endpoints: str) -> leaderlease.Client:
        """Return a connected client with default settings. It is closed at the end."""
        client = await leaderlease.connect(endpoints, name=name).__aenter__()
        self._clients.append(client)
        return client

    def process(self, member: str) -> Process:
        """Return the latest process of a member."""
        ports = self[member].ports
        assert isinstance(ports, Process)
        return ports

    async def close(self) -> None:
        """Close all clients and sockets."""
        for client in self._clients:
            await client.close()
        for wire in self.wires:
            wire.socket.abort()
        await asyncio.sleep(0)

    # --- faults ----------------------------------------------------------------------------------------------

    def delay(self, delay_ms: int) -> None:
        """Set how long every message takes."""
        self.delay_ms = delay_ms
        self._time.connect_s = 2 * delay_ms / 1000

    def write_delay_ms(self) -> float:
        """Return how long the next write to a disk takes."""
        return self.write_ms

    def crash(self, member: int | str) -> None:
        """Kill a node. Its machine resets its connections, and refuses new ones."""
        node = self[member]
        node.ports.is_over = True
        node.storage.crash()
        for wire in self.process(str(member)).wires:
            wire.reset()
        for link in self._links.values():
            if link.acceptor is node:
                link.opener.ports.call_later(self.delay_ms, partial(self._close, link))
        self._links = {ends: link for ends, link in self._links.items() if link.opener is not node}

    def restart(self, member: int | str) -> None:
        """Start a node again from its disk. It serves clients at once, and dials its peers."""
        if not self[member].ports.is_over:
            self.crash(member)
        self.nodes[str(member)] = Node(self, self[member].disk)
        self._connect(str(member))

    def add_learner(self, member: int | str, name: str = "") -> Node:
        """Start a learner with an empty disk."""
        uuid = str(member)
        self._learners.append(Member(uuid, name or uuid, f"{uuid}:7401"))
        self.nodes[uuid] = Node(self, MemoryDisk(uuid))
        self._connect(uuid)
        return self[uuid]

    def block(self, blocks: Callable[[str, str, str], bool]) -> None:
        """Drop the packets between members that match (who opened the connection, source, target)."""
        self._blocks = blocks

    def disconnect(self, member: str) -> None:
        """Close a member's links, as if they had been silent for long enough."""
        for ends, link in list(self._links.items()):
            if member in ends:
                self._close(link)

    def reconnect(self, member: str) -> None:
        """Open a member's links now, as if the next attempts had just succeeded."""
        for other in sorted(self.nodes.keys() - {member}):
            self._open(self[member], self[other])

    def heal(self) -> None:
        """End every fault. Closed links stay closed until they are dialled again."""
        self._blocks = lambda opener, source, target: False
        for link in self._links.values():
            unsent, link.unsent = link.unsent, []
            for arrive in unsent:
                self.at(self.delay_ms, arrive)
        for member in self.nodes:
            if self[member].ports.is_over:
                self.restart(member)
            else:
                self.process(member).resume()

    # --- time ------------------------------------------------------------------------------------------------

    def at(self, delay_ms: float, call: Callable[[], None]) -> None:
        if not self._is_running:
            self.now_ms = max(self.now_ms, int(self._loop.time() * 1000))
        super().at(delay_ms, call)
        self.plan()

    def plan(self) -> None:
        """Make the event loop wake for the nodes' next event."""
        if self._is_running or not (self.soon or self._timers):
            return
        due_ms = self.now_ms if self.soon else math.ceil(self._timers[0][0])
        if self._planned is None or due_ms < self._planned[0]:
            if self._planned is not None:
                self._planned[1].cancel()
            self._planned = due_ms, self._loop.call_at(due_ms / 1000, self._wake, due_ms)

    def _wake(self, due_ms: int) -> None:
        self._planned = None
        self._is_running = True
        try:
            self.run(max(0, due_ms - self.now_ms))
        finally:
            self._is_running = False
            self.plan()

    # --- processes and links ---------------------------------------------------------------------------------

    def equip(self, disk: MemoryDisk) -> tuple[Ports, MemoryStorage]:
        process = Process(self, disk)
        return process, process.storage

    def _connect(self, member: str) -> None:
        node = self[member]
        boot = node.storage.identity.boot
        hello = partial(own_hello, "node", cluster=CLUSTER, origin=CLUSTER, member=member, name=member)
        hello = partial(hello, incarnation=boot.incarnation, boot_nonce=boot.boot_nonce, software=__version__)
        self.servers[member] = bare_server(node.sessions, lambda: hello(epoch=node.driver.epoch), node.authenticator)
        self.servers[member].announce(self._endpoints)
        node.ports.call_later(1000 * PING_PERIOD_S, partial(self._ping, node))
        self._dial(node)

    def _accept(self, member: str) -> Wire:
        if self[member].ports.is_over:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return Wire(self, member)

    def _ping(self, node: Node) -> None:
        for link in list(self._links.values()):
            if link.opener is node and self.now_ms - link.heard_ms > 1000 * SILENCE_MAX_S:
                self._close(link)
        node.ping()
        node.ports.call_later(1000 * PING_PERIOD_S, partial(self._ping, node))

    def _dial(self, node: Node) -> None:
        for member, other in self.nodes.items():
            if other is not node and (node.driver.member, member) not in self._links:
                node.ports.call_later(4 * self.delay_ms, partial(self._open, node, other))
        node.ports.call_later(1000 * ROUND_MAX_S, partial(self._dial, node))

    def _open(self, opener: Node, acceptor: Node) -> None:
        ends = source, target = opener.driver.member, acceptor.driver.member
        is_blocked = self._blocks(source, source, target) or self._blocks(source, target, source)
        if ends in self._links or is_blocked or acceptor.ports.is_over or self.process(target).is_frozen:
            return
        self._links[ends] = Link(opener, acceptor)
        opener.driver.peer_changed(target, True)
        for learner in self._learners:
            if learner.uuid == target and opener.membership.known.member(target) is None:
                opener.changes.introduce(learner)
        # A member dials back when it is dialled.
        acceptor.ports.call_later(4 * self.delay_ms, partial(self._open, acceptor, opener))

    def _close(self, link: Link) -> None:
        ends = link.opener.driver.member, link.acceptor.driver.member
        if self._links.get(ends) is link:
            del self._links[ends]
            link.opener.driver.peer_changed(ends[1], False)

    def send(self, source: str, target: str, message: Any) -> None:
        if (link := self._links.get((source, target))) is not None:
            self._carry(link, source, target, link.acceptor, partial(link.acceptor.driver.on_message, source, message))
            self.after_request(source, message)

    def reply(self, source: str, target: str, message: Any) -> None:
        """Answer over the connection that ``target`` has opened."""
        link = self._links.get((target, source))
        if link is None or link.acceptor is not self[source]:
            return

        def read() -> None:
            if self._links.get((target, source)) is link:
                link.heard_ms = self.now_ms
                link.opener.driver.on_message(source, message)

        self._carry(link, source, target, link.opener, read)

    def _carry(self, link: Link, source: str, target: str, receiver: Any, read: Callable[[], None]) -> None:
        arrive = partial(receiver.ports.do, read)
        if self._blocks(link.opener.driver.member, source, target):
            link.unsent.append(arrive)
        else:
            self.at(self.delay_ms, arrive)


def simulate[T](
    scenario: Callable[[Any], Awaitable[T]], make: Callable[[VirtualTime], ServedCluster] = ServedCluster
) -> T:
    """Run a scenario with the new nodes from ``make`` in an event loop of its own, and return its result."""

    async def run(monkeypatch: pytest.MonkeyPatch) -> T:
        time = VirtualTime(monkeypatch)
        cluster = make(time)
        try:
            await cluster.listen()
            result = await scenario(cluster)
        finally:
            await cluster.close()
        assert not time.errors
        assert not [node.ports.halted for node in cluster.nodes.values() if node.ports.halted]
        return result

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(random, "random", random.Random(1).random)
        # Afterwards, one collection of the youngest generation frees everything. That saves many full collections.
        gc.disable()
        try:
            return asyncio.run(run(monkeypatch))
        finally:
            gc.enable()
