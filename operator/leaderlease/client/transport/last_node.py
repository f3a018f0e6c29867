"""Remembers, for the short-lived clients of one process, which node has answered last.

Each call of a scheduled job has its own client. Without this memory, each would first wait for the same frozen node.
"""

from functools import lru_cache
from typing import Final

from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.transport.routes import Route

KEPT_MS: Final = 300_000
"""How long a node keeps its place. Then the first endpoint gets its clients back, because it may be the nearest."""
LISTS_MAX: Final = 16
"""For how many lists of endpoints a process remembers a node."""


class LastNode:
    """The node that has answered last, of one list of endpoints.

    It is only a hint, which is replaced in one assignment. So threads need no lock, and a fork can inherit none.
    """

    def __init__(self, routes: tuple[Route, ...]) -> None:
        self._routes = routes
        self._last: tuple[Route, Instant] | None = None

    def route(self, now: Instant) -> Route | None:
        """Return the route at which a new client should begin, or None if it should keep its own order."""
        last = self._last
        return last[0] if last is not None and elapsed_ms(last[1], now) < KEPT_MS else None

    def answered(self, route: Route, now: Instant) -> None:
        """Record an answer. A new client knows no learned route, so such a route is ignored."""
        if route in self._routes and route != self.route(now):
            self._last = (route, now)


@lru_cache(maxsize=LISTS_MAX)
def last_node(routes: tuple[Route, ...]) -> LastNode:
    """Return this process's memory for a list of endpoints."""
    return LastNode(routes)
