"""Tracks whether this process still owns its disk (protocol, R9).

A volume can move to another machine while the first one is only partitioned. The old process needs no disk to
acknowledge renewals, so one member would vote twice.

Rule 1: the process writes and syncs at least once a second. After its timeout without success, it stops sending and
        exits. It also exits after a longer pause, measured on any clock: a write that succeeds after the pause proves
        nothing about the time in between.
Rule 2: a write that took longer than the timeout proves nothing. The next owner of the disk waits for twice the timeout
        of the old owner: its last write may have returned a timeout after it reached the disk, and its proof counts
        from then.
"""

import time
from collections.abc import Callable
from typing import Final

from leaderlease.errors import DiskFailed

HEARTBEAT_S: Final = 1.0
PROOF_S: Final = 25.0
"""The default timeout: a stall of 20 s, the heartbeat before it, and 4 s for a disk that is slow after the stall."""
PROOF_MIN_S: Final = 2 * HEARTBEAT_S
PROOF_MAX_S: Final = 240.0
"""Above this, ``CLOCK_MARGIN_S`` would not cover two clocks that are each wrong by 500 ppm."""
PROOF_UNSTORED_S: Final = 5.0
"""The timeout of the releases that store none."""
CLOCK_MARGIN_S: Final = 0.5
_CLOCKS: Final = tuple(
    getattr(time, name) for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC") if hasattr(time, name)
)[:2]
"""The first continues while the machine sleeps, the second is not slewed."""

Instant = tuple[int, ...]


def now() -> Instant:
    """Read the clocks, in ns."""
    return time.clock_gettime_ns(_CLOCKS[0]), time.clock_gettime_ns(_CLOCKS[-1])


def unslewed_s() -> float:
    """Read the clock on which the next owner waits. NTP can speed up the clock of the event loop by several percent."""
    return time.clock_gettime_ns(_CLOCKS[-1]) / 1e9


def heir_wait_s(stored_s: float | None) -> float:
    """Return how long a process may outlive the loss of a disk on which it has stored this timeout (rule 2)."""
    return 2 * (PROOF_UNSTORED_S if stored_s is None else stored_s) + CLOCK_MARGIN_S


class Proof:
    """When this process last proved that the disk is its own.

    Args:
        clock: Reads all clocks; the one on which most time has passed decides.
        timeout_s: How long one proof lasts.
    """

    def __init__(self, clock: Callable[[], Instant] = now, *, timeout_s: float) -> None:
        self.clock = clock
        self.timeout_s = timeout_s
        self._at: Instant = ()
        self._ends: Instant = ()
        self._count_from(clock())

    def age_s(self) -> float:
        """Return the seconds since the last proof."""
        return _passed_s(self._at, self.clock())

    def holds(self) -> bool:
        """Return whether this process may still act as this member (rule 1)."""
        # This runs before every socket write, so it does only two clock reads and two comparisons.
        reading = self.clock()
        ends = self._ends
        return reading[0] <= ends[0] and reading[-1] <= ends[-1]

    def take(self, began: Instant) -> None:
        """Record a write that began at ``began`` and is durable now.

        Raises:
            DiskFailed: It took too long (rule 2), or began too long after the proof before (rule 1).
        """
        for since, until in ((self._at, began), (began, self.clock())):
            took_s = _passed_s(since, until)
            if took_s > self.timeout_s:
                raise DiskFailed(unproved(took_s, self.timeout_s))
        self._count_from(self.clock())

    def _count_from(self, reading: Instant) -> None:
        self._at = reading
        self._ends = tuple(at + int(self.timeout_s * 1e9) for at in reading)


def _passed_s(since: Instant, until: Instant) -> float:
    return max(new - old for new, old in zip(until, since, strict=True)) / 1e9


def unproved(seconds: float, timeout_s: float) -> str:
    """Return the reason why a node exits after such a time without a write."""
    return (
        f"no write reached the disk in {seconds:.1f} s, and --disk-timeout is {timeout_s:g} s: another process may "
        "use the disk now, or this process was suspended. Restart the node"
    )
