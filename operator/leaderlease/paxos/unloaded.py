"""Decides which records a member leaves on disk when it starts, and sums up what it must know about them (V1)."""

from typing import Final

from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.buckets import Sums, hash_of
from leaderlease.paxos.messages import Copied
from leaderlease.paxos.register import LEASE, Record

VACANT_KEPT: Final = 10_000
"""Number of unused vacant leases that a member keeps in memory. Each takes about 2 KiB there."""


def is_vacant(record: Record) -> bool:
    """Return whether a stored lease is unheld, released or expired, and so needs no timer after a restart (R5)."""
    value = record.value
    if not record.key.startswith(LEASE):
        return False
    if value is None or value.holder is None:
        return True
    return (record.released or record.expired) and value.duration_ms is not None


def absent(key: str) -> Copied:
    """Return the entry that a copy has for a register without a value."""
    return Copied(key, ZERO, None)


def entry_of(record: Record) -> Copied:
    """Return the entry that a copy has for the record of an unloaded lease."""
    value = record.value
    is_released = record.released and value is not None and value.holder is not None
    return Copied(record.key, record.accepted, value, is_released, value is not None)


class Unloaded:
    """A summary of the records that stay on disk at a start.

    Attributes:
        count: How many of the records have a value.
        term_max: Their highest term.
        counter_max: Their highest ballot counter.
        longest_grant_ms: The longest duration, with its lock delay, of those that were not released.
        sums: The sums of their hashes.
    """

    def __init__(self) -> None:
        self.count = self.term_max = self.counter_max = self.longest_grant_ms = 0
        self.sums = Sums()
        self._room = VACANT_KEPT

    def __bool__(self) -> bool:
        return self._room < 0

    def takes(self, record: Record) -> bool:
        """Return whether a record stays on disk. If it does, add it to the summary."""
        if not is_vacant(record):
            return False
        self._room -= 1
        if self._room >= 0:
            return False
        if record.promised.counter > self.counter_max:
            self.counter_max = record.promised.counter
        value = record.value
        if value is not None:
            self.count += 1
            self.sums.add(record.key, hash_of(entry_of(record)))
            if value.term > self.term_max:
                self.term_max = value.term
            if record.expired and value.duration_ms is not None:
                self.longest_grant_ms = max(self.longest_grant_ms, value.duration_ms + value.lock_delay_ms)
        return True
