"""Logs the requests that are refused because a limit is reached."""

import logging
import math
import time
from typing import Final

from leaderlease.base.http.messages import HttpError

QUIET_S: Final = 60.0
"""A limit gets another warning only after it has refused nothing for this long."""

log = logging.getLogger("leaderlease.wire.http")


class Overloads:
    """Remembers when each limit last refused a request."""

    def __init__(self) -> None:
        self._refused_at_s: dict[str, float] = {}

    def refusal(self, status: int, limit: str) -> HttpError:
        """Return the error for a request. ``limit`` describes the limit, and must quote nothing from the request."""
        now_s = time.monotonic()
        if now_s - self._refused_at_s.get(limit, -math.inf) >= QUIET_S:
            log.warning("refusing HTTP requests with status %d: %s", status, limit)
        self._refused_at_s[limit] = now_s
        return HttpError(status, limit)
