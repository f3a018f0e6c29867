"""How long the other nodes take to answer this one, by their last pings. Timeouts and pauses grow with it (S6).

A ping waits for the network and for both event loops, so the times also show a node that is short of CPU time.
"""

from collections.abc import Collection
from typing import Final

from leaderlease.paxos.majority import majority_trip_ms

TRIP_MAX_MS: Final = 2_000
"""No longer round trip counts. A member that is silent for this long is disconnected."""
FAR_TRIP_MAX_MS: Final = 1_000
"""The longest round trip for which a minority is waited for. So one bad member delays no call by much (S17)."""


class RoundTrips:
    """The round trips of one node.

    Attributes:
        of: The last round trip to each reachable node that has answered a ping.
        majority_ms: How long the nearest majority takes. A slow minority does not lengthen it.
        slowest_ms: How long all connected members take, as far as they are waited for.
    """

    def __init__(self) -> None:
        self.of: dict[str, float] = {}
        self.majority_ms = self.slowest_ms = 0.0

    def summarize(self, connected: Collection[str], need: int) -> None:
        """Compute the attributes again, for a quorum whose majority has ``need`` members, including this one."""
        trips_ms = [self.of[member] for member in connected if member in self.of]
        self.majority_ms = min(majority_trip_ms(trips_ms, need), TRIP_MAX_MS)
        self.slowest_ms = max(self.majority_ms, min(max(trips_ms, default=0.0), FAR_TRIP_MAX_MS))

    def for_majority(self, least_ms: float, *, trips: float) -> float:
        """Return ``least_ms``, or the time of so many round trips to a majority if that is longer."""
        return max(least_ms, trips * self.majority_ms)

    def for_one(self, node: str, least_ms: float, *, trips: float) -> float:
        """Return ``least_ms``, or the time of so many round trips to one node if that is longer."""
        return max(least_ms, trips * min(self.of.get(node, 0.0), TRIP_MAX_MS))

    def for_all(self, least_ms: float, *, trips: float) -> float:
        """Return ``least_ms``, or the time of so many round trips to all members if that is longer."""
        return max(least_ms, trips * self.slowest_ms)
