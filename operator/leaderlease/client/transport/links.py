"""The connections of one session without I/O: which it opens, which one it uses, and when it moves (S11).

Rule 1: one connection is current. It carries the queues, requests and watches of the core.
Rule 2: while a holder has doubts about the current node (``trust``), it keeps listening there, and dials other nodes.
        Each of these spares is asked to renew all leases (``resumes``). Whichever answer comes first extends them.
Rule 3: a holder leaves the current node only for a spare that has reached a majority. Nodes below level 4 cannot say
        so; they get the holder when the current node has had a moment to answer, too.
Rule 4: a session without a lease to lose has one connection at a time, and uses the first node that says hello.
Rule 5: a holder with a ``Reserve`` keeps one idle spare at another member, and asks that one first.

The driver reports what happens to each ``Link``. After that, and after every call of the core, it calls ``settle``,
takes ``actions`` and ``writes``, and calls ``tick`` after ``due_ms``.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.greeting import NO_HELLO, REFUSES, SENT_AWAY
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.client.core.resumes import Resumes
from leaderlease.client.core.session import SessionCore
from leaderlease.client.transport.dialing import Dialing
from leaderlease.client.transport.reserve import Reserve
from leaderlease.client.transport.routes import Route, Routes
from leaderlease.wire import session as wire
from leaderlease.wire.reasons import NO_MAJORITY
from leaderlease.wire.session.members import Endpoints

CONNECT_TIMEOUT_MS: Final = 1_000
CONNECT_MIN_MS: Final = 100
"""Bounds of the connect timeout, which is a third of the session's shortest lease duration."""
STABLE_MS: Final = 2_000
"""A connection that lasts this long resets the failure count."""
SPARE_KEPT_MS: Final = 5_000
"""How long spares outlast the last doubt, so that a slow node does not cause new handshakes with every keepalive."""
GRACE_SHARE: Final = 8
"""After the hello of a spare below level 4, a silent current node gets this share of its timeout to answer."""


class Stage(IntEnum):
    """How far a connection has come."""

    DIALED = 0
    REACHED = 1
    """TCP is connected, and TLS is under way."""
    OPEN = 2
    GREETED = 3
    ENDED = 4


class Link:
    """One attempt, and then its connection.

    Attributes:
        since: When it entered its stage.
        is_probed: An idle spare was sent a message at ``since``, and has not answered yet.
        outgoing: What a spare has to send. The current connection sends the core's messages, too.
        owner: For data of the driver.
    """

    def __init__(self, route: Route, now: Instant) -> None:
        self.route = route
        self.stage = Stage.DIALED
        self.since = now
        self.hello: wire.Hello | None = None
        self.resumes = Resumes()
        self.is_probed = False
        self.outgoing: list[Any] = []
        self.owner: Any = None

    @property
    def can_resume(self) -> bool:
        """Whether its node has said hello, and knows ``ResumeRequest``."""
        return self.hello is not None and self.hello.level >= wire.RESUME_LEVEL


@dataclass(frozen=True, slots=True)
class Dial:
    """Connect. ``limit_ms`` is the timeout of TCP; later stages time out here."""

    link: Link
    limit_ms: float


@dataclass(frozen=True, slots=True)
class HangUp:
    """End an attempt or a connection, if it has not ended yet. ``reason`` is empty if it is merely not needed."""

    link: Link
    reason: str


@dataclass(frozen=True, slots=True)
class Unreachable:
    """Every route has failed once more."""


Action = Dial | HangUp | Unreachable


class Links:
    """Keeps one core connected.

    Args:
        first: The route that is dialed first.
        chance: Returns a random number in [0, 1).
        reserve: Plans the idle spare; None keeps none.
    """

    def __init__(
        self, core: SessionCore, routes: Routes, first: Route, chance: Callable[[], float], reserve: Reserve | None
    ) -> None:
        self._reserve = reserve
        self.core = core
        self.current: Link | None = None
        self.spares: list[Link] = []
        """All other connections and attempts."""
        self.actions: list[Action] = []
        self._dialing = Dialing(routes, first, chance, lambda: self.actions.append(Unreachable()))
        self._is_searching = False
        self._doubted: Instant | None = None

    # --- what the driver reports -----------------------------------------------------------------------------

    def reached(self, link: Link, now: Instant) -> None:
        """Record that TCP is connected."""
        if link.stage is Stage.DIALED:
            link.stage = Stage.REACHED
            link.since = now

    def opened(self, link: Link, now: Instant, *, sends_token: bool = True) -> None:
        """Say hello on a connection that can carry messages."""
        if link.stage >= Stage.OPEN:
            return
        link.stage = Stage.OPEN
        link.since = now
        if self.current is None:
            self._make_current(link)
            self.core.open(now, sends_token=sends_token)
        else:
            link.outgoing.append(self.core.own_hello(sends_token=sends_token))

    def receive(self, link: Link, message: Any, now: Instant) -> None:
        """Handle one message of a node."""
        if link is self.current:
            self.core.receive(message, now)
        elif link.stage is not Stage.ENDED and (reason := self._handle_spare_message(link, message, now)):
            self._hang_up(link, reason)

    def lost(self, link: Link, reason: str, now: Instant) -> None:
        """Record that an attempt has failed, or a connection has ended."""
        if link is self.current:
            self.core.close(reason, now)
        elif link.stage is not Stage.ENDED:
            self._hang_up(link, reason)

    def tick(self, now: Instant) -> None:
        """Do the work that is due in the core, and give up the spares that do not answer."""
        self.core.tick(now)
        for link in list(self.spares):
            if self._patience_ms(link, now) <= 0:
                self._hang_up(link, f"no {_AWAITED[link.stage]} within {self.core.hello_timeout_ms} ms")

    def stop(self, reason: str, now: Instant) -> None:
        """End all connections. The next ``settle`` dials again."""
        self.core.close(reason, now)
        for link in [*self.spares, *filter(None, [self.current])]:
            self._hang_up(link, "")
            self._dialing.begin(link.route)
        self._is_searching = False

    # --- what the driver takes -------------------------------------------------------------------------------

    def settle(self, now: Instant) -> None:
        """Move, dial or hang up, as the state of the core requires."""
        if self.current is not None and not self.core.is_open:
            self._leave(self.current, self.core.reason, now)
        if self.spares and (better := self._choose_replacement(now)) is not None:
            self._move_to(better, now)
        if self.core.is_holder and self.core.doubt_ms(now) > 0:
            self._close_idle_spares(now)
            return
        if self._reserve is not None:
            self._reserve.cancel()
        if self.core.is_holder:
            self._ask_others(now)
        else:
            self._keep_one(now)

    def writes(self) -> list[tuple[Link, list[Any]]]:
        """Take the messages that wait to be sent, with their connections."""
        if self.current is not None:
            self.current.outgoing += self.core.outgoing
            self.core.outgoing = []
        found = [(link, link.outgoing) for link in (self.current, *self.spares) if link is not None and link.outgoing]
        for link, _ in found:
            link.outgoing = []
        return found

    @property
    def has_writes(self) -> bool:
        """Whether ``writes`` has anything."""
        if self.current is not None and (self.core.outgoing or self.current.outgoing):
            return True
        return any(link.outgoing for link in self.spares)

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``tick`` and ``settle`` must be called, or infinity."""
        due = self.core.due_ms(now)
        if self._is_searching and self._wants_more():
            due = min(due, self._dialing.due_ms(now))
        if self.core.is_holder:
            due = min(due, self._next_choice_ms(now) if self._is_searching else self.core.doubt_ms(now))
        if self._reserve is not None:
            due = min(due, self._reserve.due_ms(now))
        for link in self.spares:
            due = min(due, self._patience_ms(link, now))
        return max(0.0, due)

    # --- spares ----------------------------------------------------------------------------------------------

    def _handle_spare_message(self, link: Link, message: Any, now: Instant) -> str:
        """Handle a message on a spare. Return why the spare is of no use, or an empty string."""
        link.is_probed = False
        match message:
            case wire.Hello() if link.hello is None:
                link.stage = Stage.GREETED
                link.since = now
                link.hello = message
                return self.core.why_unusable(message)
            case wire.Refused():
                return f"{REFUSES}: {message.text}"
            case _ if link.hello is None:
                return NO_HELLO
            case wire.GoAway():
                return f"{SENT_AWAY}: {message.reason}"
            case wire.Resumed() if message.request in link.resumes:
                self.core.count(link.resumes, message, now)
                return "" if message.has_majority else NO_MAJORITY
            case wire.Failed() if message.request in link.resumes:
                return message.text or message.code
            case Endpoints():
                self.core.receive_endpoints(message)
        return ""

    def _patience_ms(self, link: Link, now: Instant) -> float:
        since = link.resumes.waiting_since if link.stage is Stage.GREETED else link.since
        if since is None or link.stage is Stage.DIALED:
            return math.inf
        return self.core.hello_timeout_ms - elapsed_ms(since, now)

    def _ask_others(self, now: Instant) -> None:
        """Let every spare renew the leases, and dial further nodes until one has renewed all (rule 2)."""
        self._doubted = now
        period_ms = self.core.pace.period_ms
        for link in self.spares:
            if link.can_resume and (not link.resumes.is_repeating or link.resumes.due_ms(period_ms, now) <= 0):
                link.outgoing += self.core.resume_all(link.resumes, now)
        self._search(self.core.spare_ms(now), now)

    def _close_idle_spares(self, now: Instant) -> None:
        """Close the spares when the last doubt is a while ago, except the one in reserve (rule 5)."""
        self._dialing.found()
        self._is_searching = False
        kept = self._keep_reserve(self._reserve, now) if self._reserve is not None else None
        for link in list(self.spares):
            link.resumes.stop()
            if link is not kept and (self._doubted is None or elapsed_ms(self._doubted, now) >= SPARE_KEPT_MS):
                self._hang_up(link, "")

    def _keep_reserve(self, reserve: Reserve, now: Instant) -> Link | None:
        """Return the spare that is in reserve, or is about to be. Dial one if that is due."""
        assert self.current is not None
        assert self.core.hello is not None
        member = self.core.hello.member
        fit = (one for one in self.spares if one.hello is None or (one.can_resume and one.hello.member != member))
        link = max(fit, key=lambda one: one.stage, default=None)
        if link is None:
            route = reserve.next(self.current.route, now)
            return None if route is None else self._dial(route, now)
        reserve.cancel()
        if link.stage is Stage.GREETED and elapsed_ms(link.since, now) >= IDLE_PERIOD_MS:
            if link.is_probed:
                return None
            # A node closes a connection that is silent for long.
            link.outgoing.append(wire.ResumeRequest(0, ()))
            link.since = now
            link.is_probed = True
            reserve.found()
        return link

    def _keep_one(self, now: Instant) -> None:
        """Dial until one node is reached, and hang up on the others (rule 4)."""
        kept = self.current or next((link for link in self.spares if link.stage is not Stage.DIALED), None)
        if kept is None:
            self._search(self._connect_ms(), now)
            return
        self._is_searching = False
        for link in [link for link in self.spares if link is not kept]:
            self._hang_up(link, "")

    # --- dialing ---------------------------------------------------------------------------------------------

    def _search(self, within_ms: float, now: Instant) -> None:
        current = self.current
        if not self._is_searching and current is not None and self._is_stable(current, now):
            self._dialing.begin(current.route)
        asked = [link for link in (*self.spares, current) if link is not None and link.resumes.is_fresh(now)]
        if asked and not self._is_searching:
            self._dialing.give_head_start(within_ms, now)
        self._is_searching = True
        if self._wants_more():
            is_new = current is not None and not self._is_stable(current, now)
            busy = [link.route for link in (*self.spares, current if is_new else None) if link is not None]
            here = None if current is None else current.route
            route = self._dialing.next(busy, here, within_ms, now, is_holder=self.core.is_holder)
            if route is not None:
                self._dial(route, now)

    def _dial(self, route: Route, now: Instant) -> Link:
        link = Link(route, now)
        self.spares.append(link)
        self.actions.append(Dial(link, self._connect_ms()))
        return link

    def _wants_more(self) -> bool:
        return not any(link.resumes.has_renewed_all for link in self.spares)

    def _connect_ms(self) -> float:
        return min(CONNECT_TIMEOUT_MS, max(CONNECT_MIN_MS, self.core.pace.answer_ms))

    def _is_stable(self, current: Link, now: Instant) -> bool:
        return elapsed_ms(current.since, now) > STABLE_MS and self.core.is_greeted

    # --- moving ----------------------------------------------------------------------------------------------

    def _choose_replacement(self, now: Instant) -> Link | None:
        """Return the spare that replaces the current connection now (rule 3)."""
        core = self.core
        greeted = [link for link in self.spares if link.stage is Stage.GREETED]
        best = max(greeted, key=lambda link: (link.resumes.renewed or 0, link.resumes.failed), default=None)
        if best is None or not core.is_ready:
            return best
        if best.resumes.failed and core.is_late(now):
            # These leases need new ballots, which only the current node starts. So waiting for a silent one costs them.
            return best
        if best.resumes.renewed:
            return best if core.reason_to_leave(now) or not core.trust.is_confirmed else None
        if not core.reason_to_leave(now):
            return None
        # None has renewed anything. Only the current node starts the ballots that may be needed.
        grace_ms = 0 if core.trust.sent_away else core.pace.answer_ms / GRACE_SHARE
        for link in greeted:
            if link.resumes.renewed == 0 if link.can_resume else elapsed_ms(link.since, now) >= grace_ms:
                return link
        return None

    def _next_choice_ms(self, now: Instant) -> float:
        """Return the milliseconds until time alone can make a spare better, or a spare must renew again."""
        pace = self.core.pace
        times = list(self.core.patience_ms(now))
        for link in self.spares:
            if link.can_resume:
                times.append(link.resumes.due_ms(pace.period_ms, now))
            elif link.stage is Stage.GREETED:
                times.append(pace.answer_ms / GRACE_SHARE - elapsed_ms(link.since, now))
        return min((time_ms for time_ms in times if time_ms > 0), default=math.inf)

    def _move_to(self, link: Link, now: Instant) -> None:
        assert link.hello is not None
        if text := self.core.why_unusable(link.hello):
            # The session has followed into a later era since this hello.
            self._hang_up(link, text)
            return
        if self.current is not None:
            self.core.close(self.core.reason_to_leave(now) or "another node has answered first", now)
            self._leave(self.current, self.core.reason, now)
        self._make_current(link)
        link.since = now
        self.core.adopt(link.hello, link.resumes, now)

    def _make_current(self, link: Link) -> None:
        self.spares.remove(link)
        self.current = link

    def _leave(self, link: Link, reason: str, now: Instant) -> None:
        if not self._is_searching and self._is_stable(link, now):
            self._dialing.begin(link.route)
        self._hang_up(link, reason)

    def _hang_up(self, link: Link, reason: str) -> None:
        if link is self.current:
            self.current = None
        else:
            self.spares.remove(link)
        link.stage = Stage.ENDED
        if reason:
            self._dialing.failed(link.route)
        self.actions.append(HangUp(link, reason))


_AWAITED: Final = {Stage.REACHED: "TLS handshake", Stage.OPEN: "hello", Stage.GREETED: "renewal"}
