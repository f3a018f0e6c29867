"""Which route a session dials next, and when. Pure.

Rule 1: routes are tried in order, and attempts overlap: each has a head start, which ends early if it fails. After a
        rolling restart, DNS caches can hold the old addresses of all nodes, and one timeout each would outlast a lease.
Rule 2: a holder starts an attempt on every route before its leases end, so their order cannot cost a lease.
Rule 3: a route that has failed waits for the next turn. A turn begins after a random pause that doubles. A holder's
        pause fits into the time that it has left, and does not wait for attempts that hang.
Rule 4: a client's only endpoint may be a load balancer, so a holder dials it several times.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final

from leaderlease.backoff import doubled, jittered
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.transport.routes import Route, Routes

BACKOFF_FIRST_MS: Final = 50
BACKOFF_MAX_MS: Final = 2_000
"""Bounds of the random pause between two turns."""
HEAD_START_MIN_MS: Final = 10
HEAD_START_MAX_MS: Final = 500
"""Bounds of a holder's head start."""
SAME_ENDPOINT_MAX: Final = 3
"""Attempts at the same time on the only endpoint of a holder."""


class Dialing:
    """The turns of one session.

    Args:
        first: The route with which the order begins.
        chance: Returns a random number in [0, 1).
        on_all_failed: Called at the end of a turn in which every route has failed.
    """

    def __init__(
        self, routes: Routes, first: Route, chance: Callable[[], float], on_all_failed: Callable[[], None]
    ) -> None:
        self._routes = routes
        self._first = first
        self._chance = chance
        self._on_all_failed = on_all_failed
        self._failed: set[Route] = set()
        self._turn = 0
        self._wait: tuple[Instant, float] | None = None
        self._is_pausing = False

    def begin(self, first: Route) -> None:
        """Forget all failures, because the connection on this route has worked for a while."""
        self._first = first
        self._turn = 0
        self._wait = None
        self._is_pausing = False
        self._failed.clear()

    def found(self) -> None:
        """Forget which routes have failed, because a node has renewed. The next search may need any of them."""
        self._failed.clear()

    def failed(self, route: Route) -> None:
        """Record a failure, which ends the head start."""
        self._failed.add(route)
        if not self._is_pausing:
            self._wait = None

    def give_head_start(self, within_ms: float, now: Instant) -> None:
        """Let a holder's connection that exists already go first, as if it were an attempt."""
        self._wait = (now, _holders(within_ms / len(self._routes.in_order(self._first))))

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``next`` may have a route."""
        return 0.0 if self._wait is None else self._wait[1] - elapsed_ms(self._wait[0], now)

    def next(
        self, busy: Sequence[Route], current: Route | None, within_ms: float, now: Instant, *, is_holder: bool
    ) -> Route | None:
        """Return the route to dial now, if any.

        Args:
            busy: The routes of all attempts and new connections.
            current: The route of the current connection. It is dialed again last: only that connection may be broken.
            within_ms: The time in which all attempts should start.
        """
        if self.due_ms(now) > 0:
            return None
        if self._is_pausing:
            self._is_pausing = False
            self._failed.clear()
        order = self._routes.in_order(self._first)
        untried = (one for one in order if one not in self._failed)
        free = [one for one in untried for _ in range(busy.count(one), self._connection_limit(one, is_holder))]
        wait_ms = within_ms / max(1, len(free) if is_holder else len(order))
        if is_holder:
            wait_ms = _holders(wait_ms)
        if free:
            self._wait = (now, wait_ms)
            return min(free, key=lambda one: busy.count(one) + (one == current))
        has_all_failed = self._failed.issuperset(order)
        if has_all_failed or (is_holder and self._failed):
            self._pause(now, max(BACKOFF_FIRST_MS, wait_ms / 2) if is_holder else BACKOFF_MAX_MS)
        else:
            self._wait = (now, wait_ms if is_holder else math.inf)
        if has_all_failed:
            self._on_all_failed()
        return None

    def _connection_limit(self, route: Route, is_holder: bool) -> int:
        return SAME_ENDPOINT_MAX if is_holder and self._routes.own == (route,) else 1

    def _pause(self, now: Instant, most_ms: float) -> None:
        self._turn += 1
        pause_ms = doubled(self._turn, first=BACKOFF_FIRST_MS, longest=most_ms)
        self._wait = (now, jittered(pause_ms, chance=self._chance()))
        self._is_pausing = True


def _holders(head_start_ms: float) -> float:
    return min(HEAD_START_MAX_MS, max(HEAD_START_MIN_MS, head_start_ms))
