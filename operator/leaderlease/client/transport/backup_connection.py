"""Decides when, and to which node, a lease holder opens an idle backup connection. Performs no I/O.

A TLS handshake takes milliseconds on both sides. Without backup connections, a node failure would cause hundreds of
simultaneous handshakes, and leases could expire before the handshakes complete. One is enough, and a cheaper key
exchange would override the host's TLS policy.

- The backup connection is opened only while the current node is healthy, after a random delay that doubles with each
  attempt.
- Sessions in the same process stagger their attempts, so that the handshakes do not delay renewals.
"""

import math
from collections.abc import Callable
from typing import Final

from leaderlease.base.backoff import doubled
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.transport.routes import Route, Routes

PAUSE_FIRST_MS: Final = 3_000
PAUSE_MAX_MS: Final = 60_000
"""Bounds of the backoff before a connection attempt. Jitter shortens the delay by up to two thirds."""
TURN_MS: Final = 50
"""Minimum interval between attempts to open reserve connections within one process."""


class DialSchedule:
    """Staggers the connection attempts of all sessions in a process by assigning time slots."""

    def __init__(self) -> None:
        self._free_ms = -math.inf

    def take(self, now: Instant) -> float:
        """Reserve the next time slot for a connection attempt, and return the milliseconds until the slot starts.

        Concurrent threads may receive the same slot, which is harmless.
        """
        at_ms = max(self._free_ms, now.boot_ms)
        self._free_ms = at_ms + TURN_MS
        return at_ms - now.boot_ms


class BackupConnection:
    """Schedules a session's attempts to open an idle backup connection.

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
        """Reset the backoff after the backup connection has proved stable."""
        self._attempts = 0

    def cancel(self) -> None:
        """Cancel the scheduled connection attempt."""
        self._wait = None
        self._has_turn = False

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``next`` must be called again, or infinity if no attempt is planned."""
        return math.inf if self._wait is None else self._wait[1] - elapsed_ms(self._wait[0], now)

    def next(self, current: Route, now: Instant) -> Route | None:
        """Return the node address for the backup connection if a connection attempt is due, or None otherwise.

        If no attempt is scheduled, this call schedules one. Successive attempts cycle through all addresses except
        ``current``.
        """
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
