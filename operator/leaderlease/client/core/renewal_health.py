"""Pure logic that decides whether a lease holder can still rely on the node that it is connected to (S11).

- A node is suspect if it has not renewed a lease yet, has failed to renew a lease, or is late in responding. While the
  node is suspect, the client also tries other nodes.
- A response is late once half of its timeout has elapsed, or sooner if the request itself was sent late.
- The client switches nodes when a response times out or the node asks it to disconnect. A successful renewal cancels
  the switch, unless the node is shutting down or was removed from the quorum.
"""

import math
from typing import Final

from leaderlease.base.net.reasons import DISK_STALLED, NO_MAJORITY
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.hello import SENT_AWAY
from leaderlease.client.core.keepalive import Pace

LATE_MIN_MS: Final = 50
"""Minimum wait before a response counts as late."""
SPARE_TIMEOUTS: Final = 4 / 3
"""The minimum time from an on-time keepalive to the loss of a lease, as a multiple of the keepalive timeout."""


class RenewalHealth:
    """Tracks the connected node's reliability and the time when the session's leases were last renewed.

    Attributes:
        is_confirmed: Whether the node's latest renewal response confirmed at least one lease.
        has_gaps: Whether the node's latest keepalive response listed leases that could not be renewed.
        sent_away: The node's reason for asking the client to disconnect, or empty if it has not asked.
    """

    def __init__(self) -> None:
        self.is_confirmed = self.has_gaps = False
        self.sent_away = ""
        self._basis = Instant(0.0, 0.0)

    def begin(self) -> None:
        """Reset the reliability tracking after connecting to a new node."""
        self.is_confirmed = False
        self.has_gaps = False
        self.sent_away = ""

    def won(self, basis: Instant, *, is_first: bool) -> None:
        """Record a newly acquired lease whose validity period starts at the time ``basis``."""
        self._basis = basis if is_first else min(self._basis, basis)

    def renewed(self, basis: Instant) -> None:
        """Record that the session's leases were renewed, through any node, at the time ``basis``."""
        self._basis = max(self._basis, basis)

    def confirmed(self) -> None:
        """Record that the connected node successfully granted or renewed a lease for this client."""
        self.is_confirmed = True
        if self.sent_away in (NO_MAJORITY, DISK_STALLED):
            self.sent_away = ""

    def spare_ms(self, pace: Pace, now: Instant) -> float:
        """Estimate how many milliseconds the session can go without a renewal before it loses its shortest lease."""
        return pace.period_ms + pace.answer_ms * SPARE_TIMEOUTS - elapsed_ms(self._basis, now)

    def doubt_ms(self, waited_ms: float | None, pace: Pace, now: Instant) -> float:
        """Return the milliseconds until the client should start trying other nodes as well.

        Args:
            waited_ms: The age of the oldest unanswered renewal; None if there is none.
        """
        if self.sent_away or not self.is_confirmed:
            return 0.0
        return math.inf if waited_ms is None else self.late_ms(waited_ms, pace, now)

    def late_ms(self, waited_ms: float, pace: Pace, now: Instant) -> float:
        """Return the milliseconds until the response to a renewal sent ``waited_ms`` ago counts as late."""
        overdue_ms = max(waited_ms, elapsed_ms(self._basis, now) - pace.period_ms)
        return max(0.0, pace.answer_ms / 2 - overdue_ms, LATE_MIN_MS - waited_ms)

    def reason_to_leave(self, waited_ms: float | None, pace: Pace) -> str:
        """Return why the client should switch to another node, or an empty string if it should stay."""
        if self.sent_away:
            return f"{SENT_AWAY}: {self.sent_away}"
        if waited_ms is not None and waited_ms >= pace.answer_ms:
            return f"a keepalive was not answered within {pace.answer_ms:.0f} ms"
        return ""
