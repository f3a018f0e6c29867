"""Whether a holder can still rely on the node that it is connected to (S11). Pure.

Rule 1: a node is in doubt until it has renewed something, after it has failed for any lease, and while its answer is
        late. The client then asks other nodes, too.
Rule 2: an answer is late when half of its timeout has passed. A message that was itself sent late gets less time.
Rule 3: the client leaves a node that has sent it away, or has let the whole timeout pass. A renewal withdraws that,
        unless the node is shutting down or was removed.
"""

import math
from typing import Final

from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.greeting import SENT_AWAY
from leaderlease.client.core.keepalive import Pace
from leaderlease.wire.reasons import DISK_STALLED, NO_MAJORITY

LATE_MIN_MS: Final = 50
"""No answer is late before this time."""
SPARE_TIMEOUTS: Final = 4 / 3
"""The time from a punctual keepalive to the loss of a lease is at least this many timeouts."""


class Trust:
    """What the present node has shown, and how fresh the session's leases are.

    Attributes:
        is_confirmed: The last answer of this node about held leases has renewed some.
        has_gaps: Its last answer to a keepalive has named leases that it could not renew.
        sent_away: The reason with which the node has sent the client away; otherwise empty.
    """

    def __init__(self) -> None:
        self.is_confirmed = self.has_gaps = False
        self.sent_away = ""
        self._basis = Instant(0.0, 0.0)

    def begin(self) -> None:
        """Start with another node."""
        self.is_confirmed = False
        self.has_gaps = False
        self.sent_away = ""

    def won(self, basis: Instant, *, is_first: bool) -> None:
        """Record a new lease whose validity counts from ``basis``."""
        self._basis = basis if is_first else min(self._basis, basis)

    def renewed(self, basis: Instant) -> None:
        """Record that some node has renewed the leases as of ``basis``."""
        self._basis = max(self._basis, basis)

    def confirmed(self) -> None:
        """Record that the present node has reached a majority for this holder (rule 3)."""
        self.is_confirmed = True
        if self.sent_away in (NO_MAJORITY, DISK_STALLED):
            self.sent_away = ""

    def spare_ms(self, pace: Pace, now: Instant) -> float:
        """Return about how long the shortest lease lasts without another renewal."""
        return pace.period_ms + pace.answer_ms * SPARE_TIMEOUTS - elapsed_ms(self._basis, now)

    def doubt_ms(self, waited_ms: float | None, pace: Pace, now: Instant) -> float:
        """Return the milliseconds until the node is in doubt (rules 1 and 2).

        Args:
            waited_ms: The age of the oldest unanswered renewal; None if there is none.
        """
        if self.sent_away or not self.is_confirmed:
            return 0.0
        return math.inf if waited_ms is None else self.late_ms(waited_ms, pace, now)

    def late_ms(self, waited_ms: float, pace: Pace, now: Instant) -> float:
        """Return the milliseconds until the answer to a renewal of this age is late (rule 2)."""
        overdue_ms = max(waited_ms, elapsed_ms(self._basis, now) - pace.period_ms)
        return max(0.0, pace.answer_ms / 2 - overdue_ms, LATE_MIN_MS - waited_ms)

    def reason_to_leave(self, waited_ms: float | None, pace: Pace) -> str:
        """Return why the client should leave the node (rule 3), or an empty string."""
        if self.sent_away:
            return f"{SENT_AWAY}: {self.sent_away}"
        if waited_ms is not None and waited_ms >= pace.answer_ms:
            return f"a keepalive was not answered within {pace.answer_ms:.0f} ms"
        return ""
