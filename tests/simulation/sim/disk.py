"""Simulated storage: the rows of the production database, on a disk that can fail.

- Production code (``node/storage/rows.py``) encodes and checksums every row, and decodes all rows on each start. No
  in-memory object survives a restart.
- Transactions are atomic, as SQLite guarantees. Its log is read by ``storage/wal.py``, which has its own tests. A torn
  transaction is one of the simulated kinds of damage.
- Opening the disk detects any damage, and the node does not start (R9, H25). A rollback of the whole disk must be
  detected by peers (H24).
"""

import random
from collections.abc import Callable, Sequence
from typing import Any

from leaderlease.errors import CorruptRecord
from leaderlease.node.storage.base import Boot
from leaderlease.node.storage.rows import (
    CEILING,
    CONFIGURATION,
    MEMBER,
    PEER,
    RECORD,
    SUM,
    Contents,
    Row,
    Self,
    read_contents,
)
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration
from simulation.sim.engine import Engine, Process
from support.memory import BATCH_MAX, Body, MemoryDisk, MemoryStorage, removal

KINDS = {Record: RECORD, Ceiling: CEILING, Configuration: CONFIGURATION, Boot: PEER}
DAMAGES = ("a flipped bit", "a lost row", "a row of before", "two rows exchanged", "half a transaction")


class Rows(MemoryDisk):
    """A disk modeled as database rows.

    Attributes:
        rows: The rows by kind and key, as in the database.
        damage: The kind of damage applied, or an empty string.
    """

    def __init__(self, member: str) -> None:
        super().__init__(member)
        self.rows: dict[tuple[str, str], Row] = {}
        self.before: dict[tuple[str, str], Row] = {}
        self.damage = ""
        self._ledger = Contents().ledger

    def copy(self) -> Rows:
        """Return an unlocked snapshot of this disk."""
        twin = super().copy()
        assert isinstance(twin, Rows)
        twin.rows, twin.before = dict(self.rows), dict(self.before)
        twin.damage = self.damage
        return twin

    def format(self, configuration: Configuration) -> None:
        """Initialize the disk for a member that has never started."""
        self._enter([(MEMBER, "", Self(self.member, 0, ""))])
        self.write([("", configuration)])

    def format_blank(self) -> None:
        """Initialize the disk for a node that belongs to no quorum."""
        self._enter([(MEMBER, "", Self(self.member, 0, ""))])

    def begin(self, boot_nonce: str) -> None:
        """Record a new node incarnation on the disk."""
        super().begin(boot_nonce)
        boot = self.boot
        mine = Self(self.member, boot.incarnation, boot.boot_nonce, boot.earlier, keeps_notes=True, keeps_expiries=True)
        self._enter([(MEMBER, "", mine)])

    def write(self, batch: Sequence[tuple[str, Body]]) -> None:
        """Apply one transaction atomically, as the rows that production code would write."""
        super().write(batch)
        self._enter([(KINDS[type(body)], key, body) for key, body in batch])

    def _enter(self, batch: list[tuple[str, str, Any]]) -> None:
        for kind, key, body in batch:
            if body == removal(key):
                self._ledger.remove(kind, key)
                self.rows.pop((kind, key), None)
            else:
                self._put(self._ledger.row(kind, key, body))
        self._put(self._ledger.sum_row())

    def _put(self, row: Row) -> None:
        place = row[:2]
        if place in self.rows:
            self.before[place] = self.rows[place]
        self.rows[place] = row

    def open(self) -> None:
        """Load the disk's state by decoding all rows with production code.

        Raises:
            CorruptRecord: The rows differ from those that were written.
        """
        contents = read_contents(_Table(self.rows))  # type: ignore[arg-type]
        if contents.problems:
            raise CorruptRecord(f"disk of {self.member}: {contents.problems[0]}")
        loaded, identity = contents.loaded(), contents.identity
        self.boot = identity.boot
        self.records = {record.key: record for record in loaded.records}
        self.ceiling, self.configuration, self.peers = loaded.ceiling, loaded.configuration, dict(contents.peers)
        self._ledger = contents.ledger

    # --- damage ---

    def hurt(self, kind: str, batch: Sequence[tuple[str, Body]], chance: random.Random) -> bool:
        """Apply one of ``DAMAGES`` to the rows, and return whether they changed.

        Args:
            batch: The transaction being written, part of which is applied for ``half a transaction``.
        """
        whole = dict(self.rows)
        rows = self.rows
        places = list(rows)
        match kind:
            case "a flipped bit":
                place = chance.choice(places)
                data = bytearray(rows[place][2])
                data[chance.randrange(len(data))] ^= 1 << chance.randrange(8)
                rows[place] = (*place, bytes(data), rows[place][3])
            case "a lost row":
                del rows[chance.choice(places)]
            case "a row of before":
                older = [place for place in self.before if place[0] != SUM and self.before[place] != rows.get(place)]
                if older:
                    place = chance.choice(older)
                    rows[place] = self.before[place]
            case "two rows exchanged":
                records = [place for place in places if place[0] == RECORD]
                if len(records) > 1:
                    one, other = chance.sample(records, 2)
                    rows[one], rows[other] = (*one, *rows[other][2:]), (*other, *rows[one][2:])
            case "half a transaction":
                for key, body in batch[: 1 + chance.randrange(len(batch))] if batch else ():
                    row = self._ledger.row(KINDS[type(body)], key, body)
                    rows[row[:2]] = row
        self.damage = kind if rows != whole else ""
        return bool(self.damage)


class _Table:
    """A stand-in for the SQLite connection used by ``read_contents``. Its integrity check always passes."""

    def __init__(self, rows: dict[tuple[str, str], Row]) -> None:
        self._rows = [rows[place] for place in sorted(rows)]

    def execute(self, statement: str) -> Any:
        """Return the result of the integrity check for a PRAGMA, and otherwise all rows."""
        return _Answer([("ok",)]) if statement.startswith("PRAGMA") else self._rows


class _Answer(list[Any]):
    def fetchall(self) -> list[Any]:
        return self


class Platter:
    """A model of one member's disk hardware, including its latency and injected faults.

    Attributes:
        stalled_until: No commit completes before this time.
        is_full: Whether every write fails, including the first one at startup.
        fails_next_start: Whether the next incarnation's fsync fails, although its data reaches the disk.
    """

    def __init__(self, fsync_ms: float) -> None:
        self.fsync_ms = fsync_ms
        self.stalled_until = 0.0
        self.is_full = False
        self.fails_next_start = False

    def takes_ms(self, engine: Engine) -> float:
        """Return a random duration for one commit."""
        usual = self.fsync_ms * (0.3 + 2.0 * engine.random.random() ** 4)
        return max(usual, self.stalled_until - engine.now)


class Disk(MemoryStorage):
    """The storage of one node process. Commits take time and are reported shortly after they become durable."""

    def __init__(
        self,
        engine: Engine,
        process: Process,
        disk: Rows,
        platter: Platter,
        **kwargs: Any,
    ) -> None:
        self._engine, self._process, self._platter = engine, process, platter
        self._writing = 0
        self.on_write: Callable[[], None] | None = None
        """Called once, in the middle of the next write."""
        self.on_step: Callable[[str], None] = lambda step: None
        """Called whenever a step of a membership change is queued."""
        super().__init__(disk, self._plan, **kwargs)

    def configure(
        self, configuration: Configuration, on_durable: Callable[[], None], dropped: Sequence[str] = ()
    ) -> None:
        """Queue the configuration write that completes a state transfer, and call ``on_step``."""
        super().configure(configuration, on_durable, dropped)
        self.on_step("stored the copy")

    def drop(self, keys: Sequence[str], on_durable: Callable[[], None]) -> None:
        """Queue the removal of registers and call ``on_step``."""
        super().drop(keys, on_durable)
        self.on_step("dropped registers")

    def _plan(self, flush: Callable[[], None]) -> None:
        # Everything queued in this loop iteration forms one transaction, as in the real writer thread.
        self._process.soon(self._begin)

    def _begin(self) -> None:
        self._writing = min(len(self._queue), BATCH_MAX)
        takes_ms = self._platter.takes_ms(self._engine)
        if self.on_write is not None:
            self._engine.later(takes_ms / 2, self.on_write, self._process)
            self.on_write = None
        # The kernel completes a write even if the process is paused. A crash determines the outcome separately.
        self._engine.later(takes_ms, self._written)

    def _written(self) -> None:
        self._is_scheduled = False
        if self._is_over:
            return
        writing, self._writing = self._writing, 0
        if self._platter.is_full:
            self.fail()
        self.commit(writing)
        self._engine.later(self._engine.random.random() * 0.2, self.deliver, self._process)
        if self._queue and not self._is_over:
            self._ask()

    def records_to_be(self) -> dict[str, Record]:
        """Return the records that the disk has once the queued records and removals are written."""
        records = self._disk.records | {key: body for key, body, _, _ in self._queue if type(body) is Record}
        return {key: one for key, one in records.items() if one.value is not None or one != removal(key)}

    def heal(self) -> None:
        """Clear all injected faults."""
        self.on_write = None
        self._will_fail = self._will_stick = False

    @property
    def has_stuck(self) -> bool:
        """Whether a write that was reported as failed has nevertheless reached the disk."""
        return self._will_fail and self._will_stick

    @property
    def under_way(self) -> list[tuple[str, Body]]:
        """The entries currently being written."""
        return [(key, body) for key, body, _, _ in list(self._queue)[: self._writing]]

    @property
    def is_untold(self) -> bool:
        """Whether a durable commit has not been reported to the process yet."""
        return bool(self._committed)

    @property
    def queued(self) -> int:
        """The number of records that are not durable yet."""
        return len(self._queue)
