"""Keeps only the latest vacant leases in memory, and reads the others from disk when they are needed (V1, V2).

- At most one read of a lease is in progress, and the lease is not unloaded or dropped meanwhile. So the record that
  arrives is never outdated.
- A page of a scan shows the leases as they are when it arrives, even if some were unloaded during the read.
- An expired lease stays in memory for a while. Its holder may be alive, and only this member may have missed the
  renewals.
"""

from collections.abc import Callable, Generator, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from leaderlease.node.engine.core.background import Background, Wait, in_steps, result_of
from leaderlease.node.engine.core.ports import Ports
from leaderlease.node.engine.core.upcalls import Upcalls
from leaderlease.node.storage.base import Storage
from leaderlease.paxos import unloaded
from leaderlease.paxos.messages import Copied
from leaderlease.paxos.partial_table import PartialTable
from leaderlease.paxos.register import LEASE, Record

LEASES_END: Final = "l0"
"""The first key that sorts after those of all leases."""
PAGE_RECORDS: Final = 512
"""Maximum number of records in one read."""
WAITING_MAX: Final = 16_384
"""Maximum number of messages that wait for their lease to be read."""
SWEEP_MS: Final = 500
SWEEP_MAX_MS: Final = 8_000
"""How often vacant leases are unloaded. The interval doubles while none can be."""
EXPIRED_KEPT_MS: Final = 10_000
"""How long a lease stays in memory after it has expired."""
UNLOAD_COST: Final = 3
"""How many items of a background step one unloaded lease counts for, in addition to its own."""


class Page(NamedTuple):
    """The leases on disk in a range of keys. It is valid only in the turn of the event loop in which it arrives.

    Attributes:
        loaded: The keys of the leases that are in memory, sorted.
        unloaded: The records of the others, sorted by key.
        end: The key at which the range ends and the next page starts, or the requested end after the last page.
    """

    loaded: list[str]
    unloaded: list[Record]
    end: str


class VacantLeases:
    """Moves the registers of vacant leases between memory and disk."""

    def __init__(
        self,
        table: PartialTable,
        storage: Storage,
        ports: Ports,
        background: Background,
        upcalls: Upcalls,
        is_stopped: Callable[[], bool],
    ) -> None:
        self._table = table
        self._storage = storage
        self._ports = ports
        self._background = background
        self._upcalls = upcalls
        self._is_stopped = is_stopped
        self._reading: dict[str, list[Callable[[], None]]] = {}
        """The leases that are being read, each with the calls that wait for it."""
        self._wanted: list[str] = []
        self._waiting = self._deleting = 0
        self._changed: dict[str, Record | None] | None = None
        """During the read of a page, the records of the leases that were unloaded, or None for deleted ones."""
        self._sweep_ms = SWEEP_MS
        ports.call_later(SWEEP_MS, self._sweep)

    # --- from disk to memory ---------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether no further message may wait for the disk."""
        return self._waiting >= WAITING_MAX

    def is_being_read(self, key: str) -> bool:
        """Return whether a read of a lease is in progress, so that it must be left alone."""
        return key in self._reading

    def load(self, keys: Sequence[str], then: Callable[[], None]) -> None:
        """Call ``then`` as soon as none of the ``keys`` is unloaded, which may be at once."""
        missing = list(filter(self._table.is_unloaded, keys)) if self._table.has_unloaded else []
        if not missing:
            then()
            return
        for key in missing:
            if key not in self._reading:
                self._reading[key] = []
                if not self._wanted:
                    self._ports.call_soon(self._read)
                self._wanted.append(key)
        self._waiting += 1
        # By then, others of them may have been unloaded.
        self._reading[missing[-1]].append(partial(self.load, keys, then))

    def _read(self) -> None:
        wanted, self._wanted = self._wanted, []
        for start in range(0, len(wanted), PAGE_RECORDS):
            keys = wanted[start : start + PAGE_RECORDS]
            self._storage.read(keys, partial(self._on_read, keys))

    def _on_read(self, keys: list[str], records: list[Record]) -> None:
        if self._is_stopped():
            return
        for record in records:
            # A lease is in memory already if it was used again after its deletion, or a new epoch has replaced it.
            if record.key not in self._table.registers:
                self._table.load(record)
                self._upcalls.on_loaded(record.key)
        calls = [call for key in keys for call in self._reading.pop(key)]
        self._waiting -= len(calls)
        for call in calls:
            call()

    def page(self, first: str, end: str = "") -> Generator[Wait, None, Page]:
        """In a slow job, return the next page of the leases from the key ``first`` up to, but without, ``end``."""
        changed: dict[str, Record | None] = {}
        self._changed = changed
        records: list[Record] = yield from result_of(
            partial(self._storage.scan, max(first, LEASE), min(end or LEASES_END, LEASES_END), PAGE_RECORDS)
        )
        self._changed = None
        page = Page([], [], _following(records[-1].key) if len(records) == PAGE_RECORDS else end)
        for record in records:
            if record.key in self._table.registers:
                page.loaded.append(record.key)
            elif (current := changed.get(record.key, record)) is not None:
                page.unloaded.append(current)
        return page

    def entries(self, page: Page, is_wanted: Callable[[str], object]) -> list[Copied]:
        """Return the entries that a copy has for the wanted leases of a page."""
        entries = [self._table.entry(key) for key in page.loaded if is_wanted(key)]
        entries += [unloaded.entry_of(record) for record in page.unloaded if is_wanted(record.key)]
        return [entry for entry in entries if entry.value is not None]

    # --- from memory to disk ---------------------------------------------------------------------------------

    def delete(self, keys: Sequence[str], on_durable: Callable[[], None] = lambda: None) -> None:
        """Delete the records of one or more leases that are no longer in the table."""
        if self._changed is not None:
            self._changed |= dict.fromkeys(keys)
        self._deleting += 1

        def on_deleted() -> None:
            self._deleting -= 1
            on_durable()

        self._storage.drop(keys, on_deleted)

    def discard(self, keys: Iterable[str]) -> None:
        """Delete vacant leases that are in memory, and that another member does not have (V4, V5)."""
        gone = [key for key in keys if key not in self._reading]
        for key in gone:
            self._table.discard(key)
            self._upcalls.on_discarded(key)
        if gone:
            self.delete(gone)

    def _sweep(self) -> None:
        if self._is_stopped():
            return
        if self._table.vacant_loaded > unloaded.VACANT_KEPT:
            # Not a slow job: it must keep up with the clients.
            self._background.run(self._unload_oldest())
        else:
            self._sweep_ms = SWEEP_MS
            self._ports.call_later(SWEEP_MS, self._sweep)

    def _unload_oldest(self) -> Generator[int]:
        room = unloaded.VACANT_KEPT
        self._sweep_ms = min(2 * self._sweep_ms, SWEEP_MAX_MS)

        def visit(key: str) -> int:
            nonlocal room
            if key not in self._table.registers or not self._table.may_unload(key) or self._upcalls.is_in_use(key):
                return 0
            room -= 1
            return self._unload(key) if room < 0 else 0

        yield from in_steps(reversed(list(self._table.registers)), visit)
        self._ports.call_later(self._sweep_ms, self._sweep)

    def _unload(self, key: str) -> int:
        table = self._table
        register = table.registers[key]
        self._sweep_ms = SWEEP_MS
        is_recent = register.expires_ms > 0 and self._ports.now_ms() - register.expires_ms < EXPIRED_KEPT_MS
        # The record that a promise alone is found by must not be one that is about to be deleted.
        if is_recent or key in self._reading or (register.value is None and self._deleting):
            return 0
        if not self._storage.has(key):
            # Without a record, the lease would count as new, and its promise would be forgotten.
            if register.value is None:
                self._storage.append(table.store_promise(key), lambda: None)
            return 0
        record, is_changed = table.unload(key)
        if is_changed:
            self._storage.append(record, lambda: None)
        if self._changed is not None:
            self._changed[key] = record
        self._upcalls.on_unloaded(key)
        return UNLOAD_COST


def keys_of(prefix: str, after: str) -> tuple[str, str]:
    """Return the first key and the end of the range of the leases that start with ``prefix`` and follow ``after``."""
    # Names are ASCII.
    end = f"{LEASE}{prefix}\x80"
    return min(max(LEASE + prefix, _following(LEASE + after)), end), end


def _following(key: str) -> str:
    return key + "\0"
