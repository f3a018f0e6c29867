"""Connects a client's ``Failover`` to the production node logic in a simulated ``Cluster``, in virtual time."""

from typing import Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.events import Failure, Replied
from leaderlease.client.core.requests import Request
from leaderlease.client.core.session import SessionCore
from leaderlease.client.transport.backup_connection import BackupConnection, DialSchedule
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.client.transport.failover import Contact, Dial, Failover, HangUp, Unreachable
from leaderlease.client.transport.routes import Routes
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.nodes import Cluster

LATENCY_MS = 1


class Cable:
    """One simulated connection. Messages in both directions are delayed while the node hangs."""

    def __init__(self, client: Mover, contact: Contact, node: str) -> None:
        self.client, self.contact, self.node = client, contact, node
        self.session: Any = None
        self.is_open = True
        self.sent: list[Any] = []

    def push(self, message: Any) -> None:
        """Deliver a message from the node to the client."""
        self.client.through(
            self.node, lambda: self.is_open and self.client.failover.receive(self.contact, message, self.now)
        )

    def send(self, message: Any) -> None:
        """Deliver a message from the client to the node."""
        self.sent.append(message)
        self.client.through(self.node, lambda: self.is_open and self._arrive(message))

    def end(self) -> None:
        """Close both ends of the connection."""
        if self.is_open and self.session is not None:
            self.client.cluster[self.node].sessions.close(self.session)
        self.is_open = False

    @property
    def now(self) -> Instant:
        """The client's clock."""
        return self.client.now

    def _arrive(self, message: Any) -> None:
        sessions = self.client.cluster[self.node].sessions
        if isinstance(message, wire.Hello):
            self.session = sessions.open(self, "mover", level=message.level)
            self.push(wire.own_hello("peer", cluster=self.client.clusters.get(self.node, "c"), member=self.node))
        else:
            sessions.receive(self.session, message)


class Mover:
    """A simulated client that can switch nodes. If ``turns`` is given, it keeps a spare connection like a TLS client.

    Attributes:
        hung: Nodes that accept connections but neither read nor respond.
        refusing: Nodes that refuse connections.
        dark: Endpoints where connection attempts time out.
        balanced: The nodes that the endpoint "lb" routes to, one for each attempt.
    """

    def __init__(
        self,
        cluster: Cluster,
        endpoints: str | list[str] = "123",
        turns: DialSchedule | None = None,
        *,
        is_pinned: bool = False,
    ) -> None:
        self.cluster = cluster
        self.core = SessionCore(rho_ppm=500, is_pinned=is_pinned)
        routes = Routes([Endpoint(name, 0) for name in endpoints], has_tls=False)
        reserve = None if turns is None else BackupConnection(routes, turns, lambda: 0.5)
        self.failover = Failover(self.core, routes, routes.own[0], lambda: 0.5, reserve)
        self.hung: set[str] = set()
        self.refusing: set[str] = set()
        self.dark: set[str] = set()
        self.balanced: list[str] = []
        self.clusters: dict[str, str] = {}
        self.cables: list[Cable] = []
        self.held: list[Campaign] = []
        self.unreachable = 0
        self._waiting: list[tuple[str, Any]] = []
        self._tick_ms = 0.0

    @property
    def now(self) -> Instant:
        """The client's clock."""
        return Instant(self.cluster.now_ms, self.cluster.now_ms)

    @property
    def node(self) -> str:
        """The name of the node to which the client is currently connected."""
        return self.failover.current.owner.node if self.failover.current is not None else ""

    @property
    def lost(self) -> int:
        """The number of leases that the client has lost."""
        return sum(campaign.phase is not Phase.HELD for campaign in self.held)

    def connected(self) -> list[str]:
        """Return the node name for each open or pending connection."""
        return [cable.node for cable in self.cables if cable.is_open]

    def sent(self, kind: type[Any], node: str) -> list[Any]:
        """Return the messages of the given type that were sent to ``node``."""
        return [one for cable in self.cables if cable.node == node for one in cable.sent if isinstance(one, kind)]

    def ask(self, message: Any) -> Request:
        """Send a request."""
        return self.core.exchange.ask(message, self.now)

    def answer(self, request: Request) -> Any:
        """Return the message or the error that a request has got, or None. It must not have got two."""
        (answer,) = [
            event.message if isinstance(event, Replied) else event.error
            for event in self.core.exchange.events
            if isinstance(event, Replied | Failure) and event.request is request
        ] or [None]
        return answer

    def hold(self, count: int = 1, duration_ms: int | None = 3_000) -> Mover:
        """Acquire leases, and run until just before a keepalive, which is the worst moment for a fault."""
        for number in range(count):
            holder = Holder("alice", "", f"{number + 1:032x}")
            self.held.append(self.core.campaigns.start(f"shop/l{number}", holder, duration_ms, True, self.now))
        self.run(2_500)
        self.run(round(self.core.renewer._keepalives.due_ms(self.core.campaigns.pace, self.now)) - 1)
        assert not self.lost
        return self

    def kill(self, node: str) -> None:
        """Crash a node and reset its connections."""
        self.refusing.add(node)
        for cable in self.cables:
            if cable.node == node and cable.is_open:
                cable.is_open = False
                self.failover.lost(cable.contact, "reset", self.now)
        self.cluster.crash(node)

    def hang(self, node: str) -> None:
        """Hang a node without the other nodes detecting it."""
        self.hung.add(node)
        self.cluster.loses = lambda source, target, message: node in (source, target)

    def through(self, node: str, call: Any) -> None:
        """Run ``call`` after the network latency, or later if the node hangs."""
        self.cluster.at(LATENCY_MS, lambda: self._waiting.append((node, call)))

    def run(self, elapsed_ms: int) -> None:
        """Advance virtual time, waking the client only at the times that it has requested."""
        for _ in range(elapsed_ms):
            self.cluster.run(1)
            due = [call for node, call in self._waiting if node not in self.hung]
            self._waiting = [one for one in self._waiting if one[0] in self.hung]
            for call in due:
                call()
            if self.cluster.now_ms >= self._tick_ms:
                self.failover.tick(self.now)
            if (
                due
                or self.cluster.now_ms >= self._tick_ms
                or self.core.exchange.outgoing
                or not self.core.exchange.is_open
            ):
                self._pump()

    def _pump(self) -> None:
        self.failover.settle(self.now)
        while self.failover.actions:
            match self.failover.actions.pop(0):
                case Dial(contact, limit_ms):
                    self._dial(contact, limit_ms)
                case HangUp(contact):
                    contact.owner.end()
                case Unreachable():
                    self.unreachable += 1
        for contact, messages in self.failover.writes():
            for message in messages:
                contact.owner.send(message)
        self._tick_ms = self.cluster.now_ms + self.failover.due_ms(self.now)

    def _dial(self, contact: Contact, limit_ms: float) -> None:
        host = contact.route.endpoint.host
        contact.owner = Cable(self, contact, self.balanced.pop(0) if host == "lb" else host)
        self.cables.append(contact.owner)
        if host in self.dark:
            self.cluster.at(
                limit_ms, lambda: self.through("", lambda: self.failover.lost(contact, "timeout", self.now))
            )
        elif contact.owner.node in self.refusing:
            self.through("", lambda: self.failover.lost(contact, "refused", self.now))
        else:
            self.through("", lambda: self.failover.opened(contact, self.now))
