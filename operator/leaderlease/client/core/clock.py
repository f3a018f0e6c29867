"""The holder's clocks: readings before each send, and the time since (protocol, section 4).

Rule 1: elapsed time is the larger of the CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW intervals. It never comes from
        ``loop.time()``, which stops during a suspend, or from the wall clock alone (H31, H32).
Rule 2: validity counts from a reading taken *before* the send; sharing an older reading only shortens it (R6).
"""

import time
from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from leaderlease.paxos.lease import RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK

READINGS_MAX: Final = 4_096
"""Number of readings kept. If a grant refers to an older one, the client repeats its request."""
READING_STEP_MS: Final = 1.0
"""Messages sent within this time share the first one's reading."""


class Instant(NamedTuple):
    """Both clocks, in milliseconds, read together."""

    boot_ms: float
    raw_ms: float


Clock = Callable[[], Instant]


def elapsed_ms(since: Instant, now: Instant) -> float:
    """Return an upper bound on the milliseconds elapsed between two readings (rule 1)."""
    boot_ms = now.boot_ms - since.boot_ms
    raw_ms = now.raw_ms - since.raw_ms
    return boot_ms if boot_ms > raw_ms else raw_ms


def system_clock() -> tuple[Clock, int]:
    """Return a clock that keeps running during a suspend, and the bound on its rate error in parts per million.

    Linux has CLOCK_BOOTTIME, which counts suspended time, and CLOCK_MONOTONIC_RAW, which is never slewed. On macOS,
    CLOCK_MONOTONIC_RAW counts suspended time and ``time.monotonic`` does not. On Windows, ``time.monotonic`` does. If
    no clock is known to count it, the wall clock serves as the second clock: it can shorten the validity, but never
    extend it.
    """
    boot = getattr(time, "CLOCK_BOOTTIME", None)
    raw = getattr(time, "CLOCK_MONOTONIC_RAW", None)
    gettime = getattr(time, "clock_gettime_ns", None)
    rho_ppm = RHO_PPM_WITHOUT_RAW_CLOCK
    counting: Callable[[], int]
    steady: Callable[[], int]
    if gettime is None:
        counting = steady = time.monotonic_ns
    elif raw is None:
        counting = time.time_ns if boot is None else partial(gettime, boot)
        steady = time.monotonic_ns
    elif boot is None:
        counting = steady = partial(gettime, raw)
    else:
        counting = partial(gettime, boot)
        steady = partial(gettime, raw)
        rho_ppm = RHO_PPM_DEFAULT

    def both() -> Instant:
        reading = counting()
        return Instant(reading / 1e6, (reading if steady is counting else steady()) / 1e6)

    return both, rho_ppm


class Readings:
    """The clock readings taken before each numbered message of one connection."""

    def __init__(self) -> None:
        self._seqs: list[int] = []
        self._instants: list[Instant] = []

    def note(self, seq: int, now: Instant) -> None:
        """Remember ``now`` as a reading from before message ``seq`` was sent; ``seq`` only grows."""
        if self._instants and elapsed_ms(self._instants[-1], now) < READING_STEP_MS:
            return
        if len(self._seqs) >= READINGS_MAX:
            del self._seqs[: READINGS_MAX // 2], self._instants[: READINGS_MAX // 2]
        self._seqs.append(seq)
        self._instants.append(now)

    def get(self, seq: int) -> Instant | None:
        """Return a reading from before message ``seq`` was sent; None if this connection has no such reading."""
        at = bisect_right(self._seqs, seq)
        return self._instants[at - 1] if at else None
