"""A simulated client that runs the production session core on a simulated machine.

The production ``Failover`` decides where to connect and when to switch nodes. Only sockets and timers are simulated.
"""

from collections import Counter
from typing import TYPE_CHECKING, Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.events import Failure, Lapsed, Observed, Ready, Rejected, Replied, StepDown, Won
from leaderlease.client.core.session import SessionCore
from leaderlease.client.transport.backup_connection import BackupConnection, DialSchedule
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.client.transport.failover import Contact, Dial, Failover, HangUp
from leaderlease.client.transport.routes import Routes
from leaderlease.errors import RemoteProtocolError
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT
from simulation.sim.engine import Process, Timer
from simulation.sim.network import End
from simulation.sim.vouching import Vouching

if TYPE_CHECKING:
    from simulation.sim.plan import Lease
    from simulation.sim.world import World


def _routes(nodes: list[str]) -> Routes:
    return Routes([Endpoint(node, 0) for node in nodes], has_tls=False)


class _Socket:
    """A connection attempt and the resulting connection."""

    def __init__(self, actor: Actor, contact: Contact) -> None:
        self._actor = actor
        self._timeout: Timer | None = None
        self._is_over = False
        self._unread: list[Any] | None = None
        self.contact = contact
        self.end: End | None = None
        self.decoder = CLIENT.decoder()
        self.vouching = Vouching(actor.world, actor.name)

    def dial(self, limit_ms: float) -> None:
        """Start connecting to the target node."""
        actor = self._actor
        timeout = self._timeout = actor.process.later(limit_ms, lambda: actor.unlinked(self, "no connection in time"))

        def on_result(end: End | None, error: str) -> None:
            timeout.cancel()
            if end is None:
                actor.unlinked(self, error)
            elif self._is_over:
                end.abort()

        actor.world.network.connect(actor.process, f"{self.contact.route.endpoint.host}/client", self, on_result)

    def hang_up(self) -> None:
        """Cancel the connection attempt or abort the connection."""
        self._is_over = True
        if self._timeout is not None:
            self._timeout.cancel()
        if self.end is not None:
            self.end.abort()

    def connection_made(self, end: End) -> None:
        """Notify the simulated client that the connection is established, so that it starts the handshake."""
        self.end = end
        self._actor.linked(self)

    def data_received(self, data: bytes) -> None:
        """Decode the received bytes and pass complete messages to the simulated client."""
        try:
            messages = self.decoder.feed(data)
        except RemoteProtocolError as error:
            if not self._actor.counts["a bit flipped on the way"]:
                self._actor.world.referee.violated(
                    f"codec: {self._actor.name} cannot decode a message from a correct node: {error}"
                )
            assert self.end is not None
            self.end.abort()
            return
        ambushes = self._actor.world.ambushes
        if self._unread is not None:
            self._unread += messages
        elif ambushes and wire.Granted in map(type, messages) and ambushes.granted(self._actor, self._read):
            self._unread = messages
        else:
            self._actor.received(self, messages)

    def _read(self) -> None:
        messages, self._unread = self._unread or [], None
        if not self._is_over:
            self._actor.received(self, messages)

    def connection_lost(self, error: Exception | None) -> None:
        """Notify the simulated client that the connection was lost."""
        if self._unread is not None:
            self._read()
        self._actor.unlinked(self, "the connection was lost")


class Actor:
    """A simulated client process.

    Args:
        nodes: Node names, in the order in which the client tries them.
        is_admin: Whether the client only declares and revokes leases, and never holds one.
    """

    def __init__(self, world: World, name: str, nodes: list[str], *, is_admin: bool = False) -> None:
        self.world = world
        self.name = name
        self.is_admin = is_admin
        self.engine, self.counts, self.referee = world.engine, world.counts, world.referee
        self.answers = world.answers
        self.process = Process(self.engine, name, name.partition("/")[0], world.clocks[name.partition("/")[0]])
        self.core = SessionCore(name=name, rho_ppm=world.plan.rho_ppm, software="sim")
        self.campaigns: dict[str, Campaign] = {}
        self.node = ""
        self.times_asked: Counter[str] = Counter()
        self.watched_terms: dict[str, int] = {}
        self.last_watched: dict[str, wire.Transition | None] = {}
        """The latest transition of each lease that this client watches."""
        self.is_asking: Counter[str] = Counter()
        """The number of unanswered queries and revocations for each lease."""
        self.asked_at: dict[str, set[str]] = {}
        self.routes = _routes(nodes)
        # Every third client behaves as with TLS.
        reserve = (
            None if sum(name.encode()) % 3 else BackupConnection(self.routes, DialSchedule(), self.engine.random.random)
        )
        self.failover = Failover(self.core, self.routes, self.routes.own[0], self.engine.random.random, reserve)
        self._timer: Timer | None = None
        self._flush_planned = False
        self._nonces = 0
        self._held_at: dict[str, str] = {}
        self._seqs: dict[str, int] = {}
        self.process.soon(self.pump)

    def may_go_to(self, nodes: list[str]) -> None:
        """Allow a client that knows only one node to use all of ``nodes``."""
        if len(self.routes.own) == 1:
            self.routes.own = _routes(nodes).own

    def clock(self) -> Instant:
        """Read both clocks of this machine."""
        clock, now = self.process.clock, self.engine.now
        return Instant(clock.boot_ms(now), clock.raw_ms(now))

    # --- actions ---

    def want(self, lease: Lease, is_waiting: bool, nonce: str = "") -> None:
        """Start campaigning for the lease, unless this client is already doing so or the lease is marked as idle.

        A ``nonce`` is resumed, or chosen as by a caller of 0.14.0. By default, the client takes a new one.
        """
        if lease.name in self.campaigns or lease.name in self.world.idle:
            return
        self._nonces += 1
        holder = Holder(self.name.partition("/")[0], "", nonce or f"{self.engine.random.getrandbits(128):032x}")
        duration_ms = 0 if self.world.plan.is_declared else lease.duration_ms
        campaign = self.core.campaigns.start(lease.name, holder, duration_ms, is_waiting, self.clock())
        campaign.is_resumed = bool(nonce)
        campaign.owner = lease
        self.campaigns[lease.name] = campaign
        self.referee.asked(self, campaign)
        self.answers.wanted(campaign)
        self.pump()

    def release(self, name: str, successor: str) -> None:
        """Release the lease if this client holds it."""
        campaign = self.campaigns.get(name)
        if campaign is None or campaign.phase is not Phase.HELD:
            return
        del self.campaigns[name]
        self.referee.stopped(self, campaign, "released")
        request = self.core.campaigns.release(campaign, successor, self.clock())
        if request is not None:
            request.owner = self.referee.releasing(self, campaign, successor)
            self.answers.asked(self, request, is_own=True)
        self.pump()

    def abandon(self, name: str) -> None:
        """Cancel the pending campaign for the lease."""
        campaign = self.campaigns.get(name)
        if campaign is not None and campaign.phase is Phase.WANTED:
            del self.campaigns[name]
            self.core.campaigns.abandon(campaign, self.clock())
            self.referee.gave_up(self, campaign)
            self.pump()

    def ask(self, message: Any) -> None:
        """Send a request and pass the reply to the safety checker."""
        self.world.invariant.asked(message)
        request = self.core.exchange.ask(message, self.clock())
        self.answers.asked(self, request)
        judge, name = self.referee.reading(self, message), getattr(message, "name", "")
        self.is_asking[name] += 1

        def answered(answer: Any, error: Any) -> None:
            self.is_asking -= Counter([name])
            if judge is not None:
                judge(answer, error)

        request.owner = answered
        self.pump()

    def watch(self, name: str) -> None:
        """Start watching a lease."""
        self.watched_terms[name] = 0
        self.last_watched[name] = None
        self.core.exchange.watch(name, True, 0, self.clock())
        self.pump()

    def move(self) -> None:
        """Close the connection and switch to the next node."""
        if self.core.exchange.is_open:
            self.core.close("it goes elsewhere", self.clock())
            self.pump()

    def has_finished(self, nonce: str) -> bool:
        """Return whether this client neither wants, holds nor releases a lease with this nonce, or did when it died."""
        core = self.core
        return (
            nonce not in {*core.campaigns.by_nonce, *core.exchange._releases}
            and nonce not in core.exchange.release_retries
        )

    def die(self, how: str) -> None:
        """Kill this process and notify the safety checker that its campaigns have stopped."""
        if self.process.is_dead:
            return
        self.engine.say(self.name, f"dies: {how}")
        for campaign in self.campaigns.values():
            if campaign.phase is Phase.HELD:
                self.referee.stopped(self, campaign, "died")
            else:
                self.referee.gave_up(self, campaign)
        self.process.is_dead = True
        self.world.network.process_died(self.process, is_silent=self.engine.random.random() < 0.3)

    # --- the session ---------------------------------------------------------------------------------------------

    def linked(self, socket: _Socket) -> None:
        """Handle an established connection."""
        self.failover.reached(socket.contact, self.clock())
        self.failover.opened(socket.contact, self.clock())
        self.pump()

    def received(self, socket: _Socket, messages: list[Any]) -> None:
        """Pass received messages to the client session."""
        now, contact = self.clock(), socket.contact
        for message in messages:
            is_current = contact is self.failover.current and self.core.exchange.is_open
            if is_current:
                self.referee.heard(self, message)
            if is_current or contact in self.failover.spares:
                socket.vouching.heard(message)
            self.failover.receive(contact, message, now)
            if type(message) is wire.Granted and is_current:
                self._granted(message)
            if type(message) in (wire.KeptAlive, wire.LeaseConfirmed, wire.Granted, wire.Resumed):
                self._look_at_beliefs(is_spare=not is_current)
            if self.core.exchange.events:
                self._take_events()
        self.pump()

    def unlinked(self, socket: _Socket, reason: str) -> None:
        """Handle a failed connection attempt or a lost connection."""
        self.failover.lost(socket.contact, reason, self.clock())
        self.pump()

    def pump(self) -> None:
        """Process the session's pending events and actions, and schedule its writes and its next timer."""
        failover = self.failover
        self._take_events()
        failover.settle(self.clock())
        while failover.actions or self.core.exchange.events:
            actions, failover.actions = failover.actions, []
            for action in actions:
                if isinstance(action, Dial):
                    action.contact.owner = _Socket(self, action.contact)
                    action.contact.owner.dial(action.limit_ms)
                elif isinstance(action, HangUp):
                    action.contact.owner.hang_up()
            self._take_events()
            failover.settle(self.clock())
        has_writes = self.core.exchange.outgoing or any(
            contact.outgoing for contact in (failover.current, *failover.spares) if contact
        )
        if has_writes and not self._flush_planned:
            self._flush_planned = True
            self.process.soon(self._write)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        due_ms = failover.due_ms(self.clock())
        if due_ms != float("inf"):
            # Add a minimum delay, as a real event loop does. Otherwise a fast clock would cause an endless loop.
            self._timer = self.process.later(due_ms + 0.01, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self.failover.tick(self.clock())
        self.pump()

    def _write(self) -> None:
        self._flush_planned = False
        for contact, messages in self.failover.writes():
            for message in messages:
                if type(message) is wire.AcquireRequest:
                    self.times_asked[message.holder.nonce] += 1
                    self.asked_at.setdefault(message.holder.nonce, set()).add(self.node)
                elif type(message) in (wire.KeepAlive, wire.ResumeRequest):
                    contact.owner.vouching.sent(message)
            contact.owner.end.write(CLIENT.encode_many(messages))

    def _granted(self, message: wire.Granted) -> None:
        campaign = self.core.campaigns.by_nonce.get(message.nonce)
        if campaign is None:
            self.counts["granted to a nonce that nobody wants any more"] += 1
        elif campaign.phase is Phase.WANTED:
            self.counts["granted too late to be believed"] += 1
        elif self._held_at.get(message.nonce, self.node) != self.node:
            self.counts["a held lease moved to another node, same term"] += 1
            self.counts["a holder moved while nobody new was admitted"] += message.name in self.world.closed
            self.engine.say(self.name, f"goes on with {message.name} term {message.term} at {self.node}")
        self._held_at[message.nonce] = self.node

    def _look_at_beliefs(self, *, is_spare: bool) -> None:
        for campaign in self.campaigns.values():
            belief = campaign.belief
            if campaign.phase is Phase.HELD and belief is not None:
                nonce = campaign.holder.nonce
                if nonce in self._seqs and self._seqs[nonce] != belief.seq:
                    self._seqs[nonce] = belief.seq
                    self.counts["a lease was renewed over a spare connection"] += is_spare
                    self.referee.renewed(self, campaign)
                    self.answers.renewed(self, campaign)

    def _take_events(self) -> None:
        while self.core.exchange.events:
            events, self.core.exchange.events = self.core.exchange.events, []
            for event in events:
                self._on_event(event)

    def _on_event(self, event: Any) -> None:
        match event:
            case Won(campaign):
                assert campaign.belief is not None
                self._seqs[campaign.holder.nonce] = campaign.belief.seq
                self._held_at[campaign.holder.nonce] = self.node
                self.referee.won(self, campaign)
                self.answers.won(campaign)
                self.world.plans_for(self, campaign)
            case Lapsed(campaign, reason):
                self.campaigns.pop(campaign.name, None)
                self.referee.stopped(self, campaign, f"lost: {reason}")
                self.answers.lapsed(campaign)
                self.world.wants_again(self, campaign)
                # The work stops shortly afterwards, and the client then releases the lease early (H23).
                if self.engine.random.random() < 0.5:
                    work_ms = self.engine.random.random() * 50
                    self.process.later(work_ms, lambda: self._work_ended(campaign))
            case Rejected(campaign, denied, error):
                self.campaigns.pop(campaign.name, None)
                self.referee.rejected(self, campaign, denied, error)
                self.answers.rejected(self, campaign, denied)
                self.world.wants_again(self, campaign)
            case StepDown(campaign, successor):
                self.counts["a holder was asked to step down"] += 1
                self.answers.asked_to_step_down(campaign)
                self.process.soon(lambda: self.release(campaign.name, successor))
            case Replied(request, message):
                self.answers.answered(request, message, None)
                if request.owner is not None:
                    request.owner(message, None)
            case Failure(request, error):
                self.answers.answered(request, None, error)
                if request.owner is not None:
                    request.owner(None, error)
            case Observed(watch):
                for transition in watch.buffer:
                    self.referee.watched(self, transition)
                    self.last_watched[transition.name] = transition
                watch.buffer.clear()
            case Ready(hello):
                self.node = hello.name

    def _work_ended(self, campaign: Campaign) -> None:
        self.core.campaigns.release(campaign, "", self.clock())
        self.pump()
