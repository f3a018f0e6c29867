"""Reads that do not stop at members that disagree, for answers that must be true.

Members disagree while a value is being written, and for longer if its proposer has failed or cannot reach all of them.
Such a read helps the value to a majority, and then reads again.
"""

from collections.abc import Callable
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import OnRead, Reading, Reads, ReadState
from leaderlease.paxos.messages import Accept
from leaderlease.paxos.proposer import Vacate, Write

CHOSEN_MAX_MS: Final = 3_000
CHOSEN_TRIPS_MAX: Final = 12
"""How long a declaration is read again while the members disagree."""
PAUSE_MAX_MS: Final = 50
"""The maximum random delay before a declaration is read again."""
COMPLETE: Final = Write(b"", after=-1)
"""No register has this generation, so the ballot writes nothing new and only completes the value that it finds."""
LEASE_MAX_MS: Final = 500
LEASE_TRIPS_MAX: Final = 6
"""How long a lease is read again while the members disagree."""
LEASE_PAUSE_MS: Final = 20
"""The delay before a lease is read again."""
END_AFTER_MS: Final = 200
"""How long the end of a permanent lock is left to its proposer, before a read completes it with a ballot."""
COMPLETE_END: Final = Vacate("nobody")
"""No holder has this nonce, so the ballot only completes a permanent lock or its end. It restarts no timer."""


def is_final(driver: Driver, reading: Reading) -> bool:
    """Return whether every later ballot must continue the value that a read has found.

    A majority is not enough under a ballot of an earlier epoch. It may consist of copies of a value that was never
    chosen, while another member has a rival with a higher ballot (K5).
    """
    return reading.state is ReadState.CHOSEN and (reading.value is None or reading.ballot.epoch == driver.epoch)


def read_chosen(driver: Driver, reads: Reads, key: str, on_read: OnRead) -> None:
    """Read a register that is not a lease until its value is final, and pass the last reading to ``on_read``.

    The caller must not use a value that has not become final in time: a different one with the same generation may
    still replace it, and a conditional write would then overwrite that one.

    Each call sends its own requests, so the read is linearizable (L21). If the members still disagree after a pause,
    their writer may have failed. A ballot then completes the value, unless this node already runs one for the register.
    """
    ports = driver.ports
    until_ms = ports.now_ms() + driver.trips.for_majority(CHOSEN_MAX_MS, trips=CHOSEN_TRIPS_MAX)
    pauses = 0

    def on_reading(reading: Reading) -> None:
        nonlocal pauses
        is_last = reading.state is ReadState.UNAVAILABLE or ports.now_ms() >= until_ms or driver.is_stopped
        if is_last or is_final(driver, reading):
            on_read(reading)
            return
        if (pauses or reading.state is ReadState.CHOSEN) and key not in driver.attempts:
            # The next read shows the result. A write at this node may discard the ballot.
            driver.start(key, "", COMPLETE, lambda attempt: None)
        driver.retry_later(lambda: reads.read(key, on_reading), failures=pauses, within_ms=PAUSE_MAX_MS)
        pauses += 1

    reads.read(key, on_reading)


def complete_end(driver: Driver, key: str, reading: Reading) -> None:
    """Start a ballot that decides whether a permanent lock has ended, if the reading leaves its end in doubt.

    The next read shows the result. A candidate or a release at this node may discard the ballot.
    """
    if reading.is_end_in_doubt and key not in driver.attempts:
        driver.start(key, "", COMPLETE_END, lambda attempt: None)


def read_lease(driver: Driver, reads: Reads, key: str, on_read: OnRead, is_enough: Callable[[Reading], bool]) -> None:
    """Read a lease until a majority agrees or ``is_enough`` is true, and pass the last reading to ``on_read``.

    A ballot would interrupt the holder. So if the members still disagree after a pause, those that lack the latest
    value get its Accept once more, as they would from a comparison of their registers. Only the end of a
    permanent lock gets a ballot: if it is of an earlier epoch, or if that Accept has not helped.
    """
    ports = driver.ports
    until_ms = ports.now_ms() + driver.trips.for_majority(LEASE_MAX_MS, trips=LEASE_TRIPS_MAX)
    ballot_ms = ports.now_ms() + driver.trips.for_majority(END_AFTER_MS, trips=2)
    has_waited = False
    informed: set[str] = set()

    def on_reading(reading: Reading) -> None:
        nonlocal has_waited
        is_open = reading.state is ReadState.IN_TRANSITION or reading.is_end_in_doubt
        if not is_open or driver.is_stopped or is_enough(reading):
            on_read(reading)
            return
        if reading.ballot.epoch < driver.epoch or ports.now_ms() >= ballot_ms:
            complete_end(driver, key, reading)
        if ports.now_ms() >= until_ms:
            on_read(reading)
            return
        # K6: what was accepted in an earlier epoch is copied as a whole, or not at all.
        if has_waited and reading.value is not None and reading.ballot.epoch == driver.epoch:
            for member in sorted(reading.behind - informed):
                informed.add(member)
                driver.send(member, Accept(epoch=driver.epoch, key=key, ballot=reading.ballot, value=reading.value))
        has_waited = True
        ports.call_later(LEASE_PAUSE_MS, lambda: reads.read(key, on_reading))

    reads.read(key, on_reading)
