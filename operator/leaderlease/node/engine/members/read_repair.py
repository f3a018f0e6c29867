"""Repairs this member's registers by reading and storing chosen values whose Accept it had to reject (R5).

- A restarted member rejects every ballot up to its stored ballot ceiling (R5), including resent Accepts for values
  written while it was down. Only a renewal would move such a value to a higher ballot. Declarations, keys, leases whose
  holder has left, and released permanent locks are never renewed.
- The member reads each affected register from a majority. If the majority agrees on a value, the member stores that
  value even though it has promised a higher ballot.
- Only a few registers are read at a time, starting with values that never expire.
- A permanent lock is also repaired if a later value is announced whose Accept does not arrive. The outdated lock would
  never expire, and would delay this node's candidates.

A recovery may depend on this one disk. A new ballot for each missed value would compete with holders and releases.
"""

from collections import deque
from functools import partial
from typing import Final

from leaderlease.base.backoff import doubled
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Chosen
from leaderlease.paxos.register import MissedValue

READ_AFTER_MS: Final = 500
"""Delay between rejecting an Accept and reading the register, which allows time for the value to be chosen.

The delay doubles with each retry.
"""
READ_AFTER_MAX_MS: Final = 32_000
READS_MAX: Final = 6
"""Maximum number of repair reads per register. A later rejected Accept starts the repair again."""
READING_MAX: Final = 32
"""Maximum number of concurrent reads. After a long outage, a member may have missed every lease."""
MISSED_MAX: Final = 4_096
"""A comparison with another member pauses while this many registers await repair."""


class _Missed:
    """A register awaiting repair, with its highest missed ballot and the number of reads so far."""

    __slots__ = ("ballot", "is_lasting", "key", "reads")

    def __init__(self, message: Accept | Chosen) -> None:
        self.key = message.key
        self.ballot = message.ballot
        self.is_lasting = message.value.duration_ms is None
        self.reads = 0


class ReadRepair:
    """Repairs the local registers after rejected Accept messages, by reading the chosen values from a majority.

    The values are also reported to ``on_missed_value``.
    """

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._missed: dict[str, _Missed] = {}
        self._due: deque[_Missed] = deque()
        self._reading = 0

    def begin(self) -> None:
        """Discard pending repairs after an epoch change, because all chosen values were copied during the change."""
        self._missed.clear()
        self._due.clear()

    def is_busy(self) -> bool:
        """Return whether so many registers await repair that no more should be looked for."""
        return len(self._missed) >= MISSED_MAX

    def on_missed(self, message: Accept | Chosen) -> None:
        """Schedule a repair read for a value that the local acceptor has rejected, or has not received."""
        missed = self._missed.get(message.key)
        if missed is None:
            missed = self._missed[message.key] = _Missed(message)
            self._look_again(missed)
        missed.ballot = max(missed.ballot, message.ballot)

    def _look_again(self, missed: _Missed) -> None:
        pause_ms = doubled(missed.reads, first=READ_AFTER_MS, longest=READ_AFTER_MAX_MS)
        self._driver.ports.call_later(pause_ms, partial(self._queue, missed))

    def _queue(self, missed: _Missed) -> None:
        (self._due.appendleft if missed.is_lasting else self._due.append)(missed)
        self._read_next()

    def _read_next(self) -> None:
        while self._due and self._reading < READING_MAX and not self._driver.is_stopped:
            missed = self._due.popleft()
            if self._missed.get(missed.key) is not missed:
                continue
            if missed.reads == READS_MAX or self._has(missed.key, missed.ballot):
                del self._missed[missed.key]
            else:
                self._reading += 1
                self._reads.read(missed.key, partial(self._found, missed))

    def _has(self, key: str, ballot: Ballot) -> bool:
        register = self._driver.acceptor.registers.get(key)
        return register is not None and register.accepted >= ballot

    def _found(self, missed: _Missed, reading: Reading) -> None:
        driver = self._driver
        key = missed.key
        value = reading.value
        if reading.state is not ReadState.UNAVAILABLE and value is not None:
            driver.upcalls.on_missed_value(key, reading.ballot, value)
            if reading.state is ReadState.CHOSEN:
                chosen = MissedValue(
                    key=key,
                    ballot=reading.ballot,
                    value=value,
                    remaining_ms=reading.remaining_ms or 0,
                    released=reading.is_released,
                )
                driver.repair(chosen)
        # The next check stops the retries if the value is on disk by then.
        missed.reads += 1
        self._look_again(missed)
        self._reading -= 1
        self._read_next()
