"""The time that ``Lease.check`` has allowed for work, and what it means for the release of the lease (H23).

An exception or a cancellation stops no thread, no process and no request that was already sent. None of these can be
seen reliably, so only time shows that the work is over. Letting the lease always expire would be safe too, but every
handover would then take a whole duration.

Any thread may call any method. There is no lock, because a signal handler could interrupt its owner. Instead, ``allow``
first records and then looks for a decision, and ``decide`` first closes and then reads the records. So at least one of
them sees the other.
"""

from enum import Enum, auto
from typing import Protocol


class Decision(Enum):
    """What to do with a lease whose block has ended."""

    RELEASE = auto()
    WAIT = auto()
    """Keep the lease, and decide again later."""
    EXPIRE = auto()
    """Stop renewing the lease, and do not release it."""


class Cause(Protocol):
    """Why work has not ended normally."""

    @property
    def limit_s(self) -> float:
        """The longest time for which the release may wait."""


class Allowance[CauseT: Cause]:
    """The work that one lease has allowed. Times are readings of the raw clock.

    Attributes:
        is_closed: Whether ``decide`` was called. No more work is allowed then.
        interruption: Why the work has not ended normally, or None.
    """

    def __init__(self) -> None:
        self.is_closed = False
        self.interruption: CauseT | None = None
        self._ends_ms: set[float] = set()
        """The latest end of work. Each concurrent call of ``allow`` adds one more."""

    def allow(self, until_ms: float) -> bool:
        """Record that work may last until this time. Return False if it must not start, as the block has ended."""
        self._ends_ms.add(until_ms)
        self._ends_ms.difference_update(sorted(self._ends_ms.copy())[:-1])  # only ends that a later one covers
        return not self.is_closed

    def work_has_ended(self) -> None:
        """Record that the application says that all work has ended."""
        self._ends_ms.clear()

    def interrupt(self, cause: CauseT) -> None:
        """Make the release wait for the allowed work. The first cause stays, unless a later one has a shorter limit."""
        earlier = self.interruption
        if earlier is None or cause.limit_s < earlier.limit_s:
            self.interruption = cause

    def left_s(self, now_ms: float) -> float:
        """Return how many more seconds of work are allowed."""
        return max(0.0, max(self._ends_ms.copy(), default=now_ms) - now_ms) / 1000

    def decide(self, now_ms: float, *, is_permanent: bool) -> Decision:
        """Allow no more work, and decide about the release.

        A block that was not interrupted has ended its work. A permanent lock cannot expire, so it waits beyond a limit.
        """
        self.is_closed = True
        left_s = self.left_s(now_ms)
        if self.interruption is None or left_s == 0:
            return Decision.RELEASE
        if is_permanent or left_s <= self.interruption.limit_s:
            return Decision.WAIT
        return Decision.EXPIRE
