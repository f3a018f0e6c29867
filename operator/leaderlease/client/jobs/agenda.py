"""The times at which the jobs of a process look for a due tick. One timer serves them all, by the wall clock."""

import asyncio
import heapq
import random
from collections.abc import Callable
from contextlib import suppress
from typing import Final

CLOCK_S: Final = 5.0
"""How often the wall clock is read while nothing is due. It can jump."""


class Agenda:
    """Names with a Unix time. Those of one time come in a random order, so that replicas begin with different jobs."""

    def __init__(self, wall_s: Callable[[], float]) -> None:
        self._wall_s = wall_s
        self._heap: list[tuple[float, float, str]] = []
        self._changed = asyncio.Event()
        self._seen_s = wall_s()

    def now_s(self) -> float:
        """Read the clock. If it was set back, all names come at once, because their times may be far too late."""
        now_s = self._wall_s()
        if now_s < self._seen_s:
            self._heap = sorted((0.0, chance, name) for _, chance, name in self._heap)
            self._changed.set()
        self._seen_s = now_s
        return now_s

    def put(self, name: str, at_s: float = 0.0) -> None:
        """Add a name that is not on the agenda."""
        heapq.heappush(self._heap, (at_s, random.random(), name))
        if self._heap[0][2] == name:
            self._changed.set()

    def discard(self, name: str) -> None:
        """Remove a name, if it is on the agenda."""
        self._heap = sorted(item for item in self._heap if item[2] != name)

    async def wait(self) -> None:
        """Wait until the time of a name has come."""
        while (left_s := self._left_s()) > 0:
            self._changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, CLOCK_S)):
                    await self._changed.wait()

    def pop(self) -> str | None:
        """Remove and return the name with the earliest time, if that has come."""
        return None if self._left_s() > 0 else heapq.heappop(self._heap)[2]

    def _left_s(self) -> float:
        now_s = self.now_s()
        return self._heap[0][0] - now_s if self._heap else CLOCK_S
