"""Phase 1 in advance: a vacant lease is prepared, so that the next acquire here takes one round trip.

Rule 1: this only helps the next candidate and must not delay present ones, so few leases are prepared at a time.
Rule 2: a prepared ballot is like any other: a higher one makes it useless, and then it is dropped.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from leaderlease.paxos.proposer import Prepared

PREPARED_MAX: Final = 10_000
"""Leases without a holder that this node keeps prepared."""
PREPARING_MAX: Final = 32
"""Leases for which phase 1 is under way; thousands become free at once when a client with many leases has died."""


class PreparedLeases:
    """The prepared ballots of one node.

    Args:
        begin: Called with a register whose turn it is; ``ended`` must follow.
    """

    def __init__(self, begin: Callable[[str], None]) -> None:
        self._begin = begin
        self.prepared: dict[str, Prepared] = {}
        self.preparing: set[str] = set()
        self.queue: deque[str] = deque()

    def want(self, key: str) -> None:
        """Run phase 1 for a vacant lease, now or as soon as there is capacity."""
        if len(self.queue) < PREPARED_MAX:
            self.queue.append(key)
        self._next()

    def ended(self, key: str, prepared: Prepared | None) -> None:
        """Handle a phase 1 that has ended or could not start."""
        self.preparing.discard(key)
        if prepared is not None:
            self.prepared[key] = prepared
        self._next()

    def take(self, key: str) -> Prepared | None:
        """Remove and return the prepared ballot of a lease; None if there is none."""
        return self.prepared.pop(key, None)

    def clear(self) -> None:
        """Drop all prepared ballots, and prepare none of the leases that wait for their turn."""
        self.prepared.clear()
        self.queue.clear()

    def _next(self) -> None:
        while self.queue and len(self.preparing) < PREPARING_MAX:
            if len(self.prepared) + len(self.preparing) >= PREPARED_MAX:
                self.queue.clear()
                return
            key = self.queue.popleft()
            if key not in self.preparing:
                self.preparing.add(key)
                self._begin(key)
