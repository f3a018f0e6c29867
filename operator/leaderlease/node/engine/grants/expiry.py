"""The expiry of this member's own timers: it wakes candidates and notifies watchers.

Rule 1: a heap has one entry per register. A renewal does not change it: a renewed register is put back when its entry
        is due. Only a term that ends sooner gets a new entry, and the old one is skipped.
Rule 2: without a majority, this node cannot distinguish an expiry from its own isolation, so it reports nothing and
        checks later.
"""

import heapq
from typing import Final

from leaderlease.node.engine.core.client_session import LEASE
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.paxos.acceptor import NEVER, Record
from leaderlease.paxos.register import expiry

EXPIRIES_PER_TURN: Final = 128
"""Timers checked per iteration of the event loop. Many expire together when a client with many leases dies."""
ISOLATED_RECHECK_MS: Final = 500
"""How often a node without a majority checks for one."""


class ExpiryTimers:
    """Tracks the timers of all leases with a single event loop timer."""

    def __init__(self, driver: Driver, leases: Leases) -> None:
        self._driver = driver
        self._leases = leases
        self._heap: list[tuple[int, str]] = []
        self._queued: dict[str, int] = {}
        self._timer: Timer | None = None
        self._timer_at_ms = 0
        self.begin()

    def begin(self) -> None:
        """Watch all timers. They restart when the node starts, and a new epoch may end one sooner."""
        for key in self._driver.acceptor.guarded:
            self._watch(key)

    def on_accepted(self, record: Record) -> None:
        """Watch the timer of an accepted value."""
        self._watch(record.key)

    def _watch(self, key: str) -> None:
        if not key.startswith(LEASE):
            return
        expires_ms = self._driver.acceptor.registers[key].expires_ms
        if 0 < expires_ms < self._queued.get(key, NEVER):
            self._push(key, expires_ms)

    def _push(self, key: str, at_ms: int) -> None:
        self._queued[key] = at_ms
        heapq.heappush(self._heap, (at_ms, key))
        self._arm()

    def _arm(self) -> None:
        if not self._heap:
            return
        at_ms = self._heap[0][0]
        if self._timer is not None:
            if self._timer_at_ms <= at_ms:
                return
            self._timer.cancel()
        self._timer_at_ms = at_ms
        delay_ms = max(0, at_ms - self._driver.ports.now_ms())
        self._timer = self._driver.ports.call_later(delay_ms, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        now_ms = self._driver.ports.now_ms()
        for _ in range(EXPIRIES_PER_TURN):
            if not self._heap or self._heap[0][0] > now_ms:
                break
            at_ms, key = heapq.heappop(self._heap)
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
        else:
            self._driver.acceptor.expire(key, now_ms)
            renewed_ms = expires_ms - expiry(register.value, 0)
            self._driver.chosen.ended(
                key[len(LEASE) :], term=register.value.term, kind="expired", renewed_ms=renewed_ms
            )
            self._leases.expired(key)
