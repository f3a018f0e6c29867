"""Reads the values that this member had to refuse, and stores those that are chosen (F8).

Rule 1: a restarted member refuses every ballot up to its ceiling (R5), including late copies of values written while it
        was down. Only a renewal would move a value to a higher ballot. Declarations, keys and leases whose holder has
        left are not renewed, and neither is the end of a permanent lock.
Rule 2: it reads such a register from a majority. If they all have the same value, it stores that below its promise.
Rule 3: a few registers are read at a time, and those that never expire come first.
"""

from collections import deque
from functools import partial
from typing import Final

from leaderlease.backoff import doubled
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept
from leaderlease.paxos.register import Learned

READ_AFTER_MS: Final = 500
"""Time from a refusal to the read of the register, when the value should be chosen. Doubles with each read."""
READ_AFTER_MAX_MS: Final = 32_000
READS_MAX: Final = 6
"""Maximum number of reads of one register. The next refused copy starts a new series."""
READING_MAX: Final = 32
"""Reads that are under way at once. A member that was down for long may have missed every lease."""


class _Missed:
    """The highest refused ballot of one register, and how often the register was read."""

    __slots__ = ("ballot", "is_lasting", "key", "reads")

    def __init__(self, refused: Accept) -> None:
        self.key, self.ballot = refused.key, refused.ballot
        self.is_lasting = refused.value.duration_ms is None
        self.reads = 0


class ReadRepair:
    """Reads what this node's acceptor refused, passes it to ``driver.hooks.on_learned``, and stores it."""

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._missed: dict[str, _Missed] = {}
        self._due: deque[_Missed] = deque()
        self._reading = 0

    def begin(self) -> None:
        """Begin a new epoch, whose copy has every chosen value."""
        self._missed.clear()
        self._due.clear()

    def on_accept_rejected(self, message: Accept) -> None:
        """Read a register whose value this member has refused."""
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
        driver, key, value = self._driver, missed.key, reading.value
        if reading.state is not ReadState.UNAVAILABLE and value is not None:
            for call in driver.hooks.on_learned:
                call(key, reading.ballot, value)
            if reading.state is ReadState.CHOSEN:
                learned = Learned(
                    key=key,
                    ballot=reading.ballot,
                    value=value,
                    remaining_ms=reading.remaining_ms or 0,
                    released=reading.is_released,
                )
                driver.learn(learned)
        # The next look ends the series if the value is on the disk by then.
        missed.reads += 1
        self._look_again(missed)
        self._reading -= 1
        self._read_next()
