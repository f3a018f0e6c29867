"""Runs Paxos phase 1 in advance for vacant leases, so that the next acquire on this node takes one round trip.

Rule 1: only a few leases are prepared at a time, so that this optimization does not delay current requests.
Rule 2: a prepared ballot has no special status. It is discarded if a higher ballot supersedes it.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from leaderlease.paxos.proposer import Prepared

PREPARED_MAX: Final = 10_000
"""Maximum number of vacant leases for which this node keeps a prepared ballot."""
REQUESTED_MAX: Final = 2 * PREPARED_MAX
"""Above this many prepared ballots, none is prepared while a declaration is read. Cancelled requests leave theirs."""
PREPARING_MAX: Final = 32
"""Maximum number of leases prepared concurrently. A client crash can leave thousands of leases vacant at once."""


class PreparedLeases:
    """Schedules Paxos phase 1 for vacant leases, and stores the prepared ballots.

    Args:
        begin: Called with a register key to start phase 1. Each call must be followed by a call to ``ended``.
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

    def has_room_for_request(self) -> bool:
        """Return whether phase 1 may run for a request that has not been admitted yet."""
        return len(self.prepared) < REQUESTED_MAX

    def ended(self, key: str, prepared: Prepared | None) -> None:
        """Record the result of Paxos phase 1 for a lease, and start phase 1 for the next lease in the queue.

        ``prepared`` is None if phase 1 failed.
        """
        self.preparing.discard(key)
        if prepared is not None:
            self.prepared[key] = prepared
        self._next()

    def take(self, key: str) -> Prepared | None:
        """Remove and return the ballot that was prepared in advance for a lease, or None if there is no such ballot."""
        return self.prepared.pop(key, None)

    def clear(self) -> None:
        """Drop all prepared ballots, and empty the queue of leases to prepare."""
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
