"""Timers that schedule each lease's next deadline check. Updating a timer does not scan the other leases.

Rule: an alarm may fire early, but never late. It fires as soon as either of the client's two clocks reaches the
deadline (see ``clock``). After an early check the alarm is set again, so renewals do not need to update it.
"""

import heapq
import math
from typing import Final, Generic, TypeVar

from leaderlease.client.core.clock import Instant

T = TypeVar("T")
STALE_MIN: Final = 64
"""The number of stale heap entries that is always tolerated.

Beyond this number, stale entries are purged once they outnumber the live entries.
"""


class Alarms(Generic[T]):
    """A collection of deadline timers, with at most one timer per object."""

    def __init__(self) -> None:
        self._boot: list[tuple[float, int, T]] = []
        self._raw: list[tuple[float, int, T]] = []
        self._numbers: dict[T, int] = {}
        self._number = 0

    def set(self, who: T, now: Instant, after_ms: float) -> None:
        """Schedule an alarm for ``who`` in ``after_ms`` milliseconds, replacing any existing alarm.

        If ``after_ms`` is infinite, the alarm is cancelled.
        """
        if after_ms == math.inf:
            self._numbers.pop(who, None)
            return
        self._number += 1
        self._numbers[who] = self._number
        heapq.heappush(self._boot, (now.boot_ms + after_ms, self._number, who))
        heapq.heappush(self._raw, (now.raw_ms + after_ms, self._number, who))
        if len(self._boot) + len(self._raw) > 4 * len(self._numbers) + STALE_MIN:
            for heap in (self._boot, self._raw):
                heap[:] = [entry for entry in heap if self._is_set(entry)]
                heapq.heapify(heap)

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until the next alarm fires, or infinity if none is set."""
        due = math.inf
        for heap, reading in ((self._boot, now.boot_ms), (self._raw, now.raw_ms)):
            while heap and not self._is_set(heap[0]):
                heapq.heappop(heap)
            if heap:
                due = min(due, heap[0][0] - reading)
        return due

    def take(self, now: Instant) -> list[T]:
        """Return the objects whose alarms have fired, and clear those alarms."""
        found = []
        for heap, reading in ((self._boot, now.boot_ms), (self._raw, now.raw_ms)):
            while heap and (heap[0][0] <= reading or not self._is_set(heap[0])):
                entry = heapq.heappop(heap)
                if self._is_set(entry):
                    del self._numbers[entry[2]]
                    found.append(entry[2])
        return found

    def _is_set(self, entry: tuple[float, int, T]) -> bool:
        return self._numbers.get(entry[2]) == entry[1]
