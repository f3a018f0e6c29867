"""Reads declarations and keys that were written while this member was unavailable, and that it may not store.

Rule 1: a restarted member refuses every ballot up to its ceiling (R5), including late copies of values written while it
        was down. It reads such a register from a majority instead, and records the result without changing its
        acceptor.
Rule 2: leases do not need this: their renewals move them to higher ballots.
"""

from typing import Final

from leaderlease.node.engine.client_session import LEASE
from leaderlease.node.engine.driver import Driver
from leaderlease.node.engine.reads import Reading, Reads, ReadState
from leaderlease.paxos.ballot import Ballot

READ_AFTER_MS: Final = 500
"""Time from a refusal to the read of the register, when the value should be chosen. Doubles with each read."""
READS_MAX: Final = 6
"""Maximum number of reads of one register. The next refused copy starts a new series."""


class ReadRepair:
    """Reads what this node's acceptor refused, and passes it to ``driver.on_learned``."""

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._refused: dict[str, Ballot] = {}

    def on_accept_rejected(self, key: str, ballot: Ballot) -> None:
        """Read a register whose value this member may not store."""
        if key.startswith(LEASE):
            return
        is_new = key not in self._refused
        self._refused[key] = max(ballot, self._refused.get(key, ballot))
        if is_new:
            self._look_in(key, READ_AFTER_MS, READS_MAX)

    def _look_in(self, key: str, delay_ms: int, more: int) -> None:
        def look() -> None:
            if not self._driver.is_stopped:
                self._reads.read(key, lambda reading: self._found(key, reading, delay_ms, more))

        self._driver.ports.call_later(delay_ms, look)

    def _found(self, key: str, reading: Reading, delay_ms: int, more: int) -> None:
        has_majority = reading.state is not ReadState.UNAVAILABLE
        if has_majority and reading.value is not None:
            for call in self._driver.on_learned:
                call(key, reading.ballot, reading.value)
        if (has_majority and reading.ballot >= self._refused[key]) or more == 1:
            del self._refused[key]
        else:
            self._look_in(key, 2 * delay_ms, more - 1)
