"""The work queue.

It deduplicates keys, serves urgent ones first, and retries failures with backoff. Only one worker at a time processes a
key.
"""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, TypeVar

BACKOFF_FIRST_S: Final = 0.2
BACKOFF_MAX_S: Final = 30.0
"""Bounds of the pause after a failure of a key; doubles with each consecutive failure; jittered."""

Key = TypeVar("Key", bound=Hashable)


class Queue(Generic[Key]):
    """A set of dirty keys, handed to workers in the order in which they became dirty, the urgent ones before all."""

    def __init__(self) -> None:
        self._ready: deque[Key] = deque()
        self._urgent: dict[Key, None] = {}
        """Changed keys in the order in which they became urgent, including those being processed."""
        self._dirty: set[Key] = set()
        self._busy: set[Key] = set()
        self._failures: dict[Key, int] = {}
        self._delayed: dict[Key, asyncio.TimerHandle] = {}
        self._routine: set[Key] = set()
        """Keys delayed for a routine check instead of a failure. They do not count towards the queue length."""
        self._wake = asyncio.Event()

    def __len__(self) -> int:
        return len(self._dirty) + len(self._delayed) - len(self._routine)

    @property
    def is_urgent_waiting(self) -> bool:
        """An urgent key waits for a worker."""
        return any(key not in self._busy for key in self._urgent)

    def add(self, key: Key, *, is_urgent: bool = False) -> None:
        """Add a key, to be processed now; this ends a pause of its backoff.

        Args:
            key: The key.
            is_urgent: It comes before all keys that are not urgent, however long those have waited.
        """
        handle = self._delayed.pop(key, None)
        self._routine.discard(key)
        if handle is not None:
            handle.cancel()
        if is_urgent:
            self._urgent[key] = None
        if key in self._dirty:
            return
        self._dirty.add(key)
        if key not in self._busy:
            self._ready.append(key)
            self._wake.set()

    def add_later(self, key: Key, delay_s: float, *, is_routine: bool = False) -> None:
        """Add a key after a delay, unless it is already queued, or scheduled for an earlier time.

        Args:
            key: The key.
            delay_s: The pause.
            is_routine: This is a periodic check, not a retry after a failure.
        """
        loop, scheduled = asyncio.get_running_loop(), self._delayed.get(key)
        at_s = loop.time() + delay_s
        if key in self._dirty or (scheduled is not None and scheduled.when() <= at_s):
            return
        if scheduled is not None:
            scheduled.cancel()
        if not is_routine:
            self._routine.discard(key)
        elif scheduled is None:
            self._routine.add(key)
        self._delayed[key] = loop.call_at(at_s, self._due, key)

    def _due(self, key: Key) -> None:
        self._delayed.pop(key, None)
        self.add(key)

    async def work(self, look: Callable[[Key], Awaitable[float | None]]) -> None:
        """Process keys until cancelled. Several workers may run this concurrently.

        Args:
            look: Processes a key. Returns None on success, otherwise the shortest pause in seconds before the next try.
        """
        while True:
            while not self._ready:
                self._wake.clear()
                await self._wake.wait()
            key = self._take()
            self._dirty.discard(key)
            self._busy.add(key)
            try:
                pause_s = await look(key)
            finally:
                self._busy.discard(key)
            if key in self._dirty:
                self._ready.append(key)
                self._wake.set()
            if pause_s is None:
                self._failures.pop(key, None)
            else:
                self.add_later(key, max(pause_s, self._backoff_s(key)))

    def _take(self) -> Key:
        for key in self._urgent:
            if key not in self._busy:
                del self._urgent[key]
                self._ready.remove(key)
                return key
        return self._ready.popleft()

    def _backoff_s(self, key: Key) -> float:
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        limit_s = min(BACKOFF_MAX_S, BACKOFF_FIRST_S * 2 ** min(failures, 16))
        return float(limit_s * random.uniform(0.5, 1.0))

    def stop(self) -> None:
        """Forget all keys that wait."""
        for handle in self._delayed.values():
            handle.cancel()
        self._delayed.clear()
        self._routine.clear()
        self._dirty.clear()
        self._urgent.clear()
        self._ready.clear()
