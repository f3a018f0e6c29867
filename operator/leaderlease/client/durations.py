"""Warnings about the duration of a lease: a declaration has overridden it, or it is too short for a job."""

import logging
import math
from typing import Final

from leaderlease.base.bounds import DURATION_MAX_MS
from leaderlease.base.log_fields import about
from leaderlease.base.parsing.names import split_part
from leaderlease.base.parsing.times import format_duration
from leaderlease.conventions.sets import JOB_DURATION_S

REPORTED_MAX: Final = 1_000
"""Maximum number of declarations that one client warns about."""
STALL_FACTOR: Final = 3
"""How many stalls fit into the duration that is advised. A stall can begin just before a renewal is due."""

logger = logging.getLogger("leaderlease.lease")


def why_ignored(*, asked_ms: int | None, granted_ms: int | None) -> str:
    """Return the text of the warning."""
    return (
        f"duration {format_duration(asked_ms)} is ignored, because the lease is declared with the duration "
        f"{format_duration(granted_ms)}"
    )


def after_stall(name: str, *, stall_s: float, duration_s: float) -> str:
    """Return the warning about a job that has lost its lease because its own process stalled."""
    steps = math.ceil(max(STALL_FACTOR * stall_s, 2 * duration_s) / JOB_DURATION_S)
    longer = format_duration(min(steps * JOB_DURATION_S * 1_000, DURATION_MAX_MS))
    declared, key = split_part(name)
    return (
        f"the lease of {duration_s:g} s was lost, because this process stalled for {stall_s:.1f} s, so another process "
        "can run the job again. The job may have kept the GIL, or the process got no CPU time. Declare a longer "
        f"duration: `leaderlease declare {declared}{' --keys' if key else ''} --duration {longer}`, or "
        f"`leaseDuration: {longer}` in the LeaderLease"
    )


class IgnoredDurations:
    """Logs one warning for each declaration, however many of its keys are locked."""

    def __init__(self) -> None:
        self.is_quiet = False
        self._reported: set[str] = set()

    def report(self, name: str, *, asked_ms: int | None, granted_ms: int | None) -> None:
        """Record that a lease was granted with another duration."""
        declared, _ = split_part(name)
        if not self.is_quiet and declared not in self._reported and len(self._reported) < REPORTED_MAX:
            self._reported.add(declared)
            logger.warning("%s: %s", declared, why_ignored(asked_ms=asked_ms, granted_ms=granted_ms), extra=about(name))
