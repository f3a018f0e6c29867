"""Pure logic that decides which node address (route) a session connects to next, and when.

- Routes are tried in order, with overlapping attempts. Each attempt starts after a short delay, or as soon as the
  previous attempt fails. After a rolling restart, DNS caches can hold stale addresses for all nodes, and waiting for
  each attempt to time out would take longer than a lease lasts.
- A lease holder tries every route before its leases expire, so the order of routes cannot cause a lost lease.
- A failed route is not retried until the next pass over all routes. Passes are separated by exponential backoff with
  jitter. A lease holder limits the backoff to the time left on its leases, and does not wait for hung attempts.
- If only one endpoint is configured, it may be a load balancer, so each pass tries it several times.
"""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from leaderlease.base.backoff import doubled, jittered
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.transport.routes import Route, Routes

BACKOFF_FIRST_MS: Final = 50
BACKOFF_MAX_MS: Final = 2_000
"""Bounds of the random backoff between two passes over all routes."""
HEAD_START_MIN_MS: Final = 10
HEAD_START_MAX_MS: Final = 500
"""The minimum and maximum delay by which a lease holder staggers its concurrent connection attempts."""
SAME_ENDPOINT_MAX: Final = 3
"""The number of connection attempts in one pass if only one endpoint is configured."""


class Dialing:
    """Schedules a session's connection attempts, making repeated passes over all node addresses (routes).

    Args:
        first: The route to try first.
        chance: A function that returns a random number in [0, 1).
        on_all_failed: Called after a pass in which every route failed.
        is_pinned: Whether a single endpoint is known to be one node.
    """

    def __init__(
        self,
        routes: Routes,
        first: Route,
        chance: Callable[[], float],
        on_all_failed: Callable[[Instant], None],
        *,
        is_pinned: bool = False,
    ) -> None:
        self._is_pinned = is_pinned
        self._routes = routes
        self._first = first
        self._chance = chance
        self._on_all_failed = on_all_failed
        self._failed: Counter[Route] = Counter()
        self._turn = 0
        self._wait: tuple[Instant, float] | None = None
        self._is_pausing = False

    def begin(self, first: Route) -> None:
        """Reset the backoff and the recorded failures once the connection to ``first`` has proved stable."""
        self._first = first
        self._turn = 0
        self._wait = None
        self._is_pausing = False
        self._failed.clear()

    def found(self) -> None:
        """Clear the recorded failures after a successful renewal, so that the next failover can try every address."""
        self._failed.clear()

    def failed(self, route: Route) -> None:
        """Record a failed connection attempt, so that the next address can be tried without delay."""
        self._failed[route] += 1
        if not self._is_pausing:
            self._wait = None

    def give_head_start(self, within_ms: float, now: Instant) -> None:
        """Delay the next connection attempt to give the currently connected node time to respond.

        The delay is the same as the delay between two connection attempts.
        """
        self._wait = (now, _holders(within_ms / len(self._routes.in_order(self._first))))

    def delay(self, wait_ms: float, now: Instant) -> None:
        """Start the next attempt of this pass after ``wait_ms``, or as soon as an attempt fails."""
        if not self._is_pausing:
            self._wait = (now, wait_ms)

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until the next connection attempt may start."""
        return 0.0 if self._wait is None else self._wait[1] - elapsed_ms(self._wait[0], now)

    def next(
        self,
        busy: Sequence[Route],
        current: Route | None,
        within_ms: float,
        now: Instant,
        *,
        is_holder: bool,
        skips_current: bool = False,
    ) -> Route | None:
        """Return the route to connect to now, or None if no connection attempt is due.

        Args:
            busy: The routes that have an attempt in progress.
            current: The current connection's route. It is tried last rather than skipped, because the node may be
                healthy even if that connection is broken.
            within_ms: The time within which every route should be tried.
            skips_current: Whether the current connection is so new that it counts as an attempt of this pass.
        """
        if self.due_ms(now) > 0:
            return None
        if self._is_pausing:
            self._is_pausing = False
            self._failed.clear()
        order = self._routes.in_order(self._first)
        tried = self._failed + Counter([*busy, current] if skips_current and current is not None else busy)
        free = [one for one in order for _ in range(tried[one], self._attempts_max(one))]
        wait_ms = within_ms / max(1, len(free) if is_holder else sum(map(self._attempts_max, order)))
        if is_holder:
            wait_ms = _holders(wait_ms)
        if free:
            if is_holder and self._failed and len(free) == 1:
                # If this last attempt hangs, there must be time left for the next pass.
                wait_ms = min(wait_ms, BACKOFF_FIRST_MS)
            self._wait = (now, wait_ms)
            return min(free, key=lambda one: tried[one] + (one == current))
        has_all_failed = not busy
        if has_all_failed or (is_holder and self._failed):
            self._pause(now, max(BACKOFF_FIRST_MS, wait_ms / 2) if is_holder else BACKOFF_MAX_MS)
        else:
            self._wait = (now, wait_ms if is_holder else math.inf)
        if has_all_failed:
            self._on_all_failed(now)
        return None

    def _attempts_max(self, route: Route) -> int:
        return SAME_ENDPOINT_MAX if self._routes.own == (route,) and not self._is_pinned else 1

    def _pause(self, now: Instant, most_ms: float) -> None:
        self._turn += 1
        pause_ms = doubled(self._turn, first=BACKOFF_FIRST_MS, longest=most_ms)
        self._wait = (now, jittered(pause_ms, chance=self._chance()))
        self._is_pausing = True


def _holders(head_start_ms: float) -> float:
    return min(HEAD_START_MAX_MS, max(HEAD_START_MIN_MS, head_start_ms))
