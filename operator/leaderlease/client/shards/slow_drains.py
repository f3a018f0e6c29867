"""Warns of shards that are asked to move but are not released, for both SDKs and the sidecar (P16)."""

import asyncio
import logging
from collections.abc import Iterable
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.client.lease import Lease

SLOW_DRAIN_S: Final = 10.0

logger = logging.getLogger("leaderlease.lease")


class SlowDrains:
    """The drains of one set. There is one warning, until no drain is slow any more.

    Args:
        advice: What the application must do to end a drain.
    """

    def __init__(self, name: str, advice: str) -> None:
        self._name = name
        self._advice = advice
        self._since_s: dict[Lease, float] = {}
        self._is_reported = False

    def check(self, draining: Iterable[Lease]) -> None:
        """Note the shards that are still held although their work should end. Call this about once a second."""
        now_s = asyncio.get_running_loop().time()
        self._since_s = {lease: self._since_s.get(lease, now_s) for lease in draining}
        slow = [lease for lease, since_s in self._since_s.items() if now_s - since_s >= SLOW_DRAIN_S]
        if slow and not self._is_reported:
            logger.warning(
                "%s%s: still draining after %g s; no other candidate can take over until %s",
                slow[0].name,
                f" and {len(slow) - 1} more" if slow[1:] else "",
                SLOW_DRAIN_S,
                self._advice,
                extra=about(self._name, holder=slow[0].identity),
            )
        elif self._is_reported and not slow:
            logger.info("%s: the slow drains have ended", self._name, extra=about(self._name))
        self._is_reported = bool(slow)
