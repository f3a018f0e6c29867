"""Deletes the registers of vacant leases after a compaction, as a slow job, so that the node keeps serving (K9).

Keeping a register is always safe, so lease operations do not wait for the deletion. If a crash interrupts the deletion,
the node drops the rest when it compares its leases with a member that has finished (V5), or in the next compaction.
Dropping them during the copy would pause renewals for seconds.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from leaderlease.base.parsing.values import refuse
from leaderlease.node.engine.core.background import SlowJob
from leaderlease.node.engine.core.driver import Driver
from leaderlease.paxos.membership import ERA_BITS, ERA_MAX
from leaderlease.paxos.register import LEASE, Garbage

DROP_AFTER_MS: Final = 500
"""Delay before deletion starts, to give the other members time to enter the new epoch.

They have less to copy from a member that has not deleted any registers yet.
"""
DROPS_PER_TURN: Final = 512
"""Maximum number of registers in memory that are dropped in one step, and in one write."""
FREES_PER_TURN: Final = 1_024
"""Number of objects freed in one step."""
RAISE_MAX: Final = 1 << (ERA_BITS - 1)
"""Maximum offset of the minimum term from the start of its era. Half of the era's terms are reserved for grants."""


def check_raise(above: int, era: int) -> None:
    """Check that the requested minimum term, ``above``, is well below the terms reserved for the next recovery.

    Each era (cluster generation) has its own range of terms. Without this check, terms could grow into the next era's
    range, and a later disaster recovery would reuse them.

    Raises:
        ConfigError: ``above`` is too high. The message names an era whose terms are high enough.
    """
    most = (era << ERA_BITS) + RAISE_MAX
    if above <= most:
        return
    needed = (above >> ERA_BITS) + 1
    step = (
        f"For higher terms, begin era {needed} (see `leaderlease help fencing`)"
        if needed <= ERA_MAX
        else "No era allows such a high term; reset the term stored in the protected resource"
    )
    refuse("above", above, f"at most {most} in era {era}; nothing was changed. {step}")


class Compaction:
    """Deletes the registers of vacant leases in the background after a compaction.

    Args:
        is_awaited: Returns whether a member is still copying from this one in order to open the epoch.
    """

    def __init__(self, driver: Driver, is_awaited: Callable[[], bool]) -> None:
        self._driver = driver
        self._is_awaited = is_awaited
        self._left = 0

    @property
    def to_check(self) -> int:
        """The number of registers that remain to be checked. The count is 0 only if no compaction is in progress."""
        return 0 if self._driver.acceptor.spared is None else max(1, self._left)

    def begin(self) -> None:
        """Schedule the deletion of unused registers if the new epoch was created by a compaction."""
        driver = self._driver
        acceptor = driver.acceptor
        if acceptor.spared is not None:
            self._left = len(acceptor.registers) + acceptor.unloaded
            job = self._while_compacting(self._drop_all(), acceptor.spared)
            driver.ports.call_later(DROP_AFTER_MS, partial(driver.background.run_slowly, job))

    def _while_compacting(self, job: SlowJob, spared: set[str]) -> SlowJob:
        """Run ``job`` until the next epoch ends this compaction."""
        acceptor = self._driver.acceptor
        while acceptor.spared is spared:
            if acceptor.is_partial and self._is_awaited():
                # That member could never confirm its copy while the sums keep changing (V3).
                yield DROP_AFTER_MS
                continue
            for step in job:
                yield step
                if not callable(step):
                    break

    def _drop_all(self) -> SlowJob:
        acceptor = self._driver.acceptor
        keys = list(acceptor.registers)
        while keys:
            some = keys[-DROPS_PER_TURN:]
            del keys[-DROPS_PER_TURN:]
            self._left -= len(some)
            yield from self._delete(self._drop_loaded(some))
        first = LEASE if acceptor.has_unloaded else ""
        while first:
            page = yield from self._driver.vacant.page(first)
            records = [record for record in page.unloaded if not self._driver.vacant.is_being_read(record.key)]
            self._left -= len(page.unloaded)
            dropped = acceptor.drop_unloaded(records, self._driver.configuration.floor)
            yield from self._delete(dropped + self._drop_loaded(page.loaded))
            first = page.end
        self.free(acceptor.end_compaction())

    def _drop_loaded(self, keys: list[str]) -> list[str]:
        driver = self._driver
        present = [key for key in keys if key in driver.acceptor.registers and not driver.vacant.is_being_read(key)]
        dropped = driver.acceptor.drop(present, driver.configuration.floor)
        for key in dropped:
            driver.upcalls.on_dropped(key)
        return dropped

    def _delete(self, keys: list[str]) -> SlowJob:
        """Delete records at once, wait until that is durable, and end the step."""
        if keys:
            yield partial(self._driver.vacant.delete, keys)
        yield 0

    def free(self, garbage: Garbage) -> None:
        """Gradually empty the large containers left over from an epoch change, to avoid blocking the event loop."""
        if large := [container for container in garbage if len(container) > FREES_PER_TURN]:
            self._driver.ports.call_later(DROP_AFTER_MS, partial(self._driver.background.run_slowly, _free(large)))


def _free(garbage: Garbage) -> SlowJob:
    for container in garbage:
        pop = container.popitem if isinstance(container, dict) else container.pop
        while len(container) > FREES_PER_TURN:
            for _ in range(FREES_PER_TURN):
                pop()
            yield 0
