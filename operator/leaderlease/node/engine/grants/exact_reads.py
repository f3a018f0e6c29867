"""Reads the chosen value of a register that is not a lease. Such a read is linearizable (L21).

Rule 1: each call sends its own requests, so it sees every write that was acknowledged before the call.
Rule 2: only a value that a majority has accepted under one ballot is reported. Any other value may still be replaced by
        a different one with the same generation, and a write that is conditional on it would then overwrite that one.
Rule 3: if the members still disagree after a pause, their writer may have failed. A ballot then completes the value
        that it finds, unless this node is running a ballot for the register.
"""

from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import OnRead, Reading, Reads, ReadState
from leaderlease.paxos.proposer import Write

READ_MAX_MS: Final = 3_000
"""How long a read is repeated while the members disagree."""
PAUSE_MAX_MS: Final = 50
"""The maximum random delay before a read is repeated."""
COMPLETE: Final = Write(b"", after=-1)
"""No register has this generation, so the ballot writes nothing new and only completes the value that it finds."""


def read_chosen(driver: Driver, reads: Reads, key: str, on_read: OnRead) -> None:
    """Read a register until a majority agrees, and pass the last reading to ``on_read``.

    Its state is ``IN_TRANSITION`` only if no value could be chosen in time. That value must not be used.
    """
    ports = driver.ports
    until_ms = ports.now_ms() + READ_MAX_MS
    has_waited = False

    def on_reading(reading: Reading) -> None:
        nonlocal has_waited
        if reading.state is not ReadState.IN_TRANSITION or ports.now_ms() >= until_ms or driver.is_stopped:
            on_read(reading)
            return
        if has_waited and key not in driver.attempts:
            # The next read shows the result. A write at this node may discard the ballot.
            driver.start(key, "", COMPLETE, lambda attempt: None)
        has_waited = True
        ports.call_later(1 + ports.random() * PAUSE_MAX_MS, lambda: reads.read(key, on_reading))

    reads.read(key, on_reading)
