"""Deletes the registers of vacant leases after a compaction, in small batches so that the node keeps serving (K9).

Keeping a register is always safe, so lease operations do not wait for the deletion. If a crash interrupts the deletion,
the next compaction removes the remaining registers.
"""

from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.paxos.register import LEASE, Garbage

DROP_AFTER_MS: Final = 500
"""Delay before deletion starts, to give the other members time to enter the new epoch.

They have less to copy from a member that has not deleted any registers yet.
"""
DROPS_PER_TURN: Final = 1_024
"""Maximum number of registers dropped per event loop iteration, and per write."""
FREES_PER_TURN: Final = 1_024
"""Number of objects freed per event loop iteration."""
REST_MIN_MS: Final = 20
REST_MAX_MS: Final = 200
"""Between batches, the node pauses for as long as the last write took, so that keepalives are answered in time."""


class Compaction:
    """Deletes the registers of vacant leases in the background after a compaction."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._keys: list[str] = []

    @property
    def to_check(self) -> int:
        """The number of registers that remain to be checked. The count is 0 only if no compaction is in progress."""
        acceptor = self._driver.acceptor
        return 0 if acceptor.spared is None else max(1, len(self._keys))

    def begin(self) -> None:
        """Schedule the deletion of unused registers if the new epoch was created by a compaction."""
        driver = self._driver
        self._keys = keys = [] if driver.acceptor.spared is None else list(driver.acceptor.registers)
        if driver.acceptor.spared is not None:
            driver.ports.call_later(DROP_AFTER_MS, lambda: self._drop(keys))

    def _drop(self, keys: list[str]) -> None:
        driver = self._driver
        if driver.is_stopped or keys is not self._keys:
            return
        if not keys:
            self.free(driver.acceptor.end_compaction())
            return
        began_ms = driver.ports.now_ms()

        def rest() -> None:
            took_ms = driver.ports.now_ms() - began_ms
            driver.ports.call_later(min(max(took_ms, REST_MIN_MS), REST_MAX_MS), lambda: self._drop(keys))

        dropped = driver.acceptor.drop(keys[-DROPS_PER_TURN:], driver.configuration.floor)
        del keys[-DROPS_PER_TURN:]
        for key in dropped:
            driver.chosen.forget(key[len(LEASE) :])
        if dropped:
            driver.storage.drop(dropped, rest)
        else:
            rest()

    def free(self, garbage: Garbage) -> None:
        """Gradually empty the large containers left over from an epoch change, to avoid blocking the event loop."""
        if any(len(container) > FREES_PER_TURN for container in garbage):
            self._driver.ports.call_later(DROP_AFTER_MS, lambda: self._free(garbage))

    def _free(self, garbage: Garbage) -> None:
        garbage = [container for container in garbage if len(container) > FREES_PER_TURN]
        if garbage and not self._driver.is_stopped:
            container = garbage[0]
            pop = container.popitem if isinstance(container, dict) else container.pop
            for _ in range(FREES_PER_TURN):
                pop()
            self._driver.ports.call_later(REST_MIN_MS, lambda: self._free(garbage))
