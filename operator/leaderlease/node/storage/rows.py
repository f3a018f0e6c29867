"""Defines the database rows and the checksums that verify their integrity.

- Each row stores a CRC32C of its kind, key and body, so a misplaced row is detected as corrupt.
- Every batch updates a row that stores an aggregate checksum of all other rows. This detects missing rows, and outdated
  rows whose own CRC is valid (H25).
- Corruption is reported when the database is read, and is never repaired.
"""

import sqlite3
from collections.abc import Sequence
from itertools import groupby, islice
from operator import add, itemgetter, mul
from typing import Final

import msgspec
from google_crc32c import value as crc32c

from leaderlease.errors import invariant
from leaderlease.node.storage.base import Boot, Identity, Loaded
from leaderlease.node.storage.checksums import Checksums
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.unloaded import Unloaded

SCHEMA: Final = """
CREATE TABLE entry (kind TEXT NOT NULL, key TEXT NOT NULL, body BLOB NOT NULL, crc INTEGER NOT NULL,
PRIMARY KEY (kind, key)) WITHOUT ROWID
"""
INTEGRITY_PROBLEMS_MAX: Final = 20
RECORDS_AT_ONCE: Final = 256
"""Number of records that a start verifies together."""

RECORD: Final = "record"
CEILING: Final = "ceiling"
CONFIGURATION: Final = "configuration"
MEMBER: Final = "member"
OWNER: Final = "owner"
PEER: Final = "peer"
SUM: Final = "sum"


class Self(msgspec.Struct, frozen=True, array_like=True):
    """The row that stores this member's identity. The cluster UUID is stored only in the configuration row.

    Attributes:
        incarnation, boot_nonce, earlier: See ``Boot``. ``earlier`` defaults to empty if the row omits it.
        keeps_notes: Whether the process that wrote this row clears a record's ``released`` flag before the lease is
            held again. Older releases omit this field, in which case all stored ``released`` flags are ignored.
        keeps_expiries: The same for a record's ``expired`` flag (V2).
    """

    member: str
    incarnation: int
    boot_nonce: str
    earlier: tuple[str, ...] = ()
    keeps_notes: bool = False
    keeps_expiries: bool = False

    @property
    def boot(self) -> Boot:
        """The record of the member's latest startup."""
        return Boot(self.incarnation, self.boot_nonce, self.earlier)


class OwnerRow(msgspec.Struct, frozen=True, array_like=True):
    """The row that stores the disk timeout of the process using the database. A clean shutdown removes the row."""

    timeout_s: float


class Sum(msgspec.Struct, frozen=True, array_like=True):
    """The row that stores the aggregate checksum of all other rows, and the latest batch's sequence number."""

    sequence: int
    total: int


Body = Record | Ceiling | Configuration | Self | OwnerRow | Boot | Sum
Row = tuple[str, str, bytes, int]

_encode = msgspec.msgpack.Encoder().encode
_decode_record = msgspec.msgpack.Decoder(Record).decode
_decoders: dict[str, msgspec.msgpack.Decoder[Body]] = {
    kind: msgspec.msgpack.Decoder(body)
    for kind, body in {
        RECORD: Record,
        CEILING: Ceiling,
        CONFIGURATION: Configuration,
        MEMBER: Self,
        OWNER: OwnerRow,
        PEER: Boot,
        SUM: Sum,
    }.items()
}


class Ledger:
    """Maintains the aggregate checksum of all database rows.

    The checksum is the sum of the squared row CRCs. Because a CRC is linear, identical changes to two rows would cancel
    out too often in a plain sum.
    """

    def __init__(self) -> None:
        self._crcs = Checksums()
        self._total = 0
        self.sequence = 0

    @property
    def total(self) -> int:
        """The aggregate checksum, truncated to 64 bits."""
        return self._total & 0xFFFFFFFFFFFFFFFF

    def row(self, kind: str, key: str, body: Body) -> Row:
        """Encode a row and add it to the aggregate checksum."""
        data = _encode(body)
        name = _name(kind, key)
        crc: int = crc32c(name + data)
        before = self._crcs.replace(name, crc)
        self._total += crc * crc - before * before
        return kind, key, data, crc

    def has(self, kind: str, key: str) -> bool:
        """Return whether a row exists. Any thread may call this."""
        return _name(kind, key) in self._crcs

    def verified(self, data: bytes) -> Record:
        """Decode the body of a record's row, which must be the one that this ledger has counted.

        Raises:
            sqlite3.DatabaseError: The body is damaged or outdated.
        """
        try:
            record = _decode_record(data)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise sqlite3.DatabaseError(f"a {RECORD} differs from what was written") from error
        name = _name(RECORD, record.key)
        if self._crcs.get(name) != crc32c(name + data):
            raise sqlite3.DatabaseError(f"{RECORD} {record.key!r}: differs from what was written")
        return record

    def remove(self, kind: str, key: str) -> None:
        """Remove a row from the aggregate checksum, if the row exists."""
        crc = self._crcs.remove(_name(kind, key))
        self._total -= crc * crc

    def sum_row(self) -> Row:
        """Encode the aggregate checksum row. Call this once per batch, after encoding the batch's other rows."""
        self.sequence += 1
        data = _encode(Sum(self.sequence, self.total))
        return SUM, "", data, crc32c(f"{SUM}\0\0".encode() + data)

    def check(self, kind: str, key: str, data: bytes, crc: int) -> str:
        """Add a stored row to the aggregate checksum, and verify its CRC.

        Return an error message, or an empty string if the CRC matches.
        """
        name = _name(kind, key)
        found: int = crc32c(name + data)
        self._add([name], [found])
        return "" if found == crc else f"{kind} {key!r}: the checksum does not match"

    def check_records(self, rows: Sequence[Row]) -> list[Record] | None:
        """Do what ``check`` does for many rows of records, and decode them. This is faster than one by one.

        If any row is damaged, change nothing and return None.
        """
        _, keys, bodies, crcs = zip(*rows, strict=True)
        if {*map(type, keys)} != {str} or {*map(type, bodies)} != {bytes}:
            return None
        names = [f"{RECORD}\0{key}".encode() for key in keys]
        if tuple(map(crc32c, map(add, names, bodies, strict=True))) != crcs:
            return None
        try:
            records = list(map(_decode_record, bodies))
        except msgspec.MsgspecError:
            return None
        self._add(names, crcs)
        return records

    def _add(self, names: Sequence[bytes], crcs: Sequence[int]) -> None:
        self._crcs.add(names, crcs)
        self._total += sum(map(mul, crcs, crcs, strict=True))


def _name(kind: str, key: str) -> bytes:
    return f"{kind}\0{key}".encode()


class Contents:
    """The contents of a database, and any damage found while reading it.

    Args:
        unloaded: Takes the vacant leases that stay on disk. If None, ``records`` gets them all.
    """

    def __init__(self, unloaded: Unloaded | None = None) -> None:
        self.unloaded = unloaded
        self.mine: Self | None = None
        self.configuration: Configuration | None = None
        self.timeout_s: float | None = None
        self.format = 0
        self.ceiling = 0
        self.records: list[Record] = []
        self.peers: dict[str, Boot] = {}
        self.ledger = Ledger()
        self.sum: Sum | None = None
        self.sum_crc = 0
        self.checked = 0
        self.problems: list[str] = []

    def loaded(self) -> Loaded:
        """Return the acceptor's initial state: its registers, upper bound on promised ballots, and configuration."""
        return Loaded(tuple(self.records), self.ceiling, self.configuration, self.unloaded or None)

    @property
    def cluster(self) -> str:
        """The cluster UUID, or an empty string before bootstrap."""
        return self.configuration.cluster if self.configuration is not None else ""

    @property
    def has_floor(self) -> bool:
        """Whether the configuration sets a minimum term for new grants."""
        return self.configuration is not None and self.configuration.floor > 0

    @property
    def identity(self) -> Identity:
        """The identity of the member that owns the disk. Valid only if ``problems`` is empty."""
        invariant(self.mine is not None, "a database without an identity was treated as intact")
        assert self.mine is not None
        return Identity(self.cluster, self.mine.member, self.mine.boot)

    def begin(self, boot: Boot) -> list[Row]:
        """Record a new startup, and return the rows that must be written in a single transaction.

        If the previous process did not maintain the records' ``released`` or ``expired`` flags, these are cleared.
        That process may have renewed a lease without writing to disk.
        """
        invariant(self.mine is not None, "a database without an identity was treated as intact")
        assert self.mine is not None
        rows = []
        for position, record in enumerate(self.records):
            if not self._is_trusted(record):
                is_released = record.released and self.mine.keeps_notes
                self.records[position] = cleared = msgspec.structs.replace(record, released=is_released, expired=False)
                rows.append(self.ledger.row(RECORD, record.key, cleared))
        self.mine = Self(
            self.mine.member, boot.incarnation, boot.boot_nonce, boot.earlier, keeps_notes=True, keeps_expiries=True
        )
        return [*rows, self.ledger.row(MEMBER, "", self.mine), self.ledger.sum_row()]

    def _is_trusted(self, record: Record) -> bool:
        """Return whether the previous process maintained the flags that a record has."""
        mine = self.mine
        if mine is None:
            return False
        return (mine.keeps_notes or not record.released) and (mine.keeps_expiries or not record.expired)

    def _place_records(self, records: list[Record]) -> None:
        if self.unloaded is not None:
            # The member's row sorts before the records.
            records = [one for one in records if not (self._is_trusted(one) and self.unloaded.takes(one))]
        self.records += records

    def _place(self, key: str, body: Body) -> None:
        match body:
            case Record():
                self._place_records([body])
            case Ceiling():
                self.ceiling = body.counter
            case Configuration():
                self.configuration = body
            case Self():
                self.mine = body
            case OwnerRow():
                self.timeout_s = body.timeout_s
            case Boot():
                self.peers[key] = body
            case Sum():
                self.sum = body
                self.ledger.sequence = body.sequence

    def read_rows(self, kind: str, rows: Sequence[Row]) -> None:
        """Check and add some rows of one kind."""
        if kind == RECORD and (records := self.ledger.check_records(rows)) is not None:
            self.checked += len(rows)
            self._place_records(records)
            return
        for row in rows:
            self._read(*row)

    def _read(self, kind: str, key: str, data: bytes, crc: int) -> None:
        if type(data) is not bytes or type(kind) is not str or type(key) is not str:
            self.problems.append(f"{kind!r} {key!r}: differs from what was written")
            return
        self.checked += 1
        if kind == SUM:
            is_whole = crc32c(f"{SUM}\0\0".encode() + data) == crc
            self.sum_crc = crc
            problem = "" if is_whole else "the sum over all rows: the checksum does not match"
        else:
            problem = self.ledger.check(kind, key, data, crc)
        if problem:
            self.problems.append(problem)
            return
        try:
            body = _decoders[kind].decode(data)
        except KeyError, msgspec.MsgspecError:
            self.problems.append(f"{kind} {key!r}: unknown, or not in this format")
            return
        self._place(key, body)


def read_contents(connection: sqlite3.Connection, unloaded: Unloaded | None = None) -> Contents:
    """Read all database rows and verify their checksums. See ``Contents`` for ``unloaded``.

    Raises:
        sqlite3.DatabaseError: The database is too damaged for SQLite to read.
    """
    contents = Contents(unloaded)
    for (line,) in connection.execute(f"PRAGMA integrity_check({INTEGRITY_PROBLEMS_MAX})").fetchall():
        if line != "ok":
            contents.problems.append(str(line))
    for kind, rows in groupby(connection.execute("SELECT kind, key, body, crc FROM entry"), itemgetter(0)):
        while some := list(islice(rows, RECORDS_AT_ONCE)):
            contents.read_rows(kind, some)
    expected = contents.sum
    if contents.mine is None:
        contents.problems.append("the identity is missing")
    if expected is None:
        contents.problems.append("the sum over all rows is missing")
    elif expected.total != contents.ledger.total and not contents.problems:
        contents.problems.append("a row is missing or has an older version")
    return contents
