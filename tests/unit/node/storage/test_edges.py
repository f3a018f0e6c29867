"""Tests that invalid data is rejected despite valid checksums, and that initialization is durable (R9, H24, H25)."""

import sqlite3
from pathlib import Path

import pytest
from google_crc32c import value as crc32c

from leaderlease.errors import CorruptRecord
from leaderlease.node.storage import directory as storage_directory
from leaderlease.node.storage import sqlite as storage_sqlite
from leaderlease.node.storage.directory import DATABASE, read_image
from leaderlease.node.storage.rows import SUM, Ledger
from leaderlease.node.storage.wal import HEADER_BYTES, read_wal
from support import messages as said
from support.disks import Owner, record


@pytest.mark.parametrize(
    ("code", "operation"), [(sqlite3.SQLITE_IOERR_READ, "read"), (sqlite3.SQLITE_IOERR_FSYNC, "write")]
)
def test_disk_error_says_whether_a_read_or_a_write_failed(code: int, operation: str, tmp_path: Path) -> None:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = code
    assert f"a {operation} failed: disk I/O error" in str(storage_directory.explain(tmp_path, error))


def _closed(path: Path) -> Path:
    owner = Owner()
    storage = owner.open(path)
    owner.store(storage, record("l/a", 1), record("l/b", 2))
    storage.close()
    return path / DATABASE


def _change(database: Path, *statements: tuple[str, tuple[object, ...]]) -> None:
    connection = sqlite3.connect(database)
    with connection:
        for statement, values in statements:
            connection.execute(statement, values)
    connection.close()


def test_h25_row_of_unknown_kind_prevents_startup(tmp_path: Path) -> None:
    """R9: the checksums are valid, but the row may hold a promise or an accepted value, so it cannot be ignored."""
    database = _closed(tmp_path / "data")
    connection = sqlite3.connect(database)
    rows = connection.execute("SELECT kind, key, body, crc FROM entry").fetchall()
    connection.close()
    ledger = Ledger()
    strange = ("vow", "l/a", b"\x93\x01\x02\x03")
    for kind, key, data, crc in rows:
        if kind != SUM:
            assert ledger.check(kind, key, data, crc) == ""
    crc = crc32c(b"vow\0l/a" + strange[2])
    assert ledger.check(*strange, crc) == ""
    insert = "INSERT OR REPLACE INTO entry VALUES (?,?,?,?)"
    _change(database, (insert, (*strange, crc)), (insert, ledger.sum_row()))
    with pytest.raises(CorruptRecord, match="l/a"):
        Owner().open(tmp_path / "data")


def test_h25_database_without_format_version_is_rejected(tmp_path: Path) -> None:
    """Without a format version, none of the database's contents can be trusted (R9)."""
    database = _closed(tmp_path / "data")
    _change(database, ("PRAGMA user_version=0", ()))
    with pytest.raises(CorruptRecord, match=said.NO_FORMAT):
        Owner().open(tmp_path / "data")


def test_h25_storage_fails_to_open_if_sqlite_recovers_unexpected_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is written if the storage layer's file reader and SQLite return data with different checksums (R9)."""
    _closed(tmp_path / "data")

    def read_other(path: Path, unloaded: object) -> object:
        contents = read_image(path)
        contents.sum_crc += 1
        return contents

    monkeypatch.setattr(storage_sqlite, "read_image", read_other)
    with pytest.raises(CorruptRecord, match=said.OTHER_RECOVERY):
        Owner().open(tmp_path / "data")
    monkeypatch.undo()
    assert Owner().open(tmp_path / "data").identity.boot.incarnation == 2, "a failed open must not count as a boot"


def _log(tmp_path: Path, transactions: int) -> bytes:
    connection = sqlite3.connect(tmp_path / "db", isolation_level=None)
    for statement in ("PRAGMA journal_mode=WAL", "CREATE TABLE t (x)", "PRAGMA wal_checkpoint(TRUNCATE)"):
        connection.execute(statement).fetchall()
    for number in range(transactions):
        connection.execute("INSERT INTO t VALUES (?)", (number,))
    data = (tmp_path / "db-wal").read_bytes()
    connection.close()
    return data


@pytest.mark.parametrize("transactions", [1, 2])
def test_h25_corrupt_wal_header_is_not_mistaken_for_empty_wal(tmp_path: Path, transactions: int) -> None:
    """If frames follow the header, the header was once valid, so a flipped bit means that durable data is lost (R9)."""
    data = _log(tmp_path, transactions)
    path = tmp_path / "copy-wal"
    path.write_bytes(data)
    assert (read_wal(path).problem, read_wal(path).committed > 0) == ("", True)
    for at in range(HEADER_BYTES):
        damaged = bytearray(data)
        damaged[at] ^= 1 << (at % 8)
        path.write_bytes(damaged)
        assert read_wal(path).problem, f"byte {at}"
    path.write_bytes(data[:HEADER_BYTES])
    assert read_wal(path).problem == "", "a header without frames is a valid empty WAL"


def test_r9_wal_reader_ignores_pages_of_incomplete_transaction(tmp_path: Path) -> None:
    """SQLite discards a transaction whose last page is missing after a crash, so verification must discard it too."""
    connection = sqlite3.connect(tmp_path / "db", isolation_level=None)
    for statement in ("PRAGMA journal_mode=WAL", "CREATE TABLE t (x)", "INSERT INTO t VALUES (1)"):
        connection.execute(statement).fetchall()
    log = tmp_path / "db-wal"
    before, size = read_wal(log), log.stat().st_size
    connection.execute("INSERT INTO t VALUES (zeroblob(20000))")
    whole = log.read_bytes()
    connection.close()
    cut = tmp_path / "cut-wal"
    cut.write_bytes(whole[:-1])
    assert len(whole) > size + 20_000
    assert read_wal(cut) == before


def test_h24_formatting_syncs_data_directory_and_its_parents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the sync, a power loss could erase the member's identity and promises (R8).

    The directory would then be initialized again.
    """
    synced: list[tuple[Path, bool]] = []
    place = tmp_path / "new" / "also-new" / "data"
    monkeypatch.setattr(
        storage_directory, "sync_directory", lambda path: synced.append((path, (place / DATABASE).exists()))
    )
    Owner().open(place).close()
    assert synced[:4] == [(path, True) for path in (place, *place.parents[:3])]
