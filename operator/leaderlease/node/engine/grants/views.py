"""Updates ``ChosenValues`` from this member's registers when no ``Chosen`` message is received.

Rule 1: ``Chosen`` messages are sent only once and can be lost. If none arrives soon after a value is accepted, the
        value is read from a majority. Otherwise this node's watchers could see the previous holder for a whole term.
Rule 2: watchers are notified of such a value only if a majority has accepted it.
"""

from functools import partial
from typing import Final

from leaderlease.node.engine.core.client_session import LEASE
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.register import Record, Register

CHECK_MS: Final = 500
"""Interval between checks for lost announcements. An accepted value must be announced by the second check."""
KEYS_MAX: Final = 8_192
READS_MAX: Final = 128
"""Maximum number of registers compared, and of reads started, per check. The next check handles the rest."""


class Views:
    """Keeps ``ChosenValues`` up to date with values for which no ``Chosen`` message arrives.

    This covers values read from disk, values copied during an epoch change, and values whose message was lost.
    """

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._recent: dict[str, None] = {}
        self._due: dict[str, None] = {}
        self._is_planned = False
        driver.chosen.floor = driver.configuration.floor
        for key in driver.acceptor.registers:
            self.on_loaded(key)

    def on_loaded(self, key: str) -> None:
        """Record a lease value that was read from disk, unless a later one has been announced meanwhile."""
        driver = self._driver
        register = driver.acceptor.registers[key]
        name = key[len(LEASE) :]
        if key.startswith(LEASE) and register.value is not None and name not in driver.chosen.views:
            driver.chosen.restore(name, register.accepted, register.value, key not in driver.acceptor.guarded)

    def on_unloaded(self, key: str) -> None:
        """Discard the cached state of a lease that is now only on disk."""
        self._driver.chosen.unload(key[len(LEASE) :])

    def on_copied(self, record: Record) -> None:
        """Record a lease value copied from another member during an epoch change, and notify the lease's watchers."""
        if record.key.startswith(LEASE) and record.value is not None:
            chosen = self._driver.chosen
            name = record.key[len(LEASE) :]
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
        """Discard the cached state of a lease whose register was removed during an epoch change.

        A register is removed if it was compacted, or if its value was never chosen.
        """
        chosen = self._driver.chosen
        name = key[len(LEASE) :]
        if key.startswith(LEASE):
            chosen.forget(name)
            if name in chosen.views:
                chosen.replace(name, ZERO, None)

    def on_accepted(self, record: Record) -> None:
        """Schedule a check that a ``Chosen`` message arrives for a value that the local acceptor has just accepted."""
        self._expect(record.key)

    def _expect(self, key: str) -> None:
        self._recent[key] = None
        if not self._is_planned:
            self._plan()

    def _plan(self) -> None:
        self._is_planned = True
        self._driver.ports.call_later(CHECK_MS, self._check)

    def _check(self) -> None:
        driver = self._driver
        reads = 0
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
        self._recent = {}
        self._is_planned = False
        if self._due and not driver.is_stopped:
            self._plan()

    def _found(self, key: str, register: Register, reading: Reading) -> None:
        driver = self._driver
        value = reading.value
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
