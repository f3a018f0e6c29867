"""Tracks whether this process still owns its disk (protocol, R9).

A volume can be moved to another machine while the original machine is partitioned but still running. Acknowledging
renewals requires no disk access, so without this check two processes could vote as the same member.

- The process writes and syncs at least once per second. If no write succeeds within the disk timeout, it stops sending
  messages and exits. It also exits if any clock shows that it was paused for longer than the timeout, because a later
  write does not prove that it owned the disk during the pause.
- A write that takes longer than the timeout does not prove ownership. A new owner waits for twice the previous owner's
  timeout. The previous owner's last write may have returned up to one timeout after reaching the disk, and then allowed
  it to continue for a further timeout.
"""

import time
from collections.abc import Callable
from typing import Final

from leaderlease.errors import DiskFailed

HEARTBEAT_S: Final = 1.0
PROOF_S: Final = 25.0
"""The default disk timeout. It allows for one heartbeat interval, a 20 s stall, and 4 s of slow I/O afterwards."""
PROOF_MIN_S: Final = 2 * HEARTBEAT_S
PROOF_MAX_S: Final = 240.0
"""The maximum disk timeout. Beyond it, ``CLOCK_MARGIN_S`` would not cover two clocks that each drift by 500 ppm."""
PROOF_UNSTORED_S: Final = 5.0
"""The disk timeout assumed for older releases, which do not store their timeout in the database."""
CLOCK_MARGIN_S: Final = 0.5
_CLOCKS: Final = tuple(
    getattr(time, name) for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC") if hasattr(time, name)
)[:2]
"""CLOCK_BOOTTIME advances during a suspend, and CLOCK_MONOTONIC_RAW is not slewed by NTP."""

Instant = tuple[int, ...]


def now() -> Instant:
    """Return the current readings of the two clocks in ``_CLOCKS``, in nanoseconds."""
    return time.clock_gettime_ns(_CLOCKS[0]), time.clock_gettime_ns(_CLOCKS[-1])


def unslewed_s() -> float:
    """Return the raw monotonic time in seconds, for timing the wait for a disk's previous owner.

    The event loop's clock is unsuitable, because NTP can speed it up by several percent.
    """
    return time.clock_gettime_ns(_CLOCKS[-1]) / 1e9


def takeover_wait_s(stored_s: float | None) -> float:
    """Return how long a disk's new owner must wait, given the timeout that the previous owner stored."""
    return 2 * (PROOF_UNSTORED_S if stored_s is None else stored_s) + CLOCK_MARGIN_S


class OwnershipProof:
    """Tracks the last successful write, which proves that this process still owns the disk.

    Args:
        clock: A function that returns the current time on two system clocks, in nanoseconds. Elapsed time is measured
            on whichever clock has advanced further.
        timeout_s: How long the process may assume ownership after a successful write.
    """

    def __init__(self, clock: Callable[[], Instant] = now, *, timeout_s: float) -> None:
        self.clock = clock
        self.timeout_s = timeout_s
        self._at: Instant = ()
        self._ends: Instant = ()
        self._count_from(clock())

    def age_s(self) -> float:
        """Return the number of seconds since the last successful disk write."""
        return _passed_s(self._at, self.clock())

    def holds(self) -> bool:
        """Return whether the last disk write is recent enough for this process to keep acting as a member."""
        # This runs before every socket write, so it does only two clock reads and two comparisons.
        reading = self.clock()
        ends = self._ends
        return reading[0] <= ends[0] and reading[-1] <= ends[-1]

    def take(self, began: Instant) -> None:
        """Record that a disk write started at ``began`` has just completed.

        Raises:
            DiskFailed: The write itself, or the gap since the previous write, exceeded the timeout.
        """
        for since, until in ((self._at, began), (began, self.clock())):
            took_s = _passed_s(since, until)
            if took_s > self.timeout_s:
                raise DiskFailed(unproved(took_s, self.timeout_s))
        self._count_from(self.clock())

    def _count_from(self, reading: Instant) -> None:
        self._at = reading
        timeout_ns = int(self.timeout_s * 1e9)
        self._ends = (reading[0] + timeout_ns, reading[-1] + timeout_ns)


def _passed_s(since: Instant, until: Instant) -> float:
    return max(until[0] - since[0], until[-1] - since[-1]) / 1e9


def unproved(seconds: float, timeout_s: float) -> str:
    """Return the fatal error message for a node that has had no successful disk write for ``seconds``."""
    return (
        f"no write reached the disk in {seconds:.1f} s, and --disk-timeout is {timeout_s:g} s: another process may "
        "use the disk now, or this process was suspended. Restart the node"
    )
