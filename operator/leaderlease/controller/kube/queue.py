"""The operator's work queue.

The queue deduplicates keys, processes urgent keys first, and retries failures with backoff. Each key is processed by
only one worker at a time.

- Tenants are served in round-robin order, so that a tenant with many keys does not delay a tenant with few.
- Other tenants' urgent keys can delay a tenant's keys only for a limited time.
- A key that gives way to urgent keys keeps its place in the queue.
- A few workers process overdue keys without giving way, because urgent keys may never stop arriving. Strict priority
  would stop every status, and making old keys urgent would delay traffic in all workers.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Hashable
from enum import StrEnum
from typing import Final, NamedTuple, Self

from leaderlease.base.backoff import doubled, jittered

BACKOFF_FIRST_S: Final = 0.2
BACKOFF_MAX_S: Final = 30.0
"""Bounds of a failed key's backoff, which doubles with each consecutive failure and has jitter."""
GIVE_WAY_MAX_S: Final = 2.0
"""How long other tenants' urgent keys may take precedence over a tenant's keys."""
OVERDUE_S: Final = 10.0
"""How long a key may wait before it is overdue."""
OVERDUE_MAX: Final = 2
"""Maximum number of workers that process overdue keys. The others remain free for urgent keys."""


class Subject(StrEnum):
    """What a key stands for. The value is the label ``kind`` of the metrics."""

    LEASE = "lease"
    QUORUM = "quorum"
    POD = "pod"
    ROLE = "role"
    """The role label of a pod that may have lost its LeaderLease."""
    NODES = "nodes"
    """The operator's own nodes. They have a loop of their own, so this key only names their writes."""


class QueueKey(NamedTuple):
    """An object that may have changed. Its namespace is its tenant."""

    subject: Subject
    namespace: str = ""
    name: str = ""

    @classmethod
    def lease(cls, namespace: str, name: str) -> Self:
        """Return the key of a LeaderLease."""
        return cls(Subject.LEASE, namespace, name)

    @classmethod
    def quorum(cls, name: str) -> Self:
        """Return the key of a LeaderQuorum."""
        return cls(Subject.QUORUM, name=name)

    @property
    def lease_name(self) -> str:
        """The lease, as ``namespace/name``, or an empty string for any other subject."""
        return f"{self.namespace}/{self.name}" if self.subject is Subject.LEASE else ""


class _Tenant[Key: Hashable]:
    """One tenant's pending and in-progress queue keys.

    Attributes:
        since_s: When the tenant last went from idle to having work.
        dirty: The pending keys, each with the time since which it has waited, oldest first. A key that is in progress
            stays here until its worker has finished, so that it can keep its place.
        again: The keys that were added while they were in progress.
        urgent: The pending keys that are urgent, in the order in which they became urgent.
    """

    def __init__(self) -> None:
        self.since_s = time.monotonic()
        self.dirty: dict[Key, float] = {}
        self.again: set[Key] = set()
        self.urgent: dict[Key, None] = {}
        self.busy: set[Key] = set()

    @property
    def has_waited(self) -> bool:
        """Whether this tenant has waited so long that it no longer yields to other tenants' urgent keys."""
        return time.monotonic() >= self.since_s + GIVE_WAY_MAX_S

    def first(self, *, is_urgent: bool) -> Key | None:
        """Return the first pending key that no worker is processing, or None if there is no such key."""
        return next((key for key in (self.urgent if is_urgent else self.dirty) if key not in self.busy), None)

    def is_pending(self, key: Key) -> bool:
        """Return whether the key will be processed once more."""
        return key in (self.again if key in self.busy else self.dirty)


class Queue[Key: Hashable]:
    """A deduplicating work queue. Each tenant's keys are processed in FIFO order, with urgent keys first.

    Args:
        tenant_of: Returns the tenant that a key belongs to.
    """

    def __init__(self, tenant_of: Callable[[Key], str] = lambda key: "") -> None:
        self._tenant_of = tenant_of
        self._tenants: dict[str, _Tenant[Key]] = {}
        """The tenants, in round-robin order."""
        self._failures: dict[Key, int] = {}
        self._delayed: dict[Key, asyncio.TimerHandle] = {}
        self._routine: set[Key] = set()
        """Keys scheduled for a periodic check rather than a retry. They do not count towards the queue length."""
        self._overdue: set[Key] = set()
        """The keys in progress that do not give way."""
        self._given_way: set[Key] = set()
        """The keys in progress that keep their place."""
        self._wake = asyncio.Event()

    def __len__(self) -> int:
        pending = sum(len(tenant.dirty) - len(tenant.busy) + len(tenant.again) for tenant in self._tenants.values())
        return pending + len(self._delayed) - len(self._routine)

    def must_give_way(self, key: Key) -> bool:
        """Return whether the worker for this key should defer non-urgent work, because an urgent key is waiting."""
        if key in self._overdue:
            return False
        own = self._tenants.get(self._tenant_of(key))
        tenants = [own] if own is not None and own.has_waited else self._tenants.values()
        return any(tenant.first(is_urgent=True) is not None for tenant in tenants)

    def give_way(self, key: Key) -> None:
        """Process a key that is in progress again later, from its present place in the queue."""
        self._given_way.add(key)
        self.add(key)

    def add(self, key: Key, *, is_urgent: bool = False) -> None:
        """Add a key for immediate processing, cancelling any backoff delay.

        Args:
            key: The key to add.
            is_urgent: Whether to process the key before non-urgent keys.
        """
        handle = self._delayed.pop(key, None)
        self._routine.discard(key)
        if handle is not None:
            handle.cancel()
        name = self._tenant_of(key)
        tenant = self._tenants.get(name) or self._tenants.setdefault(name, _Tenant())
        tenant.dirty.setdefault(key, time.monotonic())
        if key in tenant.busy:
            tenant.again.add(key)
        if is_urgent:
            tenant.urgent[key] = None
        self._wake.set()

    def add_later(self, key: Key, delay_s: float, *, is_routine: bool = False) -> None:
        """Add a key after a delay, unless it is already queued or is scheduled for an earlier time.

        Args:
            key: The key to add.
            delay_s: The delay in seconds.
            is_routine: Whether this is a periodic check rather than a retry after a failure.
        """
        loop = asyncio.get_running_loop()
        scheduled = self._delayed.get(key)
        at_s = loop.time() + delay_s
        tenant = self._tenants.get(self._tenant_of(key))
        if (tenant is not None and tenant.is_pending(key)) or (scheduled is not None and scheduled.when() <= at_s):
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
        """Process queued keys until cancelled. Several workers may run this method concurrently.

        Args:
            look: Processes a key. Returns None on success, or the minimum retry delay in seconds.
        """
        while True:
            while (key := self._next()) is None:
                self._wake.clear()
                await self._wake.wait()
            name = self._tenant_of(key)
            tenant = self._tenants[name] = self._tenants.pop(name)  # its next turn comes last
            tenant.urgent.pop(key, None)
            tenant.busy.add(key)
            try:
                pause_s = await look(key)
            finally:
                self._finish(tenant, key)
            if not tenant.dirty:
                del self._tenants[name]
            if pause_s is None:
                self._failures.pop(key, None)
            else:
                self.add_later(key, max(pause_s, self._backoff_s(key)))

    def _finish(self, tenant: _Tenant[Key], key: Key) -> None:
        if key not in self._given_way:
            del tenant.dirty[key]
            if key in tenant.again:
                tenant.dirty[key] = time.monotonic()
        for keys in (tenant.busy, tenant.again, self._overdue, self._given_way):
            keys.discard(key)

    def _take_overdue(self) -> Key | None:
        if len(self._overdue) >= OVERDUE_MAX:
            return None
        for tenant in self._tenants.values():
            key = tenant.first(is_urgent=False)
            if key is not None and time.monotonic() >= tenant.dirty[key] + OVERDUE_S:
                self._overdue.add(key)
                return key
        return None

    def _next(self) -> Key | None:
        if (key := self._take_overdue()) is not None:
            return key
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
        """Discard all queued and delayed keys."""
        for handle in self._delayed.values():
            handle.cancel()
        self._delayed.clear()
        self._routine.clear()
        self._given_way.clear()
        for tenant in self._tenants.values():
            tenant.dirty = {key: tenant.dirty[key] for key in tenant.busy}
            tenant.again.clear()
            tenant.urgent.clear()
