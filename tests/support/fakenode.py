"""Fake nodes for client tests. They use the real codec and real sockets, but keep their state in a dictionary.

Nothing expires or happens on its own. A test specifies which messages are rejected, dropped or left unanswered, and
waits for messages with ``received``. All nodes of a ``FakeQuorum`` share the lease state.
"""

import asyncio
import ssl
from collections.abc import Callable
from functools import reduce
from operator import xor
from pathlib import Path
from typing import Any

import msgspec
import trustme

from leaderlease.paxos.lease import DURATION_DEFAULT_MS, Holder
from leaderlease.wire import session as wire
from leaderlease.wire.codec import NODE
from leaderlease.wire.standing import VOTING, Standing

HELLO = wire.Hello(
    "peer", 1, 1, cluster="c1", member="m1", incarnation=1, boot_nonce="b", epoch=1, name="n", level=wire.LEVEL
)


class Tenures:
    """The leases that a fake node renews for one session.

    ``ordinal`` counts how many times a lease was added or removed. Tests may modify ``nonces`` directly.
    """

    def __init__(self) -> None:
        self.ordinal = 0
        self.nonces: list[str] = []

    def add(self, nonce: str) -> int:
        """Start renewing a lease, and return the number of lease additions and removals so far."""
        if nonce not in self.nonces:
            self.nonces.append(nonce)
            self.ordinal += 1
        return self.ordinal

    def remove(self, nonce: str) -> int:
        """Stop renewing a lease, and return the number of lease additions and removals so far.

        Return 0 if the lease was not being renewed.
        """
        if nonce not in self.nonces:
            return 0
        self.nonces.remove(nonce)
        self.ordinal += 1
        return self.ordinal

    def kept(self, keepalive: wire.KeepAlive, *failed: str) -> wire.KeptAlive:
        """Return the response to a keepalive, based on the session's current leases."""
        marks = [wire.nonce_hash(nonce) for nonce in self.nonces]
        listed = b"".join(mark.to_bytes(8) for mark in marks) if keepalive.wants_list else None
        return wire.KeptAlive(keepalive.seq, self.ordinal, failed, reduce(xor, marks, 0), listed)


class FakeLease:
    """The holder and the waiting candidates of one lease."""

    def __init__(self) -> None:
        self.term = 0
        self.holder: Holder | None = None
        self.duration_ms: int | None = DURATION_DEFAULT_MS
        self.lock_delay_ms = 0
        self.waiters: list[tuple[FakeConnection, wire.AcquireRequest]] = []


class FakeQuorum:
    """The state that all fake nodes share, and a log of every message that clients sent to them."""

    def __init__(self) -> None:
        self.leases: dict[str, FakeLease] = {}
        self.specs: dict[str, wire.Spec | None] = {}
        self.log: list[tuple[FakeNode, Any]] = []
        self.nodes: list[FakeNode] = []
        self._changed = asyncio.Event()
        self._tls: ssl.SSLContext | None = None

    def use_tls(self, folder: Path) -> tuple[None, None, Path]:
        """Start further nodes with TLS, write their CA to ``ca.crt``, and return the argument ``tls`` of a client."""
        authority = trustme.CA()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(self._tls)
        authority.cert_pem.write_to_path(folder / "ca.crt")
        return None, None, folder / "ca.crt"

    async def node(self) -> FakeNode:
        """Start an additional fake node on a separate port."""
        node = FakeNode(self)
        node.tls = self._tls
        await node.start()
        self.nodes.append(node)
        return node

    async def close(self) -> None:
        """Stop all nodes."""
        for node in self.nodes:
            await node.stop()

    def lease(self, name: str) -> FakeLease:
        """Return the state of a lease, creating it on first use."""
        return self.leases.setdefault(name, FakeLease())

    def note(self, node: FakeNode, message: Any) -> None:
        """Log a message and wake the tasks that wait for it."""
        self.log.append((node, message))
        self._changed.set()

    async def received(self, kind: type[Any], count: int = 1, node: FakeNode | None = None) -> Any:
        """Wait until ``count`` messages of type ``kind`` have arrived, and return the last one.

        If ``node`` is given, only the messages sent to that node count.
        """
        while True:
            found = [m for n, m in self.log if isinstance(m, kind) and node in (None, n)]
            if len(found) >= count:
                return found[count - 1]
            self._changed.clear()
            await self._changed.wait()

    def grant_next(self, name: str) -> None:
        """Grant a vacant lease to the first waiting candidate, preferring ready candidates."""
        lease = self.lease(name)
        while lease.holder is None and lease.waiters:
            lease.waiters.sort(key=lambda waiter: waiter[1].is_unready)
            connection, request = lease.waiters.pop(0)
            if not connection.is_closed:
                connection.grant(request)

    def take(self, name: str, holder: Holder) -> None:
        """Give a lease to ``holder`` under the next term."""
        lease = self.lease(name)
        lease.term += 1
        lease.holder = holder

    def publish(self, name: str, kind: str) -> None:
        """Notify all watchers of a transition."""
        for node in self.nodes:
            for connection in list(node.connections):
                connection.transition(name, kind)


class FakeNode:
    """A fake node that listens on one port.

    Attributes:
        silent: Message types that are logged but not answered.
        tls: The TLS context, which takes effect at the next start.
        answers: Handlers that replace the default reply, by message type. Each gets the connection and the message.
    """

    def __init__(self, quorum: FakeQuorum) -> None:
        self.quorum = quorum
        self.hello: wire.Hello | wire.Refused = HELLO
        self.silent: set[type[Any]] = set()
        self.answers: dict[type[Any], Callable[[FakeConnection, Any], None]] = {}
        self.connections: list[FakeConnection] = []
        self.port = 0
        self.tls: ssl.SSLContext | None = None
        self._server: asyncio.Server | None = None

    @property
    def endpoint(self) -> str:
        """The address that the node listens on."""
        return f"127.0.0.1:{self.port}"

    async def start(self) -> None:
        """Start listening for connections, reusing the previous port after a restart."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: FakeConnection(self), "127.0.0.1", self.port, ssl=self.tls)
        self.port = self._server.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Stop listening and abort every connection."""
        if self._server is not None:
            self._server.close()
            self._server = None
        ended = [connection.ended for connection in self.connections]
        self.cut()
        if ended:
            await asyncio.wait(ended)

    def cut(self) -> None:
        """Abort every connection, as a crash would."""
        for connection in list(self.connections):
            connection.transport.abort()

    def push(self, message: Any) -> None:
        """Send a message to every connected client."""
        for connection in list(self.connections):
            connection.push(message)


class FakeConnection(asyncio.Protocol):
    """The fake node's side of a client connection."""

    def __init__(self, node: FakeNode) -> None:
        self.node = node
        self.quorum = node.quorum
        self.is_closed = False
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.last_seq = 0
        self.tenures = Tenures()
        self.watches: list[wire.WatchRequest] = []
        self._decoder = NODE.decoder()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.node.connections.append(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True
        self.node.connections.remove(self)
        self.ended.set_result(None)

    def data_received(self, data: bytes) -> None:
        for message in self._decoder.feed(data):
            self.last_seq = getattr(message, "seq", self.last_seq)
            answer = self.node.answers.get(type(message))
            if type(message) in self.node.silent:
                pass
            elif answer is not None:
                answer(self, message)
            else:
                self.answer(message)
            self.quorum.note(self.node, message)

    def push(self, message: Any) -> None:
        """Send a message to the client."""
        if not self.is_closed:
            self.transport.write(NODE.encode([message]))

    def grant(self, request: wire.AcquireRequest, renew_deadline_ms: int = 0) -> None:
        """Grant a lease, or repeat the grant to its current holder."""
        lease = self.quorum.lease(request.name)
        if lease.holder is None or lease.holder.nonce != request.holder.nonce:
            lease.term += 1
            lease.holder = request.holder
            spec = self.quorum.specs.get(request.name)
            declared = spec.duration_ms if spec is not None else DURATION_DEFAULT_MS
            lease.duration_ms = declared if request.duration_ms == 0 else request.duration_ms
            lease.lock_delay_ms = spec.lock_delay_ms if spec is not None else 0
            self.quorum.publish(request.name, "acquired")
        says_lock_delay = getattr(self.node.hello, "level", 0) >= 2
        self.push(
            wire.Granted(
                request=request.request,
                name=request.name,
                nonce=request.holder.nonce,
                term=lease.term,
                duration_ms=lease.duration_ms,
                seq=self.last_seq,
                ordinal=self.tenures.add(request.holder.nonce),
                renew_deadline_ms=renew_deadline_ms,
                lock_delay_ms=lease.lock_delay_ms if says_lock_delay else None,
            )
        )

    def end(self, nonce: str, reason: str, name: str = "") -> None:
        """Stop renewing a lease, and notify the client."""
        if ordinal := self.tenures.remove(nonce):
            self.push(wire.Lost(name, nonce, reason, ordinal))

    def transition(self, name: str, kind: str) -> None:
        """Send a transition to this client if it watches the lease."""
        lease = self.quorum.lease(name)
        for watch in self.watches:
            if name == watch.prefix if watch.is_exact else name.startswith(watch.prefix):
                self.push(wire.Transition(watch.request, name, kind, lease.term, lease.holder, 0))

    def answer(self, message: Any) -> None:
        """Handle a message as a real node would."""
        quorum = self.quorum
        match message:
            case wire.Hello() if message.inquiry is not None and isinstance(hello := self.node.hello, wire.Hello):
                standing = Standing(hello.name, hello.address, hello.member, VOTING, has_data=True)
                self.push(msgspec.structs.replace(hello, standing=hello.standing or standing))
            case wire.Hello():
                self.push(self.node.hello)
            case wire.KeepAlive():
                for nonce in message.dropped:
                    self.end(nonce, "it was dropped")
                self.push(self.tenures.kept(message))
            case wire.AcquireRequest():
                lease = quorum.lease(message.name)
                if lease.holder is None or lease.holder.nonce == message.holder.nonce:
                    self.grant(message)
                elif message.is_waiting:
                    lease.waiters.append((self, message))
                else:
                    self.push(wire.Denied(message.request, message.name, lease.holder, lease.term, 1500))
            case wire.ResumeRequest(number, leases):
                held = {(name, lease.holder.nonce, lease.term) for name, lease in quorum.leases.items() if lease.holder}
                self.push(wire.Resumed(number, True, tuple(one[0] for one in leases if one not in held)))
            case wire.CancelRequest(number):
                for lease in quorum.leases.values():
                    lease.waiters = [w for w in lease.waiters if w[0] is not self or w[1].request != number]
            case wire.ReleaseRequest():
                self._release(message)
            case wire.StepDownRequest(number, name, successor):
                lease = quorum.lease(name)
                self.push(wire.Done(number, lease.term))
                if lease.holder is not None:
                    for node in quorum.nodes:
                        node.push(wire.StepDownRequested(name, lease.holder.nonce, successor))
            case wire.RevokeRequest(number, name, term):
                lease = quorum.lease(name)
                lease.holder = None
                self.push(wire.Done(number, term))
            case wire.GetRequest(number, name):
                infos = tuple(self._info(n) for n in quorum.leases if n == name)
                self.push(wire.Leases(number, infos))
            case wire.ListRequest():
                names = sorted(n for n in quorum.leases if n.startswith(message.prefix) and n > message.after)
                page = names[: min(2, message.limit)]
                after = page[-1] if len(names) > len(page) else ""
                self.push(wire.Leases(message.request, tuple(map(self._info, page)), after))
            case wire.WatchRequest():
                self.watches.append(message)
                for name in sorted(quorum.leases):
                    self.transition(name, "state")
            case wire.UnwatchRequest(number):
                self.watches = [w for w in self.watches if w.request != number]
            case wire.VerifyRequest(number, name, term):
                now = quorum.lease(name).term
                self.push(wire.Verified(number, now == term, now))
            case wire.DeclareRequest(number, name, spec):
                quorum.specs[name] = spec
                self.push(wire.Done(number, 1))
            case wire.SpecsRequest(number):
                self.push(wire.DeclaredSpecs(number, (), generations=(0,)))
            case wire.KeysRequest(number):
                self.push(wire.Done(number, 1))
            case wire.StatusRequest(number):
                self.push(wire.NodeStatus(number, "n", "m1", "c1", 1, 1, "0", 1, 0.1, 0, 1, 3, 3, 1, True, ()))

    def _release(self, message: wire.ReleaseRequest) -> None:
        lease = self.quorum.lease(message.name)
        if lease.holder is None or lease.holder.nonce != message.nonce or message.term not in (0, lease.term):
            self.push(wire.Failed(message.request, "not_holder", "the lease is not held with this nonce"))
            return
        lease.holder = None
        self.end(message.nonce, "it was released", message.name)
        self.push(wire.Done(message.request, lease.term))
        self.quorum.publish(message.name, "released")
        self.quorum.grant_next(message.name)

    def _info(self, name: str) -> wire.LeaseInfo:
        lease = self.quorum.lease(name)
        state = "held" if lease.holder is not None else "vacant"
        unready = tuple(request.holder.name for at, request in lease.waiters if request.is_unready and not at.is_closed)
        return wire.LeaseInfo(name, state, lease.holder, lease.term, lease.duration_ms, None, 0, unready=unready)


def versions(low: int, high: int) -> wire.Hello:
    """Return the Hello of a node that supports protocol versions ``low`` to ``high``."""
    return msgspec.structs.replace(HELLO, version_min=low, version_max=high)
