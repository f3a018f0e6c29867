"""Reads records while the node runs, in the writer thread (V1).

- Each record must have the checksum that this process verified at its start, or has written since. So a disk that loses
  a row, or returns an earlier version, stops the node instead of repeating a term (R9, H25).
- SQLite returns all records of a request in one row. ``sqlite3`` releases the GIL for each row, and must reacquire it
  from a busy event loop.
"""

import sqlite3
from collections.abc import Callable, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import NamedTuple

from leaderlease.node.storage.rows import RECORD, Ledger
from leaderlease.paxos.register import Record


class Lookup(NamedTuple):
    """A queued request for the records of some keys."""

    keys: Sequence[str]
    on_read: Callable[[list[Record]], None]


class Scan(NamedTuple):
    """A queued request for the first ``limit`` records whose keys are at least ``first``, and less than ``end``."""

    first: str
    end: str
    limit: int
    on_read: Callable[[list[Record]], None]


def read(connection: sqlite3.Connection, ledger: Ledger, request: Lookup | Scan) -> list[Record]:
    """Return the requested records, sorted by key.

    Raises:
        sqlite3.DatabaseError: A record is missing, or differs from what was written.
    """
    if isinstance(request, Scan):
        rows = "SELECT body FROM entry WHERE kind = ? AND key >= CAST(? AS TEXT) AND key < CAST(? AS TEXT) ORDER BY key"
        # The bounds come from clients, and need not be valid Unicode.
        bounds = (bound.encode(errors="surrogatepass") for bound in (request.first, request.end))
        return _verified(connection, ledger, f"{rows} LIMIT ?", [RECORD, *bounds, request.limit])
    keys = list(request.keys)
    # Pad to a power of two, so that a few prepared statements suffice.
    count = 1 << (len(keys) - 1).bit_length()
    records = _verified(connection, ledger, _rows_of_keys(count), [RECORD, *keys, *keys[-1:] * (count - len(keys))])
    found = {record.key for record in records}
    for key in keys:
        if key not in found and ledger.has(RECORD, key):
            raise sqlite3.DatabaseError(f"{RECORD} {key!r}: the row is missing")
    return records


def _verified(connection: sqlite3.Connection, ledger: Ledger, rows: str, values: list[object]) -> list[Record]:
    (text,) = connection.execute(f"SELECT group_concat(hex(body)) FROM ({rows})", values).fetchone()
    bodies = map(bytes.fromhex, text.split(",")) if text is not None else ()
    return sorted(map(ledger.verified, bodies), key=attrgetter("key"))


@lru_cache
def _rows_of_keys(count: int) -> str:
    return f"SELECT body FROM entry WHERE kind = ? AND key IN ({','.join('?' * count)})"
