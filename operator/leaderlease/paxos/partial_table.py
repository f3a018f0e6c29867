"""Moves vacant registers out of a member's memory, and back (protocol, "Vacant leases on disk").

- A lease is *unloaded* if it has a record on disk and no register in memory. Such a lease is never new: the caller must
  ``load`` it before the acceptor handles a ballot or a read for it (V1).
- Only a vacant lease is unloaded, and its record then has its promise and the reason why it has no timer (V2).
- ``sums`` covers all registers, loaded or not. Changes are added lazily, from the change log, so that a member that
  compares nothing pays nothing (V3).
"""

from collections.abc import Callable, Iterable
from itertools import islice

from leaderlease.errors import invariant
from leaderlease.paxos.ballot import first_counter
from leaderlease.paxos.buckets import hash_of
from leaderlease.paxos.lease import digest
from leaderlease.paxos.messages import Copied
from leaderlease.paxos.register import LAPSED, LEASE, RELEASED, Garbage, Record, Register, fingerprint_of
from leaderlease.paxos.table import RegisterTable
from leaderlease.paxos.unloaded import Unloaded, absent, entry_of


class PartialTable(RegisterTable):
    """A table of registers of which some may be only on disk.

    Args:
        unloaded: The records that stayed on disk at the start.
        is_stored: Returns whether the disk has a record for a key. It must not block.

    Attributes:
        unloaded: The number of unloaded leases that have a value.
        has_unloaded: Whether any lease has been unloaded since the start.
        is_partial: Whether the change log may lack registers that have a value.
        sums: The sums of all registers' hashes. They are up to date when ``settle`` has returned True.
    """

    def __init__(self, epoch: int, first_change: int, unloaded: Unloaded, is_stored: Callable[[str], bool]) -> None:
        super().__init__(epoch, first_change)
        self.unloaded = unloaded.count
        self.has_unloaded = self.is_partial = bool(unloaded)
        self.sums = unloaded.sums
        self.term_max = unloaded.term_max
        self._is_stored = is_stored
        self._settled = 0

    @property
    def vacant(self) -> int:
        """The number of leases that this member considers vacant, in memory and on disk."""
        return self.vacant_loaded + self.unloaded

    @property
    def size(self) -> int:
        """The number of registers that a complete copy of this member has, at most."""
        return len(self.registers) + self.unloaded if self.is_partial else len(self.changes)

    def is_unloaded(self, key: str) -> bool:
        """Return whether a register must be read from disk before it is used."""
        return self.has_unloaded and key not in self.registers and key.startswith(LEASE) and self._is_stored(key)

    def entry(self, key: str) -> Copied:
        """Return the entry that a copy has for a register, which must not be unloaded."""
        register = self.registers.get(key)
        if register is None or register.value is None:
            return absent(key)
        return Copied(
            key=key,
            ballot=register.accepted,
            value=register.value,
            released=register.is_released,
            is_vacant=self.is_vacant(key),
        )

    def settle(self, limit: int | None = None) -> bool:
        """Add up to ``limit`` changed registers to ``sums``, and return True when none is left."""
        count = 0
        for key, number in islice(self.changes.after(self._settled), limit):
            self._rehash(key)
            self._settled = number
            count += 1
        return count != limit

    def load(self, record: Record) -> None:
        """Create the register of an unloaded lease from its record. The lease is vacant, and gets no timer."""
        key = record.key
        invariant(key not in self.registers, f"{key} was loaded twice")
        register = self._register(key)
        register.promised = self._stored_promise(record)
        if record.value is not None:
            self.unloaded -= 1
            self._fill(register, entry_of(record))
            register.hash = hash_of(self.entry(key))
        register.loaded = _record_of(key, register)

    def may_unload(self, key: str) -> bool:
        """Return whether a register in memory is that of a vacant lease on which no work is in progress."""
        return self.is_vacant(key) and self.registers[key].pending is None

    def unload(self, key: str) -> tuple[Record, bool]:
        """Remove a vacant lease from memory.

        Returns: Its record, and whether that must be written. The write need not be awaited: a later read follows it,
        and a crash loses only a note, or a promise below the ceiling (R5).
        """
        invariant(self.may_unload(key) and self._is_stored(key), f"{key} was unloaded while it was needed")
        register = self.registers[key]
        record = _record_of(key, register)
        lacks_note = key in self.unnoted or (record.expired and not register.is_expiry_noted)
        is_changed = lacks_note or record != register.loaded
        self._rehash(key)
        # The hash stays in the sums.
        register.hash = 0
        self.unloaded += register.value is not None
        self._forget(key)
        return record, is_changed

    def store_promise(self, key: str) -> Record:
        """Return the record to write for a vacant lease that has only a promise, so that it can be unloaded later."""
        return _record_of(key, self.registers[key])

    def adopt(self, entry: Copied) -> Record:
        """Replace a register, which must not be unloaded, by another member's vacant one (V4). Return its record."""
        key = entry.key
        if key in self.registers:
            self._remove(key)
        register = self._register(key)
        register.promised = entry.ballot
        self._fill(register, entry)
        self.changes.note(key)
        register.loaded = _record_of(key, register)
        return register.loaded

    def is_left_over(self, key: str, floor: int) -> bool:
        """Return whether a vacant lease in memory is unchanged in this epoch, and has a term of at most ``floor``."""
        register = self.registers.get(key)
        if register is None or register.value is None or not self.may_unload(key):
            return False
        epoch_start = first_counter(self.epoch)
        is_unpromised = register.promised.counter <= epoch_start or register.promised == self._initial_promise
        return is_unpromised and register.accepted.counter <= epoch_start and register.value.term <= floor

    def discard(self, key: str) -> None:
        """Remove a vacant lease that another member does not have (V4, V5). The caller deletes its record."""
        self._forget(key)

    def drop_unloaded(self, records: Iterable[Record], floor: int) -> list[str]:
        """Do what ``drop`` does for unloaded leases, given their records. Return the keys of the dropped ones."""
        dropped = []
        for record in records if self.spared is not None else ():
            if self._is_eligible(record, floor):
                dropped.append(record.key)
                self.unloaded -= record.value is not None
                self.sums.add(record.key, -hash_of(entry_of(record)))
        return dropped

    def end_compaction(self) -> Garbage:
        """Stop the compaction, and start the change log again with the registers in memory."""
        if self.spared is not None:
            self.is_partial = self.unloaded > 0
        return super().end_compaction()

    def _fill(self, register: Register, entry: Copied) -> None:
        """Give a new register the value of a vacant lease."""
        key = entry.key
        value = entry.value
        assert value is not None
        register.accepted = entry.ballot
        register.value = value
        register.digest = digest.__wrapped__(value)  # each is new: the cache would only cost time
        register.fingerprint = fingerprint_of(key, entry.ballot, register.digest)
        self.digest ^= register.fingerprint
        self.term_max = max(self.term_max, value.term)
        register.expires_ms = RELEASED
        if value.holder is not None and not entry.released:
            self._keep_expired(key, register)

    def _keep_expired(self, key: str, register: Register) -> None:
        """Give no timer to a lease whose record says that it has expired, and renew it no more (V2)."""
        register.expires_ms = LAPSED
        register.since = None
        register.is_expiry_noted = True
        self.guarded.pop(key, None)
        self.expired[key] = None

    def _rehash(self, key: str) -> None:
        register = self.registers.get(key)
        if register is not None:
            before, register.hash = register.hash, hash_of(self.entry(key))
            self.sums.add(key, register.hash - before)

    def _forget(self, key: str) -> None:
        self.has_unloaded = self.is_partial = True
        self._remove(key)
        self.changes.forget(key)

    def _remove(self, key: str) -> None:
        if added := self.registers[key].hash:
            self.sums.add(key, -added)
        super()._remove(key)


def _record_of(key: str, register: Register) -> Record:
    """Return the record of a vacant lease."""
    has_holder = register.value is not None and register.value.holder is not None
    return Record(
        key=key,
        promised=register.promised,
        accepted=register.accepted,
        value=register.value,
        released=register.is_released,
        expired=has_holder and not register.is_released,
    )
