"""A sans-I/O client session (protocol, section 5).

The session consumes messages and clock readings, and produces outgoing messages and events.

- A lease's validity period starts just before the client sent the message that the node acknowledged (R6, H16, H17).
- Giving up a lease is final. Later messages for its nonce are ignored (H18).
- After reconnecting, the client requests each lease again with the same nonce and ``is_waiting`` set. If a different
  term is granted, the lease is lost (H18, H35). These requests are not urgent, because a single resume request renews
  all held leases in the meantime (see ``resumes``).
- The client marks a lease invalid before releasing it, and retries the release until a majority responds. A lost lease
  is never released. Instead, the next keepalive asks the node to stop renewing it, and it expires (H23).
- A keepalive extends only the leases confirmed by its response (see ``tenures``). Older nodes report only a change
  counter (the ordinal), and keep renewing a lost lease until it is released.
- The nonce of a cancelled request is never reused. When the client gives up a nonce that a node may have proposed, it
  also releases it (S5).
- The session asks other nodes when it doubts its own, for the sake of its leases (see ``trust``) or of its calls (see
  ``calls``).

The ``campaign`` module decides what to do for each lease, and this module performs those actions. ``client.transport``
chooses the connection. After each method call, the caller must drain ``outgoing`` and ``events``, and schedule ``tick``
to run after ``due_ms``.
"""

import math
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from leaderlease.client.core.calls import CHECK_PERIOD_MS
from leaderlease.client.core.campaign import Campaign, Do, Phase
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.confirmations import HURRY_MS, SEARCH_MS, Confirmation, Confirmations
from leaderlease.client.core.events import (
    Announced,
    Blocked,
    Decided,
    Lapsed,
    Ready,
    Rejected,
    StepDown,
    Won,
)
from leaderlease.client.core.exchange import Exchange
from leaderlease.client.core.greeting import ANY_LEVEL, NO_HELLO, REFUSES, SILENT, remembered, why_unusable
from leaderlease.client.core.keepalive import IDLE, Pace, Paces
from leaderlease.client.core.leftovers import Leftovers
from leaderlease.client.core.repeats import lacks_majority
from leaderlease.client.core.requests import Request
from leaderlease.client.core.resumes import Resumes
from leaderlease.client.core.tenures import Tenures
from leaderlease.client.core.trust import Trust
from leaderlease.errors import CauseCode, ConfigError, LeaseRefused, invariant
from leaderlease.net.reasons import DISK_STALLED, NO_MAJORITY, OBSTACLES
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from leaderlease.wire.causes import obstacle_in
from leaderlease.wire.session.members import Endpoints

LEASES_MAX: Final = 65_536
"""The maximum number of leases that one session can hold or wait for."""
CANCELLED_MAX: Final = 4_096
"""Number of recently cancelled nonces that the session remembers."""
HELLO_TIMEOUT_MS: Final = 1_000
"""The client closes the connection if the node sends no hello within this time."""
HOLDER_HELLO_TIMEOUT_MS: Final = 5_000
"""The handshake timeout for a client that holds a lease, or still has a node.

It is longer than usual because such a client has to keep trying, and reconnecting to a busy node would only restart
the handshake.
"""
MOVING_MAX: Final = 128
"""The maximum number of held leases requested concurrently after a reconnect. Each needs its own quorum round trip."""
REDECLARE_WAIT_MS: Final = 900_000
"""How long candidates wait for lost lease declarations to be restored after a disaster recovery."""


@dataclass(eq=False, slots=True)
class ConnectionState:
    """What a session knows about its leases at one node. It is replaced when a connection opens or closes."""

    opened: Instant | None = None
    tenures: Tenures = field(default_factory=Tenures)
    resumes: Resumes = field(default_factory=Resumes)
    asks: dict[int, Campaign] = field(default_factory=dict)
    """The pending acquire requests, by request ID."""
    to_move: deque[Campaign] = field(default_factory=deque)
    """Held leases that have not yet been requested from this node."""
    moving: set[int] = field(default_factory=set)
    """The pending requests that move held leases to this node."""
    cancels: deque[tuple[int, str, str]] = field(default_factory=deque)
    """Cancellations that the node may not have read yet, as (preceding sequence number, lease name, nonce)."""
    is_vouching: bool = False
    """Whether the node's keepalive responses include a checksum of the leases that it renews."""
    counted_seq: int = 0
    listing_seq: int = 0
    """The sequence numbers of the last keepalive applied and the last keepalive that requested the lease list."""

    def is_unasked(self, campaign: Campaign) -> bool:
        """Return whether a held lease still has to be requested from this node."""
        is_known = campaign.request or campaign.retry is not None or campaign.holder.nonce in self.tenures
        return campaign.phase is Phase.HELD and not is_known


class SessionCore(Exchange):
    """The state of a client session, which persists across reconnects. ``Exchange`` has the requests and watches.

    Args:
        name: The client name shown in the node's log.
        token: A bearer token, or an empty string.
        rho_ppm: The maximum drift of the caller's clock, in parts per million.
        software: The name and version of the client software.
        priority: The candidate's priority, used by leases that prefer the highest priority.
        since_ms: The candidate's wall-clock start time, or 0 if unknown. Used by leases that prefer the newest
            candidate.
        is_pinned: Whether the calls are meant for one node, so that the session never moves for their sake.
    """

    def __init__(
        self,
        *,
        name: str = "",
        token: str = "",
        rho_ppm: int,
        software: str = "",
        priority: int = 0,
        since_ms: int = 0,
        is_pinned: bool = False,
    ) -> None:
        super().__init__()
        self.is_pinned = is_pinned
        self.rho_ppm = rho_ppm
        self._priority = priority
        self._since_ms = since_ms
        self.is_greeted = False
        """Whether a hello message was received on the current or most recent connection."""
        self.idle_hello_timeout_ms = HELLO_TIMEOUT_MS
        """The handshake timeout while no lease is held. A client behind a slow tunnel raises it."""
        self.required = ANY_LEVEL
        """The session treats nodes below this protocol level as unreachable."""
        self.trust = Trust()
        self._hello = wire.own_hello("client", name=name, token=token, software=software)
        self._known: wire.Hello | None = None
        """The latest hello message from this session's cluster. The cluster UUID changes after a disaster recovery."""
        self._era_changed: Instant | None = None
        self._campaigns: dict[str, Campaign] = {}
        self._held: dict[str, Campaign] = {}
        """The currently held leases by nonce, excluding permanent locks."""
        self._paces = Paces()
        self._confirmations = Confirmations()
        self._cancelled: dict[str, None] = {}
        self._leftovers = Leftovers()
        self._connection = ConnectionState()

    # --- the connection --------------------------------------------------------------------------------------

    def use_token(self, token: str) -> None:
        """Set the bearer token to send on new connections."""
        self._hello = msgspec.structs.replace(self._hello, token=token)

    def own_hello(self, *, sends_token: bool) -> wire.Hello:
        """Return the hello message that the client sends at the start of a connection."""
        return self._hello if sends_token else msgspec.structs.replace(self._hello, token="")

    def why_unusable(self, hello: wire.Hello) -> str:
        """Return why the node that sent ``hello`` is unusable, or an empty string if it is usable."""
        return why_unusable(hello, self._known, self.required)

    def open(self, now: Instant, *, sends_token: bool = True) -> None:
        """Start using a new connection, and queue the client's hello message.

        Pending release requests are sent without waiting for the node's hello, so that a slow node can still read them
        after this process has exited.
        """
        self._begin(Resumes(), now)
        self.outgoing.append(self.own_hello(sends_token=sends_token))
        for request in self._releases.values():
            self._send(request, now)

    def adopt(self, hello: wire.Hello, resumes: Resumes, now: Instant) -> None:
        """Switch to a connection that has completed its handshake and may already have been used to renew leases."""
        self._begin(resumes, now)
        if resumes.renewed:
            self.trust.confirmed()
        self._on_hello(hello, now)

    def _begin(self, resumes: Resumes, now: Instant) -> None:
        self.is_open = True
        self.is_ready = False
        self.is_greeted = False
        self._connection = ConnectionState(opened=now, resumes=resumes)
        self._keepalives.reset()
        self.trust.begin()
        self.outgoing = []

    def _on_hello(self, hello: wire.Hello, now: Instant) -> None:
        if self.is_ready:
            return
        if text := self.why_unusable(hello):
            self.close(text, now)
            return
        if self._known is not None and hello.era > self._known.era:
            self._era_changed = now
        self._known = remembered(hello, self._known)
        self.hello = hello
        self.is_ready = self.is_greeted = True
        # An older node cannot say whether it reaches a majority.
        self.calls.may_move = not self.is_pinned and hello.level >= wire.RESUME_LEVEL
        self.events.append(Ready(hello))
        can_wait = self._held if hello.level >= wire.RESUME_LEVEL else {}
        if can_wait and (not self._connection.resumes.is_repeating or self._connection.resumes.renewed == 0):
            self._resume(now)
        self._connection.to_move.extend(can_wait.values())
        self._move_more(now)
        for phase in (Phase.HELD, Phase.WANTED):
            for nonce, campaign in self._campaigns.items():
                if campaign.phase is phase and nonce not in can_wait:
                    self._send_acquire(campaign, now)
        for request in list(self._requests.values()):
            self._send(request, now)
        for watch in self._watches.values():
            self._start_watch(watch, now)
            watch.is_resumed = True
        self._keep_alive(now)

    def close(self, reason: str, now: Instant) -> None:
        """Handle a lost connection. In-flight requests that are unsafe to retry fail with ``OutcomeUnknown``."""
        if not self.is_open:
            return
        self.is_open = self.is_ready = False
        self.reason = reason
        self.outgoing.clear()
        closed = self._connection
        # Like keepalives, unanswered resume requests count in ``patience_ms`` until the next connection.
        self._connection = ConnectionState(resumes=closed.resumes)
        for campaign in self._campaigns.values():
            campaign.disconnected()
        for _, name, nonce in closed.cancels:
            self._release_at_node(name, nonce, now)
        for nonce, release in self._releases.items():
            if release.is_sent and release.is_for_unseen_nonce:
                self._leftovers.add(release.message.name, nonce, now)
        self.calls.disconnected()
        self._interrupt_requests()

    def receive(self, message: Any, now: Instant) -> None:
        """Handle one message from the node."""
        if not self.is_open:
            return
        match message:
            case wire.Hello():
                self._on_hello(message, now)
            case wire.Refused():
                self._refuse_requests(message, now)
                self.close(f"{REFUSES}: {message.text}", now)
            case _ if not self.is_ready:
                self.close(NO_HELLO, now)
            case wire.KeptAlive():
                self._on_kept_alive(message, now)
            case wire.Granted():
                self._on_granted(message, now)
            case wire.Lost():
                self._connection.tenures.lost(message.nonce, message.ordinal)
                if (campaign := self._campaigns.get(message.nonce)) is not None:
                    self._carry_out(campaign, campaign.taken(message.reason), now)
            case wire.Done():
                self._replied(message, now)
            case wire.Resumed():
                self._on_resumed(message, now)
            case wire.Failed() if message.request in self._connection.resumes:
                self._on_resumed(self._connection.resumes.refusal(message.request), now)
            case wire.LeaseConfirmed():
                self._on_kept(message, now)
            case wire.Denied() | wire.Failed() if message.request in self._connection.asks:
                self._on_refused(message, now)
            case wire.Waits():
                if (campaign := self._connection.asks.get(message.request)) is not None:
                    self._block(campaign, message.text)
            case wire.StepDownRequested():
                self._on_step_down(message, now)
            case wire.Transition() | wire.WatchPaused():
                self._observed(message)
            case Endpoints():
                self.receive_endpoints(message)
            case wire.GoAway():
                self._leave_node(OBSTACLES.get(obstacle_in(message), message.reason), now)
            case _:
                self._replied(message, now)
        if self._connection.to_move:
            self._move_more(now)
        if self._to_send:
            self._send_waiting(now)

    def receive_endpoints(self, message: Endpoints) -> None:
        """Pass the quorum members' client addresses to the I/O layer as an ``Announced`` event."""
        self.events.append(Announced(message))

    def tick(self, now: Instant) -> None:
        """Process expired timers, which send renewals, retry requests and give up leases that are about to expire.

        If the session holds no lease, this method also closes the connection when the node is unresponsive or has asked
        the client to disconnect.
        """
        for who in self._alarms.take(now):
            if isinstance(who, Request):
                self._send(who, now)
            else:
                self._carry_out(who, who.woken(now), now)
        for name, nonce in self._leftovers.take(now):
            self._release_at_node(name, nonce, now, is_leftover=True)
        for call in [call for call in self.calls.held if self.calls.hold_ms(call, now) <= 0]:
            self.stop_holding(call, now)
        if not self.is_open:
            return
        if not self.is_ready:
            if (opened := self._connection.opened) is not None and elapsed_ms(opened, now) >= self.hello_timeout_ms:
                self.close(f"no hello within {self.hello_timeout_ms} ms", now)
            return
        if not self.is_holder and (text := self.reason_to_leave(now)):
            self.close(text, now)
            return
        pace = self.pace
        if self._connection.resumes.due_ms(pace.period_ms, now) <= 0:
            self._resume(now)
        if self._keepalives.due_ms(pace, now) <= 0:
            spare_ms = 0 if self._confirmations.waiting else self._keepalives.spare_ms(pace, now)
            self._keep_alive(now, spare_ms=spare_ms)
        elif self.calls.check_ms(now) <= 0:
            self._keep_alive(now)
        if self._confirmations.waiting:
            self._hurry(now)

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``tick`` must be called, or infinity if nothing is scheduled."""
        due = min(self._alarms.due_ms(now), self.calls.due_ms(now), self._leftovers.due_ms(now))
        if self.is_ready:
            pace = self.pace
            due = min(due, self._keepalives.due_ms(pace, now), self._connection.resumes.due_ms(pace.period_ms, now))
            if self._confirmations.waiting:
                due = min(due, self._keepalives.retry_ms(HURRY_MS, now), self._hurried_resume_ms(now))
            if not self.is_holder and self.trust.sent_away:
                return 0.0
            if not self.is_holder and (waited_ms := self._waited_ms(now)) is not None:
                due = min(due, self._leaving_pace.answer_ms - waited_ms)
        elif self.is_open and self._connection.opened is not None:
            due = min(due, self.hello_timeout_ms - elapsed_ms(self._connection.opened, now))
        return max(0.0, due)

    @property
    def pace(self) -> Pace:
        """The shortest keepalive interval and timeout required by any of the session's leases."""
        return self._paces.quickest

    # --- moving to another node ------------------------------------------------------------------------------

    @property
    def is_holder(self) -> bool:
        """Whether the session holds a lease that expires unless it is renewed."""
        return bool(self._held)

    @property
    def hello_timeout_ms(self) -> int:
        """How long to wait for a node's hello message, in milliseconds."""
        return HOLDER_HELLO_TIMEOUT_MS if self.is_holder or self.is_ready else self.idle_hello_timeout_ms

    def doubt_ms(self, now: Instant) -> float:
        """Return the milliseconds until the client should ask other nodes as well."""
        if not self.is_ready:
            return 0.0
        doubt_ms = self.calls_doubt_ms(now)
        if not self.is_holder:
            return doubt_ms
        if self.has_gaps:
            return 0.0
        waited_ms = self._waited_ms(now)
        if self._confirmations.waiting and waited_ms is not None:
            doubt_ms = min(doubt_ms, max(0.0, HURRY_MS - waited_ms))
        return min(doubt_ms, self.trust.doubt_ms(waited_ms, self.pace, now))

    def calls_doubt_ms(self, now: Instant) -> float:
        """Return the milliseconds until the calls should move to any node that has a majority and a working disk."""
        return self.calls.doubt_ms(now, timeout_ms=self.pace.answer_ms, is_holder=self.is_holder)

    def obstacle(self, now: Instant) -> str:
        """Return why the connected node does not serve the session now, or an empty string."""
        if text := self.calls.obstacle or self.trust.sent_away:
            return text
        return SILENT if self.is_ready and self.calls_doubt_ms(now) <= 0 else ""

    def stop_holding(self, call: Request | Campaign, now: Instant) -> None:
        """Give a call the answer that was held back for it, if there is one, because no better one will come."""
        answer = self.calls.held.pop(call, None)
        if answer is None:
            return
        if isinstance(call, Request):
            self._take_answer(call, answer, now)
        else:
            self._take_refusal(call, answer, now)
        self._send_waiting(now)

    @property
    def has_gaps(self) -> bool:
        """Whether the connected node failed to renew some leases. Another node may still be able to renew them."""
        return self.trust.has_gaps or self._connection.resumes.failed > 0

    def is_late(self, now: Instant) -> bool:
        """Return whether the connected node's response to a keepalive is overdue."""
        since = self._keepalives.waiting_since
        return since is not None and self.trust.late_ms(elapsed_ms(since, now), self.pace, now) <= 0

    def patience_ms(self, now: Instant) -> Iterator[float]:
        """Yield the milliseconds left until each deadline for a pending lease renewal.

        At the first deadline, the node's response is considered late. At the second, the request times out.
        """
        yield self.calls_doubt_ms(now)
        if (since := self._keepalives.waiting_since) is not None:
            yield self.trust.late_ms(elapsed_ms(since, now), self.pace, now)
        if (waited_ms := self._waited_ms(now)) is not None:
            yield self.pace.answer_ms - waited_ms

    def reason_to_leave(self, now: Instant) -> str:
        """Return why the client should switch to another node, or an empty string if it should stay."""
        return self.trust.reason_to_leave(self._waited_ms(now), self._leaving_pace) if self.is_ready else ""

    @property
    def _leaving_pace(self) -> Pace:
        # Calls move when they find a better node. Until then, a new connection would only lose their place in a queue.
        return IDLE if self.calls.may_move and not self.is_holder else self.pace

    def spare_ms(self, now: Instant) -> float:
        """Estimate how many milliseconds the session can go without a renewal before it loses its shortest lease."""
        return self.trust.spare_ms(self.pace, now)

    def search_ms(self, now: Instant) -> float:
        """Return the milliseconds within which a holder that doubts its node should have tried every other node."""
        return min(self.spare_ms(now), SEARCH_MS) if self._confirmations.waiting else self.spare_ms(now)

    def resume_due_ms(self, resumes: Resumes, now: Instant) -> float:
        """Return the milliseconds until another node must be asked again."""
        due_ms = resumes.due_ms(min(self.pace.period_ms, CHECK_PERIOD_MS if self.calls.waiting else math.inf), now)
        if self._confirmations.waiting:
            return min(due_ms, resumes.hurried_ms(self._confirmations.newest, HURRY_MS, now))
        return due_ms

    def resume_all(self, resumes: Resumes, now: Instant) -> list[wire.ResumeRequest]:
        """Return the requests that renew all held leases through another connection, or only ask for a majority."""
        return resumes.requests(list(self._held.values()), self._keepalives.number(now), now, self._next_request)

    def count(self, resumes: Resumes, message: wire.Resumed, now: Instant) -> list[Campaign]:
        """Extend the leases that a ``Resumed`` response confirms, and return the leases that were not renewed.

        The response may come from any of the session's connections.
        """
        asked, failed = resumes.answered(message)
        for campaign in asked.campaigns:
            self._extend(campaign, asked.seq, asked.basis, now)
        if resumes.has_renewed_all:
            self.trust.renewed(asked.basis)
        return failed

    def _leave_node(self, reason: str, now: Instant) -> None:
        """Handle a node's request to disconnect. A lease holder stays connected until it has found another node.

        So do calls, if the next node may have the same obstacle.
        """
        if reason in (NO_MAJORITY, DISK_STALLED) and self.calls.may_move and not self.is_holder:
            self.calls.obstacle = reason
            return
        self.trust.sent_away = reason or "it gave no reason"
        if not self.is_holder:
            self.close(self.reason_to_leave(now), now)

    def _waited_ms(self, now: Instant) -> float | None:
        resumed = self._connection.resumes.waiting_since if self.is_holder else None
        since = min(filter(None, (self._keepalives.waiting_since, resumed)), default=None)
        return None if since is None else elapsed_ms(since, now)

    def _resume(self, now: Instant) -> None:
        """Renew the held leases that this connection's keepalives do not cover."""
        connection = self._connection
        others = [campaign for nonce, campaign in self._held.items() if nonce not in connection.tenures]
        if others:
            self.outgoing += connection.resumes.requests(others, self._keepalives.number(now), now, self._next_request)
        else:
            connection.resumes.stop()

    def _keep_alive(self, now: Instant, *, wants_list: bool = False, spare_ms: int = 0) -> None:
        calls = self.calls
        is_check = calls.may_move and bool(calls.waiting or calls.obstacle)
        self.outgoing.append(
            self._keepalives.message(now, wants_list=wants_list, wants_majority=is_check, spare_ms=spare_ms)
        )

    def _send_waiting(self, now: Instant) -> None:
        calls, self._to_send = self._to_send, []
        for call in calls:
            if isinstance(call, Request):
                self._send(call, now)
            elif call.phase is Phase.WANTED and not call.request:
                self._send_acquire(call, now)

    def _hurry(self, now: Instant) -> None:
        """Send the renewals that are due because a call waits for one (see ``confirmations``)."""
        if self._keepalives.retry_ms(HURRY_MS, now) <= 0:
            self._keep_alive(now)
        if self._hurried_resume_ms(now) <= 0:
            self._resume(now)

    def _hurried_resume_ms(self, now: Instant) -> float:
        """Return the milliseconds until a waiting call needs a resume request, because its lease is still moving."""
        tenures = self._connection.tenures
        is_moving = any(campaign.holder.nonce not in tenures for campaign in self._confirmations.waiting)
        if not is_moving or self.hello is None or self.hello.level < wire.RESUME_LEVEL:
            return math.inf
        return self._connection.resumes.hurried_ms(self._confirmations.newest, HURRY_MS, now)

    def _on_resumed(self, message: wire.Resumed, now: Instant) -> None:
        resumes = self._connection.resumes
        if message.request not in resumes:
            return
        failed = self.count(resumes, message, now)
        if not message.has_majority:
            self.trust.sent_away = self.trust.sent_away or NO_MAJORITY
            return
        if resumes.renewed:
            self.trust.confirmed()
        for campaign in failed:
            # This lease needs a new ballot, so request it now, ahead of the other leases to move.
            if self._connection.is_unasked(campaign):
                self._send_acquire(campaign, now)

    def _move_more(self, now: Instant) -> None:
        """Register the next batch of held leases with a newly connected node.

        Keepalives renew a lease only after it has been registered.
        """
        connection = self._connection
        while connection.to_move and len(connection.moving) < MOVING_MAX:
            if connection.is_unasked(campaign := connection.to_move.popleft()):
                self._send_acquire(campaign, now)
                connection.moving.add(campaign.request)

    # --- leases: calls from the application ------------------------------------------------------------------

    def campaign(
        self,
        name: str,
        holder: Holder,
        duration_ms: int | None,
        is_waiting: bool,
        now: Instant,
        *,
        is_ready: bool = True,
    ) -> Campaign:
        """Start acquiring a lease. The request is sent as soon as a connection is available.

        Raises:
            ConfigError: The nonce is already in use or was cancelled, or the session already has ``LEASES_MAX`` leases.
        """
        nonce = holder.nonce
        if (release := self._releases.get(nonce)) is not None and release.is_answered:
            # A repeat of it could end the new term.
            self._forget(release)
        if nonce in self._cancelled:
            raise ConfigError(f"nonce {nonce!r} was cancelled and cannot be reused; use a new nonce")
        if nonce in self._campaigns or nonce in self._releases:
            raise ConfigError(f"nonce {nonce!r} is already in use in this session; use a new nonce for each campaign")
        if len(self._campaigns) >= LEASES_MAX:
            raise ConfigError(
                f"a client can have at most {LEASES_MAX} leases in total, held or requested; use another client"
            )
        self._leftovers.discard(nonce, now)
        campaign = Campaign(name, holder, duration_ms, is_waiting, self.rho_ppm)
        campaign.is_unready = not is_ready
        self._campaigns[nonce] = campaign
        self._carry_out(campaign, (Do.ASK,), now)
        return campaign

    def abandon(self, campaign: Campaign, now: Instant) -> None:
        """Stop trying to acquire a lease.

        If the lease is granted anyway, it is released immediately, unless it was inherited from another process.
        """
        if steps := campaign.cancelled():
            self._cancelled[campaign.holder.nonce] = None
            if len(self._cancelled) > CANCELLED_MAX:
                del self._cancelled[next(iter(self._cancelled))]
            self._carry_out(campaign, steps, now)

    def release(self, campaign: Campaign, successor: str, now: Instant) -> Request | None:
        """Mark the lease invalid locally, then send a release request that is retried across reconnects.

        The application must already have stopped all work protected by the lease (H23).

        Returns: The release request, which completes with ``Done`` or an error, or None if there was nothing to
        release.

        Raises:
            ConnectionFailed: ``REQUESTS_MAX`` requests are already pending.
        """
        steps = campaign.released()
        self._carry_out(campaign, [do for do in steps if do is not Do.RELEASE], now)
        if Do.RELEASE not in steps:
            return None
        message = wire.ReleaseRequest(request=0, name=campaign.name, nonce=campaign.holder.nonce, successor=successor)
        return self.ask(message, now)

    def listen(self, campaign: Campaign) -> None:
        """Check the node as for a call while a lease is held, so that news for the holder arrives soon (S17)."""
        if campaign.phase is Phase.HELD:
            campaign.is_listening = True
            self.calls.keep(campaign)

    def confirm(self, campaign: Campaign) -> Confirmation:
        """Make a renewal due at once. ``Decided`` later reports whether a message from now on confirmed the lease.

        Not applicable to permanent locks, which most keepalives skip.
        """
        invariant(campaign.duration_ms is not None, "a keepalive does not confirm a permanent lock")
        confirmation = self._confirmations.add(campaign, self._keepalives.last)
        self._keepalives.hurry()
        self._decide(campaign)
        return confirmation

    def stop_waiting(self, confirmation: Confirmation) -> None:
        """Stop hurrying for a call to ``confirm``. Do nothing if it was already answered."""
        self._confirmations.remove(confirmation)

    def _decide(self, campaign: Campaign) -> None:
        self.events += [Decided(*decided) for decided in self._confirmations.take_decided(campaign)]

    def let_expire(self, campaign: Campaign, now: Instant) -> None:
        """Stop renewing a lease and let it expire instead of releasing it. Not applicable to permanent locks."""
        is_at_node = campaign.request != 0 or campaign.holder.nonce in self._connection.tenures
        self._carry_out(campaign, campaign.give_up("its holder lets it expire"), now)
        if is_at_node and not self._connection.is_vouching:
            # An older node renews the lease until it is released, or until the connection ends.
            self.close("a new connection ends the renewals of a lease that is left to expire", now)

    def owns_nonce(self, nonce: str, now: Instant) -> bool:
        """Return whether ``nonce`` identifies a lease that this session holds, or a lost lease that has not expired."""
        campaign = self._campaigns.get(nonce)
        if campaign is None or campaign.phase is Phase.WANTED:
            return False
        return campaign.phase is Phase.HELD or campaign.due_ms(now) > 0

    def give_up(self, reason: str, now: Instant) -> None:
        """Cancel all candidates, and mark all held leases as lost. Permanent locks remain held."""
        for campaign in list(self._campaigns.values()):
            if campaign.phase is Phase.WANTED:
                self.abandon(campaign, now)
            self._carry_out(campaign, campaign.give_up(reason), now)

    # --- leases: messages from the node ----------------------------------------------------------------------

    def _on_granted(self, message: wire.Granted, now: Instant) -> None:
        connection = self._connection
        connection.asks.pop(message.request, None)
        connection.moving.discard(message.request)
        self.trust.confirmed()
        connection.tenures.granted(message.nonce, message.ordinal)
        self._on_majority(message.seq)
        campaign = self._campaigns.get(message.nonce)
        if campaign is not None:
            campaign.request = 0
            self._carry_out(campaign, campaign.granted(message, self._keepalives.basis(message.seq), now), now)
            if message.nonce in self._held and campaign.belief is not None:
                # Keepalives that the node read during the ballot have not renewed this lease (S14).
                self._keepalives.renew_from(campaign.belief.basis)
        elif connection.is_vouching and message.nonce not in self._cancelled and message.duration_ms is not None:
            # The client gave up this lease before the grant arrived.
            self._keepalives.drop(message.nonce)
        else:
            self._release_once(message.name, message.nonce)

    def _on_refused(self, answer: wire.Denied | wire.Failed, now: Instant) -> None:
        campaign = self._connection.asks.pop(answer.request)
        self._connection.moving.discard(answer.request)
        campaign.request = 0
        if lacks_majority(answer) and campaign.phase is Phase.WANTED:
            self.calls.lacks_majority()
            campaign.is_astray = True
            campaign.left_undecided()
            if not campaign.is_waiting and self.calls.hold(campaign, answer, now):
                return
        self._take_refusal(campaign, answer, now)

    def _take_refusal(self, campaign: Campaign, answer: wire.Denied | wire.Failed, now: Instant) -> None:
        denied, error = (
            (answer, None) if isinstance(answer, wire.Denied) else (None, self._error_of(answer, campaign.name))
        )
        is_ended = denied is not None and denied.holder is None and campaign.phase is Phase.HELD
        denial = "its term has ended" if is_ended else "another candidate holds it"
        reason, code = (denial, "") if error is None else (str(error), error.code)
        is_undeclared = isinstance(error, LeaseRefused) and error.cause == CauseCode.NOT_DECLARED
        if is_undeclared and campaign.is_waiting and campaign.phase is Phase.WANTED and self._is_era_new(now):
            code = "quorum"  # try again, as without a majority
            self._block(campaign, f"waiting for a declaration that the recovery has lost: {reason}")
        steps = campaign.refused(reason, code, now)
        self._carry_out(campaign, steps, now)
        if campaign.phase is Phase.ENDED and Do.LAPSED not in steps:
            self.events.append(Rejected(campaign, denied, error))

    def _on_step_down(self, message: wire.StepDownRequested, now: Instant) -> None:
        campaign = self._campaigns.get(message.nonce)
        if campaign is not None:
            self._carry_out(campaign, campaign.asked_to_step_down(message.successor), now)

    def _is_era_new(self, now: Instant) -> bool:
        return self._era_changed is not None and elapsed_ms(self._era_changed, now) < REDECLARE_WAIT_MS

    def _block(self, campaign: Campaign, obstacle: str) -> None:
        """Record why a lease request needs an administrator's action, and emit ``Blocked`` if the reason is new.

        An empty ``obstacle`` means that the request is no longer blocked.
        """
        if campaign.obstacle != obstacle:
            campaign.obstacle = obstacle
            if obstacle:
                self.events.append(Blocked(campaign, obstacle))

    def _on_kept_alive(self, message: wire.KeptAlive, now: Instant) -> None:
        if message.asks:
            self._keep_alive(now)
        self._keepalives.answered(message.seq)
        while self._connection.cancels and self._connection.cancels[0][0] < message.seq:
            self._connection.cancels.popleft()
        basis = self._keepalives.basis(message.seq)
        if basis is None:
            return
        self._keepalives.gather_ms = message.gather_ms
        self.calls.obstacle = OBSTACLES.get(obstacle_in(message), message.obstacle)
        if self.calls.obstacle != NO_MAJORITY:
            self.calls.measure(elapsed_ms(basis, now))
            self._on_majority(message.seq)
        failed = frozenset(message.failed)
        is_renewed = False
        for nonce in self._confirmed_nonces(message, now):
            campaign = self._campaigns.get(nonce)
            if campaign is None:
                if not self._connection.is_vouching:
                    self._connection.tenures.forget(nonce)
            elif campaign.name not in failed:
                is_renewed = is_renewed or nonce in self._held
                self._extend(campaign, message.seq, basis, now)
        self.trust.has_gaps = bool(failed)
        if is_renewed:
            if not self.has_gaps:
                self.trust.renewed(basis)
            self.trust.confirmed()
        elif failed or (message.mark and not message.ordinal):
            # A checksum without an ordinal means that more leases failed than a response can list.
            self.trust.is_confirmed = False

    def _confirmed_nonces(self, message: wire.KeptAlive, now: Instant) -> list[str]:
        """Return the nonces of the leases that a keepalive response confirms as renewed."""
        connection = self._connection
        tenures = connection.tenures
        if message.mark is None:
            tenures.forget_changes()
            return tenures.up_to(message.ordinal)
        connection.is_vouching = True
        if message.seq < connection.counted_seq or not message.ordinal:
            return []
        connection.counted_seq = message.seq
        is_equal = tenures.agrees(message.ordinal, message.mark)
        if message.listed is not None:
            missing = tenures.correct(message.ordinal, message.listed)
            if missing is None:
                self.close("the node renewed a lease that this client does not hold", now)
                return []
            for nonce in missing:
                campaign = self._campaigns.get(nonce)
                if campaign is not None and campaign.phase is Phase.HELD and not campaign.request:
                    self._send_acquire(campaign, now)
        elif not is_equal:
            if message.seq >= connection.listing_seq:
                self._keep_alive(now, wants_list=True)
                connection.listing_seq = self._keepalives.last
            return []
        return tenures.up_to(message.ordinal)

    def _on_kept(self, message: wire.LeaseConfirmed, now: Instant) -> None:
        campaign = self._campaigns.get(message.nonce)
        basis = self._keepalives.basis(message.seq)
        if campaign is not None and message.nonce in self._connection.tenures and basis is not None:
            self.trust.confirmed()
            self._extend(campaign, message.seq, basis, now)

    def _extend(self, campaign: Campaign, seq: int, basis: Instant, now: Instant) -> None:
        if steps := campaign.renewed(seq, basis, now):
            self._carry_out(campaign, steps, now)
        elif self._confirmations.waiting:
            self._decide(campaign)

    # --- leases: actions -------------------------------------------------------------------------------------

    def _carry_out(self, campaign: Campaign, steps: "tuple[Do, ...] | list[Do]", now: Instant) -> None:
        name = campaign.name
        nonce = campaign.holder.nonce
        for do in steps:
            match do:
                case Do.ASK if self.is_ready:
                    self._send_acquire(campaign, now)
                case Do.CANCEL if campaign.request:
                    self._connection.cancels.append((self._keepalives.last, name, nonce))
                    self._leave(campaign, is_final=True)
                case Do.RELEASE:
                    self._release_given_up(campaign, now)
                case Do.DROP if campaign.request or nonce in self._connection.tenures:
                    self._leave(campaign, is_final=False)
                    self._keepalives.drop(nonce)
                case Do.OVER if not self._connection.is_vouching and nonce in self._connection.tenures:
                    self._release_once(name, nonce)
                case Do.WON:
                    self._record_grant(campaign)
                    self.events.append(Won(campaign))
                case Do.LAPSED:
                    self.events.append(Lapsed(campaign, campaign.reason))
                case Do.STEP_DOWN:
                    self.events.append(StepDown(campaign, campaign.successor))
        if not (campaign.phase is Phase.WANTED or (campaign.phase is Phase.HELD and campaign.is_listening)):
            self.calls.end(campaign)
        if campaign.phase is not Phase.HELD:
            self._held.pop(nonce, None)
        if campaign.phase is Phase.ENDED:
            self._campaigns.pop(nonce, None)
        self._paces.set(campaign, campaign.pace if campaign.phase in (Phase.WANTED, Phase.HELD) else None)
        self._alarms.set(campaign, now, campaign.due_ms(now))
        if self._confirmations.waiting:
            self._decide(campaign)

    def _release_given_up(self, campaign: Campaign, now: Instant) -> None:
        nonce = campaign.holder.nonce
        self._release_at_node(campaign.name, nonce, now)
        if campaign.term or campaign.is_supplied:
            return
        if (release := self._releases.get(nonce)) is not None:
            release.is_for_unseen_nonce = True
        if campaign.is_astray:
            self._leftovers.add(campaign.name, nonce, now)

    def _record_grant(self, campaign: Campaign) -> None:
        if campaign.duration_ms is None:
            # Without a deadline, only a node can tell the holder that its lock has been revoked.
            self.listen(campaign)
        elif campaign.belief is not None:
            self.trust.won(campaign.belief.basis, is_first=not self._held)
            self._held[campaign.holder.nonce] = campaign

    def _send_acquire(self, campaign: Campaign, now: Instant) -> None:
        is_call = campaign.phase is Phase.WANTED
        if is_call and self._waits_for_release(campaign, campaign.name):
            return
        campaign.request = self._next_request()
        self._connection.asks[campaign.request] = campaign
        self.outgoing.append(campaign.message(self._keepalives.number(now), self._priority, self._since_ms))
        if is_call:
            self.calls.wait(campaign, now)

    def _leave(self, campaign: Campaign, is_final: bool) -> None:
        if campaign.request:
            self._connection.asks.pop(campaign.request, None)
            self._connection.moving.discard(campaign.request)
            self.outgoing.append(wire.CancelRequest(campaign.request, is_final))
            campaign.request = 0
