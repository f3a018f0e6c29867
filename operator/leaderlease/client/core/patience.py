"""Pure logic that derives from a node's earlier answers how long a session waits for the next one (S17).

A node that stalls briefly looks like a frozen one until it answers. A fixed short patience would therefore move clients
between nodes that are only busy, and a move adds load. So the patience is short only after many quick answers, and one
slow answer lengthens it for minutes.
"""

from typing import Final

from leaderlease.client.core.clock import Instant, elapsed_ms

PATIENCE_MIN_MS: Final = 100
PATIENCE_MAX_MS: Final = 700
"""The bounds of the usual patience."""
SHORT_MIN_MS: Final = 25
"""The lower bound of the short patience."""
SLOWEST_TIMES: Final = 2
"""The patience is this multiple of a slow answer."""
QUICK_MEAN_MS: Final = 8
"""The patience is short only if calls take less than this on average.

With a multiple of the mean instead, lost packets moved clients more often on a network with round trips of 10 ms.
"""
SLOWEST_HALF_LIFE_MS: Final = 300_000
"""After this time, a slow answer counts as half as slow."""
MEAN_CALLS: Final = 16
"""The latest call is one part in this many of the mean."""


class Patience:
    """How long a new call waits before a check, and how long that check may take.

    Attributes:
        usual_ms: Twice the time of recent keepalives. So a quorum that is slow as a whole gets fewer questions.
        short_ms: The patience for a call that has no answer yet. It is at most ``usual_ms``.
    """

    def __init__(self) -> None:
        self.usual_ms: float = PATIENCE_MIN_MS
        self.short_ms: float = PATIENCE_MIN_MS
        self._mean_ms: float = PATIENCE_MIN_MS
        self._slowest_ms = 0.0
        self._measured = Instant(0.0, 0.0)

    def keepalive_took(self, took_ms: float, now: Instant) -> None:
        """Record the time of a keepalive. It does not count in the mean, because it needs no disk."""
        self.usual_ms = min(PATIENCE_MAX_MS, max(PATIENCE_MIN_MS, SLOWEST_TIMES * took_ms, self.usual_ms / 2))
        self._measure(took_ms, now)

    def call_took(self, took_ms: float, now: Instant) -> None:
        """Record how long a call has waited for its answer, or for the answer to its check."""
        self._mean_ms += (took_ms - self._mean_ms) / MEAN_CALLS
        self._measure(took_ms, now)

    def disconnected(self, now: Instant) -> None:
        """Count the end of a connection as a slow answer, because the session never learns if its move was needless."""
        self._mean_ms = PATIENCE_MIN_MS
        self._measure(PATIENCE_MIN_MS, now)

    def _measure(self, took_ms: float, now: Instant) -> None:
        if self._slowest_ms:
            self._slowest_ms *= 0.5 ** (elapsed_ms(self._measured, now) / SLOWEST_HALF_LIFE_MS)
        self._measured = now
        if took_ms > self._slowest_ms:
            self._slowest_ms = min(took_ms, PATIENCE_MAX_MS)
        self.short_ms = self.usual_ms
        if self._mean_ms < QUICK_MEAN_MS:
            self.short_ms = min(self.usual_ms, max(SHORT_MIN_MS, SLOWEST_TIMES * self._slowest_ms))
