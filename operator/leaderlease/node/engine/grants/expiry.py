"""Wakes candidates and notifies watchers when this member's lease timers expire.

- Each register has one entry, under its deadline. Renewals do not update it. Instead, a renewed register is requeued
  when its old deadline arrives. A new entry is added only if the deadline moves earlier, and the old entry is then
  skipped. Leases that are renewed together have one deadline, so the heap of deadlines stays small.
- Without a majority, this node cannot distinguish an expiry from its own isolation, so it reports nothing and checks
  again later.
"""

import heapq
from typing import Final

from leaderlease.node.engine.core.background import in_steps
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.paxos.acceptor import NEVER
from leaderlease.paxos.register import LEASE

EXPIRIES_PER_TURN: Final = 128
"""Maximum number of lease timers checked per event loop iteration. A client crash can expire many leases at once."""
STALE_MAX: Final = 4_096
"""The entries are rebuilt when the skipped ones outnumber the others by more than this amount."""
ISOLATED_RECHECK_MS: Final = 500
"""How often an overdue lease is rechecked while this node cannot reach a majority."""
FROZEN_MS: Final = 1_000
"""A timer that fires later than this shows that the process was frozen."""


class ExpiryTimers:
    """Tracks the timers of all leases with a single event loop timer."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._heap: list[int] = []
        self._keys_at: dict[int, list[str]] = {}
        self._entries = 0
        self._queued: dict[str, int] = {}
        self._timer: Timer | None = None
        self._timer_at_ms = 0
        self._due_ms = NEVER
        self.begin()

    def begin(self) -> None:
        """Schedule an expiry check for every running lease timer.

        This is needed at startup, when all timers restart, and after an epoch change, which may shorten a timer.
        It runs in the background, because the renewals that have waited for the new epoch come first.
        """
        self._driver.background.run(in_steps(list(self._driver.acceptor.guarded), self.watch))

    def on_unloaded(self, key: str) -> None:
        """Forget the deadline of a lease that has left memory. It was released, so the deadline may be an hour away."""
        self._queued.pop(key, None)
        if self._entries > 2 * len(self._queued) + STALE_MAX:
            self._keys_at = {}
            for queued, at_ms in self._queued.items():
                self._keys_at.setdefault(at_ms, []).append(queued)
            self._heap = sorted(self._keys_at)
            self._entries = len(self._queued)

    def watch(self, key: str) -> None:
        """Schedule an expiry check for a lease, if its timer is running."""
        register = self._driver.acceptor.registers.get(key)
        if register is not None and 0 < register.expires_ms < self._queued.get(key, NEVER) and key.startswith(LEASE):
            self._push(key, register.expires_ms)

    def _push(self, key: str, at_ms: int) -> None:
        self._queued[key] = at_ms
        self._entries += 1
        if at_ms in self._keys_at:
            self._keys_at[at_ms].append(key)
            return
        self._keys_at[at_ms] = [key]
        heapq.heappush(self._heap, at_ms)
        self._arm()

    def _pop(self) -> tuple[int, str]:
        """Remove and return an entry with the earliest deadline."""
        at_ms = self._heap[0]
        keys = self._keys_at[at_ms]
        if len(keys) == 1:
            del self._keys_at[heapq.heappop(self._heap)]
        self._entries -= 1
        return at_ms, keys.pop()

    def _arm(self) -> None:
        if not self._heap:
            return
        at_ms = self._heap[0]
        if self._timer is not None:
            if self._timer_at_ms <= at_ms:
                return
            self._timer.cancel()
        self._timer_at_ms = at_ms
        now_ms = self._driver.ports.now_ms()
        self._due_ms = max(now_ms, at_ms)
        self._timer = self._driver.ports.call_later(self._due_ms - now_ms, self._on_timer)

    def report_freeze(self) -> None:
        """Report if the process has just been frozen. Old messages can be read before the late timer fires."""
        if self._timer is not None and self._driver.ports.now_ms() > self._due_ms + FROZEN_MS:
            self._driver.upcalls.on_thawed()

    def _on_timer(self) -> None:
        self.report_freeze()
        self._timer = None
        now_ms = self._driver.ports.now_ms()
        for _ in range(EXPIRIES_PER_TURN):
            if not self._heap or self._heap[0] > now_ms:
                break
            at_ms, key = self._pop()
            if self._queued.get(key) == at_ms:
                del self._queued[key]
                self._check(key, now_ms)
        self._arm()

    def _check(self, key: str, now_ms: int) -> None:
        register = self._driver.acceptor.registers.get(key)
        if register is None:
            return
        expires_ms = register.expires_ms
        if expires_ms <= 0 or expires_ms >= NEVER or register.value is None:
            return
        if now_ms < expires_ms:
            self._push(key, expires_ms)
        elif not self._driver.is_quorum_connected():
            self._push(key, now_ms + ISOLATED_RECHECK_MS)
            self._driver.upcalls.on_overdue(key)
        else:
            self._driver.acceptor.expire(key, now_ms)
            self._driver.upcalls.on_expired(key)
