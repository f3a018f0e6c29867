"""Warns that a declaration has overridden the duration that a candidate asked for."""

import logging
from typing import Final

from leaderlease.log_fields import about
from leaderlease.parsing.names import split_part
from leaderlease.parsing.times import format_duration

REPORTED_MAX: Final = 1_000
"""Maximum number of declarations that one client warns about."""

logger = logging.getLogger("leaderlease.lease")


def why_ignored(*, asked_ms: int | None, granted_ms: int | None) -> str:
    """Return the text of the warning."""
    return (
        f"duration {format_duration(asked_ms)} is ignored, because the lease is declared with the duration "
        f"{format_duration(granted_ms)}"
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
