"""Pure logic that decides when the calls of a session need another node (S17).

A call is a request, a candidate, a watch, or a holder that waits for a request to step down or a revocation. No call
is ever sent on two connections at once: the session moves, and then repeats it. So no duplicate is cancelled (S5).
Sending slow calls to a second node would double the load, and cancelling the second acquire would release the lease.

- A slow call does not prove that its node is bad. So the session first sends a *check*: a keepalive that the node
  answers when a majority has answered it. One check serves all calls, and one is pending at a time.
- A check is due when a call has waited for the session's ``Patience``, and then every ``CHECK_PERIOD_MS``.
- A release that its node has confirmed waits longer, because the next grant or keepalive proves it, too (S9).
- The session asks other nodes while a check is late, or its node reports an obstacle.
- An answer that lacks a majority is held back while the session looks for a node that has one.
"""

import math
from typing import Any, Final

from leaderlease.base.net.reasons import NO_MAJORITY
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.keepalive import KeepAlives
from leaderlease.client.core.patience import Patience

CHECK_PERIOD_MS: Final = 1_000
CHECK_LATE_MS: Final = 500
"""How often the node is checked for calls that keep waiting, such as queued candidates, and how long that may take."""
PROOF_WAIT_MS: Final = 500
"""How long a confirmed release waits for a later answer of a majority before it causes a check.

A check costs a round to all members. The wait matters only if the node has just lost its links to the others.
"""
HOLD_MAX_MS: Final = 1_000
"""How long after its first answer without a majority a call gets such an answer at the latest."""

Call = Any
"""A ``Request``, a ``Campaign`` or a ``Watch``."""


class Calls:
    """The calls that wait for the connected node.

    Attributes:
        may_move: Whether the session is connected, and may leave its node for the sake of a call.
        obstacle: Why the node cannot serve calls, according to its latest answer. Empty if it can.
        waiting: The calls, each with the time of its first answer that lacked a majority, if any.
        held: The answers that are held back.
    """

    def __init__(self, keepalives: KeepAlives) -> None:
        self._keepalives = keepalives
        self.may_move = False
        self.obstacle = ""
        self.patience = Patience()
        self.waiting: dict[Call, Instant | None] = {}
        self.held: dict[Call, Any] = {}
        self._unchecked: dict[Call, tuple[int, Instant]] = {}
        """The calls that no check has covered yet, oldest first, with the preceding sequence number and the time."""
        self._unanswered: dict[Call, Instant] = {}
        """The unchecked calls that have no answer yet, oldest first. Only these get the short patience."""
        self._unproved: dict[Call, tuple[int, Instant]] = {}
        """Like ``_unchecked``, for the releases that the node has confirmed."""

    def disconnected(self, now: Instant) -> None:
        """Forget what is known about the node."""
        self.may_move = False
        self.obstacle = ""
        self._unchecked.clear()
        self._unanswered.clear()
        self._unproved.clear()
        self.patience.disconnected(now)

    def sent(self, call: Call, now: Instant) -> None:
        """Record that a call waits as in ``wait``, and that a healthy node would answer it at once."""
        self.wait(call, now)
        self._unanswered.setdefault(call, now)

    def answered(self, call: Call, now: Instant) -> None:
        """Record that the node has answered a call. The call still waits, until ``end``."""
        if (since := self._unanswered.pop(call, None)) is not None:
            self.patience.call_took(elapsed_ms(since, now), now)

    def wait(self, call: Call, now: Instant) -> None:
        """Record that a call waits from now on, until ``end``."""
        self.waiting.setdefault(call)
        self.held.pop(call, None)
        self._unchecked.pop(call, None)
        self._unchecked[call] = (self._keepalives.last, now)

    def keep(self, call: Call) -> None:
        """Record that a call needs only the periodic checks from now on, until ``end``."""
        self.end(call)
        self.waiting[call] = None

    def await_proof(self, release: Call, now: Instant) -> None:
        """Record that a release waits only for an answer of a majority from now on, until ``end``."""
        self.keep(release)
        self._unproved[release] = (self._keepalives.last, now)

    def end(self, call: Call) -> None:
        """Forget a call. Do nothing if it does not wait."""
        if call in self.waiting:
            del self.waiting[call]
            self.held.pop(call, None)
            self._unchecked.pop(call, None)
            self._unanswered.pop(call, None)
            self._unproved.pop(call, None)

    def lacks_majority(self) -> None:
        """Record that the node has refused a call for lack of a majority."""
        self.obstacle = NO_MAJORITY

    def hold(self, call: Call, answer: Any, now: Instant) -> bool:
        """Hold back an answer that lacks a majority. Return False if the caller must get it now."""
        if not self.may_move or call not in self.waiting:
            return False
        first = self.waiting[call] or now
        if elapsed_ms(first, now) >= HOLD_MAX_MS:
            return False
        self.wait(call, now)
        self.waiting[call] = first
        self.held[call] = answer
        return True

    def hold_ms(self, call: Call, now: Instant) -> float:
        """Return the milliseconds for which the answer to a call may still be held back."""
        return HOLD_MAX_MS - elapsed_ms(self.waiting[call] or now, now)

    def take_checked(self, seq: int, now: Instant) -> list[Call]:
        """Return the calls that began to wait before message ``seq``, after which a majority has answered the node."""
        checked = []
        for calls in (self._unchecked, self._unproved):
            for call, (after, _) in calls.items():
                if after >= seq:
                    break
                checked.append(call)
        for call in checked:
            self._unchecked.pop(call, None)
            self._unproved.pop(call, None)
            self.answered(call, now)
        return checked

    def hurry(self) -> None:
        """Check the node at once if a call waits for that."""
        if (self._unchecked or self._unproved) and self.may_move:
            self._keepalives.hurry()

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until a check must be sent, or an answer must no longer be held back."""
        due_ms = self.check_ms(now)
        # The answers are held in the order of their arrival, which is nearly that of their deadlines.
        return min(due_ms, self.hold_ms(next(iter(self.held)), now)) if self.held else due_ms

    def check_ms(self, now: Instant) -> float:
        """Return the milliseconds until the next check is due, or infinity if none is needed."""
        if not (self.may_move and self.waiting):
            return math.inf
        if self.obstacle or not (self._unchecked or self._unproved):
            return self._keepalives.retry_ms(CHECK_PERIOD_MS, now)
        check_ms = min(
            _left_ms(self._unchecked, self.patience.usual_ms, now), _left_ms(self._unproved, PROOF_WAIT_MS, now)
        )
        if self._unanswered:
            check_ms = min(check_ms, self._short_left_ms(now))
        return max(check_ms, self._keepalives.retry_ms(0, now))

    def doubt_ms(self, now: Instant, *, timeout_ms: float, is_holder: bool) -> float:
        """Return the milliseconds until the session should look for a better node.

        A holder without calls leaves that to ``RenewalHealth``, because a stalled disk does not stop renewals.
        ``timeout_ms`` is how long the shortest lease of the session can wait for an answer.
        """
        if not self.may_move:
            return math.inf
        if self.obstacle and (self.waiting or not is_holder):
            return 0.0
        since = self._keepalives.waiting_since
        if since is None or not self.waiting:
            return math.inf
        usual_ms, waited_ms = self.patience.usual_ms, elapsed_ms(since, now)
        is_new = self._unchecked or self._unproved
        doubt_ms = (usual_ms if is_new else max(usual_ms, min(CHECK_LATE_MS, timeout_ms))) - waited_ms
        if self._unanswered:
            # The keepalive may be older than the call. It then counts from the time at which a check was due.
            doubt_ms = min(doubt_ms, self.patience.short_ms + max(-waited_ms, self._short_left_ms(now)))
        return max(0.0, doubt_ms)

    def _short_left_ms(self, now: Instant) -> float:
        return self.patience.short_ms - elapsed_ms(next(iter(self._unanswered.values())), now)


def _left_ms(calls: dict[Call, tuple[int, Instant]], wait_ms: float, now: Instant) -> float:
    """Return the milliseconds until the oldest call has waited for ``wait_ms``, or infinity if there is none."""
    return wait_ms - elapsed_ms(next(iter(calls.values()))[1], now) if calls else math.inf
