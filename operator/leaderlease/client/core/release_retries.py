"""Schedules further releases of a nonce that was released or given up after its client had left a node (S5).

That node may still propose the nonce, and its value can be chosen after the first release: as a new term, or as the
released term under a higher ballot. Only the client can end it: a node cannot tell it from a lease whose holder has
died.

These releases name no term. So a nonce belongs here only if this client has created it, and nobody works under it.
"""

from typing import Final

from leaderlease.client.core.clock import Instant
from leaderlease.client.core.deadline_timers import DeadlineTimers

PAUSE_FIRST_MS: Final = 1_000
PAUSE_LAST_MS: Final = 32_000
"""The pauses between the releases double from the first to the last, which is about a minute in all."""
LEFTOVERS_MAX: Final = 4_096
"""Maximum number of nonces that are released again. Further ones get only their first release."""
RELEASED_MAX: Final = LEFTOVERS_MAX // 2
"""The limit for a nonce that its holder has released. Many such nonces leave room for those that were given up."""


class ReleaseRetries:
    """The nonces for which something may still be won."""

    def __init__(self) -> None:
        self._pending: dict[str, tuple[str, int]] = {}
        """By nonce: the name of the lease, and the current pause."""
        self._timers: DeadlineTimers[str] = DeadlineTimers()

    def __contains__(self, nonce: str) -> bool:
        return nonce in self._pending

    def add(self, name: str, nonce: str, now: Instant, *, limit: int = LEFTOVERS_MAX) -> None:
        """Schedule the releases of a nonce, unless they are scheduled already, or those of ``limit`` others are."""
        if nonce not in self._pending and len(self._pending) < limit:
            self._pause(name, nonce, PAUSE_FIRST_MS, now)

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until the next release, or infinity."""
        return self._timers.due_ms(now)

    def take(self, now: Instant) -> list[tuple[str, str, int]]:
        """Return the name, the nonce and the preceding pause of each release that is due."""
        due = []
        for nonce in self._timers.take(now):
            name, pause_ms = self._pending.pop(nonce)
            due.append((name, nonce, pause_ms))
            if pause_ms < PAUSE_LAST_MS:
                self._pause(name, nonce, 2 * pause_ms, now)
        return due

    def _pause(self, name: str, nonce: str, pause_ms: int, now: Instant) -> None:
        self._pending[nonce] = (name, pause_ms)
        self._timers.set(nonce, now, pause_ms)
