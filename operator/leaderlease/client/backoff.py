"""Says why a term has ended early, and paces the next one, for ``elect`` and ``shards``, which catch ``LeaseLost``."""

import logging
import math
import random
import traceback
from collections.abc import Hashable
from typing import Final

from leaderlease.base.backoff import grown, jittered
from leaderlease.base.log_fields import Extra, about
from leaderlease.client.lease import Grant, Lease

LOST_PAUSE_S: Final = 0.05
"""Delay before campaigning again after losing the lease, so that other candidates go first."""
SPACING_FIRST_S: Final = 0.5
SPACING_MAX_S: Final = 30.0
"""Bounds of the time from the start of a term that its work gave up to the next campaign. It doubles each time."""
QUIET_S: Final = 600.0
"""A cause gets another warning only after it was absent for this long."""

logger = logging.getLogger("leaderlease.lease")


class CampaignBackoff:
    """The terms of one call of ``elect`` or ``shards``.

    Work gives a term up by raising ``LeaseLost`` while its lease is valid: ``check`` needed too much time, or another
    lease was lost. That can happen at once in every term.
    """

    def __init__(self) -> None:
        self._began_s: dict[str, float] = {}
        self._spacing_s: dict[str, float] = {}
        self._seen_s: dict[Hashable, float] = {}

    def begin(self, lease: Lease) -> None:
        """Record that a term was granted."""
        self._began_s[lease.name] = _now_s(lease)

    def end(self, lease: Lease, error: BaseException | None) -> float:
        """Log why a term has ended, and return the seconds until the next campaign for that lease.

        Args:
            lease: A lease whose block was left.
            error: The ``LeaseLost`` or the group of them that has left the block, if any.
        """
        lasted_s = _now_s(lease) - self._began_s.pop(lease.name)
        spacing_s = self._spacing_s.pop(lease.name, 0.0)
        grant = Grant.of(lease)
        if grant.is_lost:
            self._log(lease, "lost", f"{grant.loss()} (the candidate tries again)")
            return LOST_PAUSE_S
        if error is None or grant.step_down_requested.is_set():
            fields = _about(lease)
            logger.info("%s: stepped down from term %d", lease.name, lease.term, extra=fields)
            return LOST_PAUSE_S
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        # The text differs in every term. The place of a failed `check` is its caller.
        place = tuple((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))[-3:]
        self._log(
            lease,
            place,
            f"{lease.name}: the work has raised LeaseLost although its lease was valid: {error} "
            "(the candidate tries again after a growing pause)",
        )
        spacing_s = grown(spacing_s if lasted_s < SPACING_MAX_S else 0.0, first=SPACING_FIRST_S, longest=SPACING_MAX_S)
        self._spacing_s[lease.name] = spacing_s
        return max(LOST_PAUSE_S, jittered(spacing_s, chance=random.random()) - lasted_s)

    def _log(self, lease: Lease, cause: Hashable, text: str) -> None:
        now_s = _now_s(lease)
        level = logging.INFO if now_s - self._seen_s.get(cause, -math.inf) < QUIET_S else logging.WARNING
        self._seen_s = {one: at_s for one, at_s in self._seen_s.items() if now_s - at_s < QUIET_S} | {cause: now_s}
        logger.log(level, "%s", text, extra=_about(lease))


def log_stray_cancellation(name: str, field: str, error: BaseException) -> None:
    """Log that work has raised ``CancelledError`` by itself. Nothing reports a task that ends with that exception."""
    text = "%s: %s has raised CancelledError although it was not cancelled, so this candidate stops competing"
    logger.error(text, name, field, exc_info=error, extra=about(name))


def _about(lease: Lease) -> Extra:
    return about(lease.name, term=lease.term, holder=lease.identity)


def _now_s(lease: Lease) -> float:
    return Grant.of(lease).clock().raw_ms / 1000
