"""The time that ``Lease.check`` has allowed for work, and what it means for the release of the lease (H23).

An exception or a cancellation stops no thread, no process and no request that was already sent. None of these can be
seen reliably, so only time shows that the work is over. Letting the lease always expire would be safe too, but every
handover would then take a whole duration.

A block that ends normally has joined its work, unless it has caught a cancellation, such as that of a timeout. The
work that was allowed until then may have been left behind. So may the work that another thread or task is allowed
afterwards, because nothing may wait for it any more.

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


class _Ends:
    """The latest of the ends of some work."""

    def __init__(self) -> None:
        self.times_ms: set[float] = set()
        """That end. Each concurrent call of ``add`` adds one more."""

    def add(self, *ends_ms: float) -> None:
        self.times_ms.update(ends_ms)
        self.times_ms.difference_update(sorted(self.times_ms.copy())[:-1])  # only ends that a later one covers

    def left_s(self, now_ms: float) -> float:
        return max(0.0, max(self.times_ms.copy(), default=now_ms) - now_ms) / 1000


class Allowance[CauseT: Cause]:
    """The work that one lease has allowed. Times are readings of the raw clock.

    Attributes:
        is_closed: Whether ``decide`` was called. No more work is allowed then.
        interruption: Why the work has not ended normally, or None.
    """

    def __init__(self) -> None:
        self.is_closed = False
        self.interruption: CauseT | None = None
        self._work = _Ends()
        self._left_behind = _Ends()
        self._cancellation: CauseT | None = None

    def allow(self, until_ms: float, *, is_block: bool = False) -> bool:
        """Record that work may last until this time. Return False if it must not start, as the block has ended.

        Args:
            is_block: Whether the task of the block itself asks.
        """
        self._work.add(until_ms)
        if self._cancellation is not None and not is_block:
            self._left_behind.add(until_ms)
        return not self.is_closed

    def work_has_ended(self) -> None:
        """Record that the application says that all work has ended."""
        self._work.times_ms.clear()
        self._left_behind.times_ms.clear()

    def note_cancellation(self, cause: CauseT) -> None:
        """Record a cancellation that the block may catch. It counts until the work that it may leave behind is over."""
        self._cancellation = cause
        self._left_behind.add(*self._work.times_ms.copy())

    def interrupt(self, cause: CauseT) -> None:
        """Make the release wait for the allowed work. The first cause stays, unless a later one has a shorter limit."""
        earlier = self.interruption
        if earlier is None or cause.limit_s < earlier.limit_s:
            self.interruption = cause

    def left_s(self, now_ms: float) -> float:
        """Return how many more seconds of work are allowed."""
        return self._work.left_s(now_ms)

    def decide(self, now_ms: float, *, is_permanent: bool) -> Decision:
        """Allow no more work, and decide about the release.

        A block that was not interrupted has ended its work. A permanent lock cannot expire, so it waits beyond a limit.
        """
        self.is_closed = True
        if self._cancellation is not None and self._left_behind.left_s(now_ms) > 0:
            self.interrupt(self._cancellation)
        left_s = self.left_s(now_ms)
        if self.interruption is None or left_s == 0:
            return Decision.RELEASE
        if is_permanent or left_s <= self.interruption.limit_s:
            return Decision.WAIT
        return Decision.EXPIRE
