"""When a holder opens the idle connection that it keeps in reserve, and to which node. Pure.

A TLS handshake costs milliseconds on both sides. When a node fails, hundreds of them at once would outlast a lease.

Rule 1: it is opened after a random pause, which doubles with each attempt, and only while the current node works.
Rule 2: the sessions of one process take turns, so that their handshakes delay no renewal.
"""

import math
from collections.abc import Callable
from typing import Final

from leaderlease.backoff import doubled
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.transport.routes import Route, Routes

PAUSE_FIRST_MS: Final = 3_000
PAUSE_MAX_MS: Final = 60_000
"""Bounds of the pause before an attempt. It takes from a third of this to all of it."""
TURN_MS: Final = 50
"""Time between two attempts of one process."""


class DialSchedule:
    """The times at which the sessions of one process may dial (rule 2)."""

    def __init__(self) -> None:
        self._free_ms = -math.inf

    def take(self, now: Instant) -> float:
        """Return the milliseconds until the caller's turn. Threads that race here only share a turn."""
        at_ms = max(self._free_ms, now.boot_ms)
        self._free_ms = at_ms + TURN_MS
        return at_ms - now.boot_ms


class Reserve:
    """The attempts of one session.

    Args:
        chance: Returns a random number in [0, 1).
    """

    def __init__(self, routes: Routes, turns: DialSchedule, chance: Callable[[], float]) -> None:
        self._routes = routes
        self._turns = turns
        self._chance = chance
        self._attempts = 0
        self._wait: tuple[Instant, float] | None = None
        self._has_turn = False

    def found(self) -> None:
        """Record that a connection is in reserve, and has lasted."""
        self._attempts = 0

    def cancel(self) -> None:
        """Forget the planned attempt."""
        self._wait = None
        self._has_turn = False

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``next`` must be called again, or infinity if no attempt is planned."""
        return math.inf if self._wait is None else self._wait[1] - elapsed_ms(self._wait[0], now)

    def next(self, current: Route, now: Instant) -> Route | None:
        """Plan an attempt, and return its route when it is due. Each attempt takes the next route."""
        if self._wait is None:
            pause_ms = doubled(self._attempts, first=PAUSE_FIRST_MS, longest=PAUSE_MAX_MS)
            self._wait = (now, pause_ms * (1 + 2 * self._chance()) / 3)
        if self.due_ms(now) <= 0 and not self._has_turn:
            self._wait = (now, self._turns.take(now))
            self._has_turn = True
        if self.due_ms(now) > 0:
            return None
        self.cancel()
        others = [route for route in self._routes.in_order(current) if route != current]
        self._attempts += 1
        return others[(self._attempts - 1) % len(others)] if others else None
