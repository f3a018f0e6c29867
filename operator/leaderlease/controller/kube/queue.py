"""The work queue.

It deduplicates keys, serves urgent ones first, and retries failures with backoff. Only one worker at a time processes a
key.

Rule 1: tenants take turns, so a tenant with many keys does not delay one with few.
Rule 2: the urgent keys of other tenants come first for a bounded time only.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, TypeVar

from leaderlease.backoff import doubled, jittered

BACKOFF_FIRST_S: Final = 0.2
BACKOFF_MAX_S: Final = 30.0
"""Bounds of the pause after a failure of a key; doubles with each consecutive failure; jittered."""
GIVE_WAY_MAX_S: Final = 2.0
"""The bound of rule 2."""

Key = TypeVar("Key", bound=Hashable)
QueueKey = tuple[str, str, str]
"""The operator's keys: (``lease``, ``quorum``, ``nodes``, ``pod`` or ``role``, namespace, name)."""


class _Tenant(Generic[Key]):
    """The keys of one tenant that wait or are being processed.

    Attributes:
        since_s: Since when it has had such keys.
        dirty: The keys to process, in the order in which they were added.
        urgent: The urgent ones among them, in the order in which they became urgent.
    """

    def __init__(self) -> None:
        self.since_s = time.monotonic()
        self.dirty: dict[Key, None] = {}
        self.urgent: dict[Key, None] = {}
        self.busy: set[Key] = set()

    @property
    def has_waited(self) -> bool:
        """It no longer gives way to other tenants (rule 2)."""
        return time.monotonic() >= self.since_s + GIVE_WAY_MAX_S

    def first(self, *, is_urgent: bool) -> Key | None:
        """Return the next key for a worker; None if there is none."""
        return next((key for key in (self.urgent if is_urgent else self.dirty) if key not in self.busy), None)


class Queue(Generic[Key]):
    """A set of dirty keys. Those of one tenant are handed out in their order, the urgent ones before all.

    Args:
        tenant_of: Returns the tenant of a key.
    """

    def __init__(self, tenant_of: Callable[[Key], str] = lambda key: "") -> None:
        self._tenant_of = tenant_of
        self._tenants: dict[str, _Tenant[Key]] = {}
        """In the order of their turns."""
        self._failures: dict[Key, int] = {}
        self._delayed: dict[Key, asyncio.TimerHandle] = {}
        self._routine: set[Key] = set()
        """Keys delayed for a routine check instead of a failure. They do not count towards the queue length."""
        self._wake = asyncio.Event()

    def __len__(self) -> int:
        return sum(len(tenant.dirty) for tenant in self._tenants.values()) + len(self._delayed) - len(self._routine)

    def must_give_way(self, key: Key) -> bool:
        """Return whether the worker of a key should leave what is not urgent, because an urgent key waits."""
        own = self._tenants.get(self._tenant_of(key))
        tenants = [own] if own is not None and own.has_waited else self._tenants.values()
        return any(tenant.first(is_urgent=True) is not None for tenant in tenants)

    def add(self, key: Key, *, is_urgent: bool = False) -> None:
        """Add a key, to be processed now; this ends a pause of its backoff.

        Args:
            key: The key.
            is_urgent: It comes before the keys that are not urgent.
        """
        handle = self._delayed.pop(key, None)
        self._routine.discard(key)
        if handle is not None:
            handle.cancel()
        name = self._tenant_of(key)
        tenant = self._tenants.get(name) or self._tenants.setdefault(name, _Tenant())
        tenant.dirty[key] = None
        if is_urgent:
            tenant.urgent[key] = None
        self._wake.set()

    def add_later(self, key: Key, delay_s: float, *, is_routine: bool = False) -> None:
        """Add a key after a delay, unless it is already queued, or scheduled for an earlier time.

        Args:
            key: The key.
            delay_s: The pause.
            is_routine: This is a periodic check, not a retry after a failure.
        """
        loop = asyncio.get_running_loop()
        scheduled = self._delayed.get(key)
        at_s = loop.time() + delay_s
        tenant = self._tenants.get(self._tenant_of(key))
        if (tenant is not None and key in tenant.dirty) or (scheduled is not None and scheduled.when() <= at_s):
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
            while (key := self._next()) is None:
                self._wake.clear()
                await self._wake.wait()
            name = self._tenant_of(key)
            tenant = self._tenants[name] = self._tenants.pop(name)  # its next turn comes last (rule 1)
            del tenant.dirty[key]
            tenant.urgent.pop(key, None)
            tenant.busy.add(key)
            try:
                pause_s = await look(key)
            finally:
                tenant.busy.discard(key)
            if not tenant.dirty and not tenant.busy:
                del self._tenants[name]
            if pause_s is None:
                self._failures.pop(key, None)
            else:
                self.add_later(key, max(pause_s, self._backoff_s(key)))

    def _next(self) -> Key | None:
        other = None
        for tenant in self._tenants.values():
            if (key := tenant.first(is_urgent=True)) is not None:
                return key
            if (key := tenant.first(is_urgent=False)) is not None and tenant.has_waited:
                return key
            other = key if other is None else other
        return other

    def _backoff_s(self, key: Key) -> float:
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        limit_s = doubled(failures, first=BACKOFF_FIRST_S, longest=BACKOFF_MAX_S)
        return jittered(limit_s, chance=random.random())

    def stop(self) -> None:
        """Forget all keys that wait."""
        for handle in self._delayed.values():
            handle.cancel()
        self._delayed.clear()
        self._routine.clear()
        for tenant in self._tenants.values():
            tenant.dirty.clear()
            tenant.urgent.clear()
