"""Keeps ``ChosenValues`` in line with this member's registers, where no announcement does.

Rule 1: announcements are sent once, and can be lost. An accepted value that is not announced soon is read from a
        majority, so that watchers here do not see the previous holder for a whole term.
Rule 2: watchers learn of that value only if a majority has accepted it.
"""

from functools import partial
from typing import Final

from leaderlease.node.engine.core.client_session import LEASE
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.register import Record, Register

CHECK_MS: Final = 500
"""An announcement counts as missed at the second check after its value was accepted."""
KEYS_MAX: Final = 8_192
READS_MAX: Final = 128
"""Registers that one check compares, and reads that it starts. The next check continues."""


class Views:
    """Records the values that were stored before the start, copied, or accepted without an announcement."""

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._recent: dict[str, None] = {}
        self._due: dict[str, None] = {}
        self._is_planned = False
        driver.chosen.floor = driver.configuration.floor
        for key, register in driver.acceptor.registers.items():
            if key.startswith(LEASE) and register.value is not None:
                driver.chosen.restore(
                    key[len(LEASE) :], register.accepted, register.value, is_released=register.is_released
                )

    def on_copied(self, record: Record) -> None:
        """Notify watchers of a value that was copied for a new epoch."""
        if record.key.startswith(LEASE) and record.value is not None:
            chosen, name = self._driver.chosen, record.key[len(LEASE) :]
            if name in chosen.views or chosen.is_watched(name):
                if name in chosen.views and chosen.views[name].ballot > record.accepted:
                    chosen.replace(name, record.accepted, record.value)
                chosen.record(name, record.accepted, record.value, reason="")
                self._end_if_over(record.key, record.value.term)
            else:
                chosen.restore(
                    name, record.accepted, record.value, is_released=record.key not in self._driver.acceptor.guarded
                )

    def on_removed(self, key: str) -> None:
        """Forget a lease that the copy for a new epoch lacks: a compaction has dropped it, or it was never chosen."""
        chosen, name = self._driver.chosen, key[len(LEASE) :]
        if key.startswith(LEASE):
            chosen.forget(name)
            if name in chosen.views:
                chosen.replace(name, ZERO, None)

    def on_accepted(self, record: Record) -> None:
        """Expect the announcement of a value."""
        self._expect(record.key)

    def _expect(self, key: str) -> None:
        self._recent[key] = None
        if not self._is_planned:
            self._plan()

    def _plan(self) -> None:
        self._is_planned = True
        self._driver.ports.call_later(CHECK_MS, self._check)

    def _check(self) -> None:
        driver, reads = self._driver, 0
        for _ in range(min(len(self._due), KEYS_MAX)):
            if reads == READS_MAX:
                break
            key, _ = self._due.popitem()
            register = driver.acceptor.registers.get(key)
            if key in self._recent or not key.startswith(LEASE) or register is None or register.value is None:
                continue
            view = driver.chosen.views.get(key[len(LEASE) :])
            if view is None or view.ballot < register.accepted:
                reads += 1
                self._reads.read(key, partial(self._found, key, register))
            elif view.ballot == register.accepted:
                # The announcement may have arrived after the release.
                self._end_if_over(key, view.term)
        self._due |= self._recent
        self._recent, self._is_planned = {}, False
        if self._due and not driver.is_stopped:
            self._plan()

    def _found(self, key: str, register: Register, reading: Reading) -> None:
        driver, value = self._driver, reading.value
        if key not in driver.acceptor.registers:
            return  # A compaction has dropped it meanwhile.
        if reading.state is ReadState.CHOSEN and value is not None and reading.ballot == register.accepted:
            # The value does not say whether a vacant lease was released or revoked.
            driver.chosen.record(key[len(LEASE) :], reading.ballot, value, reason="" if value.holder else "resync")
            self._end_if_over(key, value.term)
        elif reading.state is ReadState.UNAVAILABLE or register.is_live(driver.ports.now_ms()):
            self._expect(key)

    def _end_if_over(self, key: str, term: int) -> None:
        acceptor = self._driver.acceptor
        if key not in acceptor.guarded:
            self._driver.chosen.ended(key[len(LEASE) :], term, "expired" if key in acceptor.expired else "released")
