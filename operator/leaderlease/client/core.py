"""One client session without I/O: messages and clock readings in, messages and events out (protocol, section 5).

Rule 1: validity counts from before this client sent the message that an answer names (R6, H16, H17).
Rule 2: a lease that was given up stays given up; what arrives later for its nonce is dropped (H18).
Rule 3: a new connection requests each nonce again, with ``is_waiting``. A different term means a loss (H18, H35).
Rule 4: a release first ends the validity, and is repeated until a majority has answered. A lost lease is never
        released: its nonce is named in the next keepalive, and its timers run out (H23).
Rule 5: a keepalive extends only the leases that its answer confirms (``tenures``). Nodes of earlier versions report
        only an ordinal, and keep renewing a lost lease until it is released.
Rule 6: a cancelled nonce is never used again. If a node may already have granted it, it is also released.

``campaign`` makes the decisions about each lease, and this module carries them out. The driver calls a method, then
takes ``outgoing`` and ``events``, and calls ``tick`` after ``due_ms``.
"""

from collections import deque
from typing import Any, Final

import msgspec

from leaderlease.client.alarms import Alarms
from leaderlease.client.campaign import Campaign, Do, Phase, pause_ms
from leaderlease.client.clock import Instant, elapsed_ms
from leaderlease.client.events import (
    Announced,
    Blocked,
    Ended,
    Event,
    Failure,
    Lapsed,
    Observed,
    Ready,
    Rejected,
    Replied,
    StepDown,
    Won,
)
from leaderlease.client.greeting import objection, remembered, unsendable
from leaderlease.client.keepalive import KeepAlives, Pace, Paces
from leaderlease.client.requests import Request, Watch, error_of
from leaderlease.client.tenures import Tenures
from leaderlease.errors import ConfigError, ConnectionFailed, LeaderLeaseError, LeaseRefused, OutcomeUnknown
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from leaderlease.wire.members import Endpoints
from leaderlease.wire.reasons import NOT_DECLARED

LEASES_MAX: Final = 65_536
"""Maximum number of campaigns in one session."""
REQUESTS_MAX: Final = 65_536
"""Maximum number of pending requests in one session."""
CANCELLED_MAX: Final = 4_096
"""Number of recently cancelled nonces that the session remembers."""
HELLO_TIMEOUT_MS: Final = 1_000
"""The client closes the connection if the node sends no hello within this time."""
RELEASE_PAUSE_MAX_MS: Final = 8_000
"""Longest pause before a release that no majority has answered is repeated."""
REDECLARE_WAIT_MS: Final = 900_000
"""For so long after the session has followed into a new era, candidates wait for declarations that were lost."""
PASSING: Final = frozenset({"quorum", "unknown"})
"""Codes of errors after which the same request may succeed."""


class SessionCore:
    """State of one session over all its connections, one at a time.

    Args:
        name: Shown in the node's log.
        token: Bearer token, or empty.
        rho_ppm: Bound on the rate error of the clock whose readings are passed in.
        software: Name and version of the client.
        priority: Shown with each campaign, for leases that prefer the highest.
        since_ms: Wall-clock start time of this candidate, for leases that prefer the newest; 0 if unknown.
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
    ) -> None:
        self.rho_ppm = rho_ppm
        self._priority, self._since_ms = priority, since_ms
        self.outgoing: list[Any] = []
        self.events: list[Event] = []
        self.is_open = False
        self.is_ready = False
        self.hello: wire.Hello | None = None
        """The hello of the connected node, with its level; valid while ``is_ready``."""
        self._hello = wire.own_hello("client", name=name, token=token, software=software)
        self._known: wire.Hello | None = None
        """The last hello from this session's cluster. A later era of the cluster has a different uuid."""
        self._opened: Instant | None = None
        self._era_changed: Instant | None = None
        self._request = 0
        self._keepalives = KeepAlives()
        self._campaigns: dict[str, Campaign] = {}
        self._asks: dict[int, Campaign] = {}
        self._requests: dict[int, Request] = {}
        self._releases: dict[str, Request] = {}
        """Releases that no majority has confirmed yet, by nonce."""
        self._watches: dict[int, Watch] = {}
        self._paces = Paces()
        self._alarms: Alarms[Campaign | Request] = Alarms()
        self._cancelled: dict[str, None] = {}
        # State of the current connection.
        self._tenures = Tenures()
        self._is_vouching = False
        """The node reports by a mark which leases it renews."""
        self._counted = self._listing = 0
        """The latest keepalive whose answer was counted, and the one that asked for the list."""
        self._cancels: deque[tuple[int, str, str]] = deque()
        """(last message before it, lease, nonce) of each cancel that the node may not have read yet."""

    # --- the connection --------------------------------------------------------------------------------------

    def use_token(self, token: str) -> None:
        """Send this bearer token on new connections."""
        self._hello = msgspec.structs.replace(self._hello, token=token)

    def open(self, now: Instant, *, sends_token: bool = True) -> None:
        """Record a new connection and say hello on it.

        Pending releases follow immediately, so that a slow node can still read them after this process has exited.
        """
        self.is_open, self.is_ready = True, False
        self._opened = now
        self._keepalives.reset()
        self._tenures, self._is_vouching = Tenures(), False
        self._counted = self._listing = 0
        self.outgoing = [self._hello if sends_token else msgspec.structs.replace(self._hello, token="")]
        for request in self._releases.values():
            self._send(request)

    def close(self, reason: str, now: Instant) -> None:
        """Record that the connection is lost; requests that must not be repeated fail with ``OutcomeUnknown``."""
        if not self.is_open:
            return
        self.is_open = self.is_ready = False
        self.outgoing.clear()
        self._asks.clear()
        self._tenures = Tenures()
        for campaign in self._campaigns.values():
            campaign.disconnected()
        for number, request in list(self._requests.items()):
            if request.is_sent and not request.is_repeatable:
                del self._requests[number]
                error = OutcomeUnknown(f"the connection was lost before the answer arrived ({reason})")
                self.events.append(Failure(request, error))
            request.is_sent = False
        for _, name, nonce in self._cancels:
            self._release_at_node(name, nonce)
        self._cancels.clear()
        self.events.append(Ended(reason))

    def receive(self, message: Any, now: Instant) -> None:
        """Handle one message of the node."""
        if not self.is_open:
            return
        match message:
            case wire.Hello():
                self._greeted(message, now)
            case wire.Refused():
                # One of the sent requests caused the refusal, and every other node would refuse it too.
                for number in [n for n, request in self._requests.items() if request.is_sent and not request.is_kept]:
                    self._replied(number, error_of(wire.Failed(number, message.code, message.text)), now)
                self.close(f"the node refuses this client: {message.text}", now)
            case _ if not self.is_ready:
                self.close("the node did not start with a hello message", now)
            case wire.KeptAlive():
                self._kept_alive(message, now)
            case wire.LeaseConfirmed():
                self._kept(message, now)
            case wire.Granted():
                self._granted(message, now)
            case wire.Denied() if message.request in self._asks:
                self._refused(message.request, message, None, now)
            case wire.Failed() if message.request in self._asks:
                self._refused(message.request, None, error_of(message), now)
            case wire.Waits():
                if (campaign := self._asks.get(message.request)) is not None:
                    self._block(campaign, message.text)
            case wire.Lost():
                self._tenures.lost(message.nonce, message.ordinal)
                if (campaign := self._campaigns.get(message.nonce)) is not None:
                    self._carry_out(campaign, campaign.taken(message.reason), now)
            case wire.StepDownRequested():
                campaign = self._campaigns.get(message.nonce)
                if campaign is not None and campaign.phase is Phase.HELD:
                    campaign.successor = message.successor
                    self.events.append(StepDown(campaign, message.successor))
            case wire.Transition():
                watch = self._watches.get(message.request)
                if watch is not None and watch.take(message):
                    self.events.append(Observed(watch))
            case Endpoints():
                self.events.append(Announced(message))
            case wire.GoAway():
                self.close(f"the node asked its clients to use another node: {message.reason}", now)
            case wire.Failed():
                self._replied(message.request, error_of(message), now)
            case _:
                self._replied(message.request, message, now)

    def tick(self, now: Instant) -> None:
        """Do the work that is due: give up leases, renew, retry requests, and disconnect from a silent node."""
        for who in self._alarms.take(now):
            if isinstance(who, Request):
                self._send(who)
            else:
                self._carry_out(who, who.woken(now), now)
        if not self.is_open:
            return
        if not self.is_ready:
            if self._opened is not None and elapsed_ms(self._opened, now) >= HELLO_TIMEOUT_MS:
                self.close(f"no hello within {HELLO_TIMEOUT_MS} ms", now)
            return
        pace = self.pace
        if self._keepalives.patience_ms(pace, now) <= 0:
            self.close(f"a keepalive was not answered within {pace.answer_ms:.0f} ms", now)
        elif self._keepalives.due_ms(pace, now) <= 0:
            self.outgoing.append(self._keepalives.message(now))

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``tick`` must be called, or infinity if nothing is scheduled."""
        due = self._alarms.due_ms(now)
        if self.is_ready:
            pace = self.pace
            due = min(due, self._keepalives.due_ms(pace, now), self._keepalives.patience_ms(pace, now))
        elif self.is_open and self._opened is not None:
            due = min(due, HELLO_TIMEOUT_MS - elapsed_ms(self._opened, now))
        return max(0.0, due)

    @property
    def pace(self) -> Pace:
        """The fastest keepalive pace that any lease of the session needs."""
        return self._paces.quickest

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
        """Ask for a lease, now or as soon as there is a connection.

        Raises:
            ConfigError: The nonce is in use already or was cancelled, or the session has ``LEASES_MAX`` leases.
        """
        nonce = holder.nonce
        if nonce in self._campaigns or nonce in self._releases:
            raise ConfigError(f"nonce {nonce!r} is already in use in this session: use a new nonce for each campaign")
        if nonce in self._cancelled:
            raise ConfigError(f"nonce {nonce!r} was cancelled and cannot be granted any more: use a new nonce")
        if len(self._campaigns) >= LEASES_MAX:
            raise ConfigError(
                f"a session can hold and wait for at most {LEASES_MAX} leases; use another client for more"
            )
        campaign = Campaign(name, holder, duration_ms, is_waiting, self.rho_ppm)
        campaign.is_unready = not is_ready
        self._campaigns[nonce] = campaign
        self._carry_out(campaign, (Do.ASK,), now)
        return campaign

    def abandon(self, campaign: Campaign, now: Instant) -> None:
        """Stop requesting a lease; if it is still granted, it is released at once, unless its nonce is inherited."""
        if steps := campaign.cancelled():
            self._cancelled[campaign.holder.nonce] = None
            if len(self._cancelled) > CANCELLED_MAX:
                del self._cancelled[next(iter(self._cancelled))]
            self._carry_out(campaign, steps, now)

    def release(self, campaign: Campaign, successor: str, now: Instant) -> Request | None:
        """End the validity, then release the lease, even across reconnects. The work must have ended (H23).

        Returns: The request, answered with ``Done`` or an error; None when there was nothing to release.

        Raises:
            ConnectionFailed: ``REQUESTS_MAX`` requests are already pending.
        """
        steps = campaign.released()
        self._carry_out(campaign, [do for do in steps if do is not Do.RELEASE], now)
        if Do.RELEASE not in steps:
            return None
        message = wire.ReleaseRequest(0, campaign.name, campaign.holder.nonce, successor)
        return self.ask(message, is_repeatable=True)

    def let_expire(self, campaign: Campaign, now: Instant) -> None:
        """Give up a lease with a duration, and never release it."""
        is_at_node = campaign.request != 0 or campaign.holder.nonce in self._tenures
        self._carry_out(campaign, campaign.give_up("its holder lets it expire"), now)
        if is_at_node and not self._is_vouching:
            # Rule 5: such a node renews the lease until it is released, or until the connection ends.
            self.close("a new connection ends the renewals of a lease that is left to expire", now)

    def speaks_for(self, nonce: str, now: Instant) -> bool:
        """Return whether this session holds a lease under ``nonce``, or lost it and its validity still runs."""
        campaign = self._campaigns.get(nonce)
        if campaign is None or campaign.phase is Phase.WANTED:
            return False
        return campaign.phase is Phase.HELD or campaign.due_ms(now) > 0

    def give_up(self, reason: str, now: Instant) -> None:
        """Give up every lease that has a duration, because renewals have stopped. Permanent locks stay held."""
        for campaign in list(self._campaigns.values()):
            self._carry_out(campaign, campaign.give_up(reason), now)

    # --- leases: messages from the node ----------------------------------------------------------------------

    def _granted(self, message: wire.Granted, now: Instant) -> None:
        self._asks.pop(message.request, None)
        self._tenures.granted(message.nonce, message.ordinal)
        campaign = self._campaigns.get(message.nonce)
        if campaign is not None:
            campaign.request = 0
            self._carry_out(campaign, campaign.granted(message, self._keepalives.basis(message.seq), now), now)
        elif self._is_vouching and message.nonce not in self._cancelled and message.duration_ms is not None:
            # The client gave up this lease before the grant arrived.
            self._keepalives.drop(message.nonce)
        else:
            self._release_once(message.name, message.nonce)

    def _refused(self, request: int, denied: wire.Denied | None, error: LeaderLeaseError | None, now: Instant) -> None:
        campaign = self._asks.pop(request)
        campaign.request = 0
        reason, code = ("another candidate holds it", "") if error is None else (str(error), error.code)
        if NOT_DECLARED in reason and campaign.is_waiting and campaign.phase is Phase.WANTED and self._is_era_new(now):
            code = "quorum"  # try again, as without a majority
            self._block(campaign, f"waiting for a declaration that the recovery has lost: {reason}")
        steps = campaign.refused(reason, code, now)
        self._carry_out(campaign, steps, now)
        if campaign.phase is Phase.ENDED and Do.LAPSED not in steps:
            self.events.append(Rejected(campaign, denied, error))

    def _is_era_new(self, now: Instant) -> bool:
        return self._era_changed is not None and elapsed_ms(self._era_changed, now) < REDECLARE_WAIT_MS

    def _block(self, campaign: Campaign, obstacle: str) -> None:
        """Report once that a campaign waits for an administrator; an empty text ends that."""
        if campaign.obstacle != obstacle:
            campaign.obstacle = obstacle
            if obstacle:
                self.events.append(Blocked(campaign, obstacle))

    def _kept_alive(self, message: wire.KeptAlive, now: Instant) -> None:
        if message.asks:
            self.outgoing.append(self._keepalives.message(now))
        self._keepalives.answered(message.seq)
        while self._cancels and self._cancels[0][0] < message.seq:
            self._cancels.popleft()
        basis = self._keepalives.basis(message.seq)
        if basis is None:
            return
        failed = frozenset(message.failed)
        for nonce in self._vouched_for(message, now):
            campaign = self._campaigns.get(nonce)
            if campaign is None:
                if not self._is_vouching:
                    self._tenures.forget(nonce)
            elif campaign.name not in failed:
                self._extend(campaign, message.seq, basis, now)

    def _vouched_for(self, message: wire.KeptAlive, now: Instant) -> list[str]:
        """Return the nonces that an answer confirms as renewed (rule 5)."""
        tenures = self._tenures
        if message.mark is None:
            tenures.forget_changes()
            return tenures.up_to(message.ordinal)
        self._is_vouching = True
        if message.seq < self._counted or not message.ordinal:
            return []
        self._counted = message.seq
        is_equal = tenures.agrees(message.ordinal, message.mark)
        if message.listed is not None:
            missing = tenures.correct(message.ordinal, message.listed)
            if missing is None:
                self.close("the node renewed a lease that this client does not hold", now)
                return []
            for nonce in missing:
                campaign = self._campaigns.get(nonce)
                if campaign is not None and campaign.phase is Phase.HELD and not campaign.request:
                    self._ask(campaign, now)
        elif not is_equal:
            if message.seq >= self._listing:
                self.outgoing.append(self._keepalives.message(now, wants_list=True))
                self._listing = self._keepalives.last
            return []
        return tenures.up_to(message.ordinal)

    def _kept(self, message: wire.LeaseConfirmed, now: Instant) -> None:
        campaign = self._campaigns.get(message.nonce)
        basis = self._keepalives.basis(message.seq)
        if campaign is not None and message.nonce in self._tenures and basis is not None:
            self._extend(campaign, message.seq, basis, now)

    def _extend(self, campaign: Campaign, seq: int, basis: Instant, now: Instant) -> None:
        if steps := campaign.renewed(seq, basis, now):
            self._carry_out(campaign, steps, now)

    # --- leases: actions -------------------------------------------------------------------------------------

    def _carry_out(self, campaign: Campaign, steps: "tuple[Do, ...] | list[Do]", now: Instant) -> None:
        name, nonce = campaign.name, campaign.holder.nonce
        for do in steps:
            match do:
                case Do.ASK if self.is_ready:
                    self._ask(campaign, now)
                case Do.CANCEL if campaign.request:
                    self._cancels.append((self._keepalives.last, name, nonce))
                    self._leave(campaign, is_final=True)
                case Do.RELEASE:
                    self._release_at_node(name, nonce)
                case Do.DROP if campaign.request or nonce in self._tenures:
                    self._leave(campaign, is_final=False)
                    self._keepalives.drop(nonce)
                case Do.OVER if not self._is_vouching and nonce in self._tenures:
                    self._release_once(name, nonce)
                case Do.WON:
                    self.events.append(Won(campaign))
                case Do.LAPSED:
                    self.events.append(Lapsed(campaign, campaign.reason))
        if campaign.phase is Phase.ENDED:
            self._campaigns.pop(nonce, None)
        self._paces.set(campaign, campaign.pace if campaign.phase in (Phase.WANTED, Phase.HELD) else None)
        self._alarms.set(campaign, now, campaign.due_ms(now))

    def _ask(self, campaign: Campaign, now: Instant) -> None:
        campaign.request = self._next_request()
        self._asks[campaign.request] = campaign
        self.outgoing.append(campaign.message(self._keepalives.number(now), self._priority, self._since_ms))

    def _leave(self, campaign: Campaign, is_final: bool) -> None:
        if campaign.request:
            self._asks.pop(campaign.request, None)
            self.outgoing.append(wire.CancelRequest(campaign.request, is_final))
            campaign.request = 0

    def _release_at_node(self, name: str, nonce: str) -> None:
        """Release any lease granted to a nonce that is no longer in use. Retry until a majority has answered."""
        if nonce not in self._releases and len(self._requests) < REQUESTS_MAX:
            self.ask(wire.ReleaseRequest(0, name, nonce), is_repeatable=True).is_awaited = False

    def _release_once(self, name: str, nonce: str) -> None:
        if self.is_ready:
            self.outgoing.append(wire.ReleaseRequest(self._next_request(), name, nonce))

    # --- requests and watches --------------------------------------------------------------------------------

    def ask(self, message: Any, *, is_repeatable: bool) -> Request:
        """Send a request, now or as soon as there is a connection; ``message.request`` is filled in.

        A release by the holder is repeated until a majority has answered.

        Raises:
            ConnectionFailed: ``REQUESTS_MAX`` requests are already pending.
        """
        if len(self._requests) >= REQUESTS_MAX:
            raise ConnectionFailed(f"{REQUESTS_MAX} requests are already waiting for an answer; send fewer at a time")
        request = Request(msgspec.structs.replace(message, request=self._next_request()), is_repeatable)
        self._requests[request.id] = request
        if isinstance(message, wire.ReleaseRequest) and message.is_holder:
            if (earlier := self._releases.get(message.nonce)) is not None and not earlier.is_awaited:
                self._requests.pop(earlier.id, None)
            request.is_kept = True
            self._releases[message.nonce] = request
        self._send(request)
        return request

    def drop(self, request: Request) -> None:
        """Stop waiting for an answer; a release continues."""
        request.is_awaited = False
        if not request.is_kept:
            self._requests.pop(request.id, None)

    def watch(self, prefix: str, is_exact: bool, since: int) -> Watch:
        """Subscribe to transitions, over all connections of this session."""
        watch = Watch(self._next_request(), prefix, is_exact, since)
        self._watches[watch.id] = watch
        if self.is_ready:
            self.outgoing.append(watch.message())
        return watch

    def unwatch(self, watch: Watch) -> None:
        """End a subscription."""
        if self._watches.pop(watch.id, None) is not None and self.is_ready:
            self.outgoing.append(wire.UnwatchRequest(watch.id))

    def _send(self, request: Request) -> None:
        if self.is_ready and (text := unsendable(request.message, self.hello)):
            del self._requests[request.id]
            self.events.append(Failure(request, LeaseRefused(text)))
        elif (self.is_ready or (self.is_open and request.is_kept)) and not request.is_sent:
            request.is_sent = True
            self.outgoing.append(request.message)

    def _replied(self, number: int, answer: Any, now: Instant) -> None:
        request = self._requests.pop(number, None)
        if request is None:
            if number in self._watches and isinstance(answer, LeaderLeaseError):
                self.events.append(Observed(self._watches.pop(number), answer))
            return
        if request.has_next(answer):
            self._requests[number] = request
            self._send(request)
            return
        error = answer if isinstance(answer, LeaderLeaseError) else None
        if request.is_awaited:
            self.events.append(Replied(request, answer) if error is None else Failure(request, error))
        if not request.is_kept:
            return
        if error is not None and error.code in PASSING:
            request.is_awaited = request.is_sent = False
            request.failures += 1
            self._requests[number] = request
            self._alarms.set(request, now, pause_ms(request.failures, RELEASE_PAUSE_MAX_MS))
        else:
            self._releases.pop(request.message.nonce, None)

    # --- the rest --------------------------------------------------------------------------------------------

    def _greeted(self, hello: wire.Hello, now: Instant) -> None:
        if self.is_ready:
            return
        if text := objection(hello, self._known):
            self.close(text, now)
            return
        if self._known is not None and hello.era > self._known.era:
            self._era_changed = now
        self._known = remembered(hello, self._known)
        self.hello = hello
        self.is_ready = True
        self.events.append(Ready(hello))
        for phase in (Phase.HELD, Phase.WANTED):
            for campaign in self._campaigns.values():
                if campaign.phase is phase:
                    self._ask(campaign, now)
        for request in list(self._requests.values()):
            self._send(request)
        for watch in self._watches.values():
            self.outgoing.append(watch.message())
            watch.is_resumed = True
        self.outgoing.append(self._keepalives.message(now))

    def _next_request(self) -> int:
        self._request += 1
        return self._request
