"""Keeps the promises that came with a grant's Accept, so that the lease is acquired again in one round trip (S15).

Rule 1: the promises did not wait for any timer. They can be used only after the release of exactly the ballot that
        brought them, and never after an expiry.
Rule 2: a ballot proposes once (R3), so the caller discards the promises when it starts any ballot for the lease.
Rule 3: the promises are kept only in memory. Losing them costs one round trip.
"""

from collections import OrderedDict
from typing import Final

from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.proposer import Prepared

NEXT_BALLOTS_MAX: Final = 10_000
"""Maximum number of leases for which this node keeps the next ballot. The one that was granted first is dropped."""


class NextBallots:
    """The next ballot of each lease that this node has granted recently."""

    def __init__(self) -> None:
        self._kept: OrderedDict[str, Prepared] = OrderedDict()
        self._released: set[str] = set()

    def __len__(self) -> int:
        return len(self._kept)

    def keep(self, key: str, prepared: Prepared) -> None:
        """Store the next ballot of a lease that has just been granted."""
        self.discard(key)
        self._kept[key] = prepared
        if len(self._kept) > NEXT_BALLOTS_MAX:
            self.discard(next(iter(self._kept)))

    def record_release(self, key: str, ballot: Ballot) -> None:
        """Record that the holder has released the lease held under ``ballot``."""
        prepared = self._kept.get(key)
        if prepared is not None and prepared.accepted == ballot:
            self._released.add(key)

    def usable(self, key: str, promised: Ballot) -> Prepared | None:
        """Return the next ballot if it may propose the next holder now (rule 1).

        Args:
            promised: What this member has promised. After a higher promise, the members would reject the ballot.
        """
        prepared = self._kept[key] if key in self._released else None
        return prepared if prepared is not None and promised <= prepared.ballot else None

    def discard(self, key: str) -> Prepared | None:
        """Forget the next ballot of a lease. Return it, or None if there was none."""
        self._released.discard(key)
        return self._kept.pop(key, None)

    def clear(self) -> None:
        """Forget all next ballots."""
        self._kept.clear()
        self._released.clear()
