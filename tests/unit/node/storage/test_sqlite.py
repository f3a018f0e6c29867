"""Tests for the SQLite storage: rejection of unusable directories, detection of corruption, and crash recovery."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from leaderlease.errors import (
    CorruptRecord,
    DiskFailed,
    StorageError,
    WrongDirectory,
)
from leaderlease.node.storage.base import FORMAT, Boot
from leaderlease.node.storage.directory import DATABASE, LOCK, read_image, wal_of
from leaderlease.node.storage.inspect import inspect
from leaderlease.node.storage.rows import MEMBER, Self
from leaderlease.node.storage.sqlite import SqliteStorage, open_storage
from support import messages as said
from support.disks import CLUSTER, MEMBERS, OTHER_CLUSTER, Owner, configuration, record
from support.refusals import names, raises


def _edit(directory: Path, statement: str, *values: object) -> None:
    """Modify the database directly, bypassing the storage layer."""
    connection = sqlite3.connect(directory / DATABASE, isolation_level=None)
    assert connection.execute(statement, values).rowcount != 0
    connection.close()


def test_directory_of_another_cluster_is_rejected(owner: Owner, filled: Path) -> None:
    """The error names the directory and both cluster IDs."""
    with raises(WrongDirectory, str(filled), CLUSTER, OTHER_CLUSTER):
        owner.open(filled, OTHER_CLUSTER)
    owner.open(filled, CLUSTER).close()


def test_unconfigured_directory_can_be_opened_for_any_cluster(owner: Owner, directory: Path) -> None:
    """The directory has no cluster ID until bootstrap."""
    owner.open(directory).close()
    storage = owner.open(directory, CLUSTER)
    assert (storage.identity.cluster, storage.identity.boot.incarnation) == ("", 2)
    storage.close()


def test_database_with_newer_format_is_rejected_and_left_unchanged(owner: Owner, filled: Path) -> None:
    """An older version must not change the restart counter in a database that only a newer version can read."""
    _edit(filled, f"PRAGMA user_version={FORMAT + 1}")
    before = (filled / DATABASE).read_bytes()
    with raises(WrongDirectory, f"format {FORMAT + 1}", f"up to {FORMAT}"):
        owner.open(filled)
    assert (filled / DATABASE).read_bytes() == before


def test_locked_directory_cannot_be_opened_or_inspected(storage: SqliteStorage, owner: Owner, directory: Path) -> None:
    """H24: two nodes that share a disk would both act as the same member."""
    for way_in in (owner.open, inspect):
        with pytest.raises(WrongDirectory, match=f"{directory}: {said.LOCKED}"):
            way_in(directory)
    assert storage.identity.boot.incarnation == 1


def test_database_locked_by_another_program_is_rejected(owner: Owner, filled: Path) -> None:
    """A forgotten sqlite3 shell can hold such a lock. Opening fails immediately instead of waiting."""
    with closing(sqlite3.connect(filled / DATABASE, isolation_level=None)) as connection:
        connection.execute("BEGIN IMMEDIATE")
        with pytest.raises(WrongDirectory, match=said.LOCKED):
            owner.open(filled)
    owner.open(filled).close()


def test_storage_fails_to_open_if_the_data_directory_is_a_regular_file(owner: Owner, tmp_path: Path) -> None:
    """The user gets a short message with the path instead of an OSError traceback."""
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match=str(tmp_path / "file")):
        owner.open(tmp_path / "file")


def test_emptied_directory_gets_new_member_uuid(owner: Owner, filled: Path) -> None:
    """H24: the member UUID identifies the data on a disk, so it must not outlive that data."""
    before = inspect(filled).identity
    shutil.rmtree(filled)
    storage = owner.open(filled)
    storage.close()
    assert before is not None
    assert storage.identity.member != before.member


def test_storage_opens_after_a_crash_during_initialization(owner: Owner, directory: Path) -> None:
    """Such a crash leaves only temporary files. No peer knows the member yet, so it is safe to initialize again."""
    directory.mkdir()
    (directory / f"{DATABASE}.new").write_bytes(b"half")
    (directory / f"{DATABASE}.new-journal").write_bytes(b"half")
    owner.open(directory).close()
    assert sorted(path.name for path in directory.iterdir()) == [DATABASE, LOCK]


@pytest.mark.parametrize("content", [b"", b"no database", b"\0" * 8192], ids=["empty", "text", "zeros"])
def test_corrupt_database_is_not_reinitialized(owner: Owner, filled: Path, content: bytes) -> None:
    """H24: a member that lost its data must not vote again with empty state."""
    (filled / DATABASE).write_bytes(content)
    with pytest.raises(CorruptRecord, match=said.NO_OLD_COPY):
        owner.open(filled)


def test_wal_without_database_is_rejected(owner: Owner, directory: Path) -> None:
    directory.mkdir()
    wal_of(directory / DATABASE).write_bytes(b"x" * 100)
    with pytest.raises(CorruptRecord, match=f"{DATABASE} is missing"):
        owner.open(directory)


@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        (
            "UPDATE entry SET body = CAST(x'00' || substr(body, 2) AS BLOB) WHERE key = 'l/7'",
            f"'l/7': {said.BAD_CHECKSUM}",
        ),
        ("UPDATE entry SET key = 'l/moved' WHERE key = 'l/7'", f"'l/moved': {said.BAD_CHECKSUM}"),
        ("UPDATE entry SET crc = crc + 1 WHERE kind = 'ceiling'", f"ceiling '': {said.BAD_CHECKSUM}"),
        ("UPDATE entry SET crc = 0 WHERE kind = 'configuration'", f"configuration '': {said.BAD_CHECKSUM}"),
        ("UPDATE entry SET crc = 0 WHERE kind = 'peer'", said.BAD_CHECKSUM),
        ("UPDATE entry SET crc = 0 WHERE kind = 'sum'", f"{said.SUM}: {said.BAD_CHECKSUM}"),
        ("DELETE FROM entry WHERE key = 'l/7'", said.ROW_MISSING),
        ("DELETE FROM entry WHERE kind = 'sum'", f"{said.SUM} is missing"),
        ("DELETE FROM entry WHERE kind = 'member'", said.NO_IDENTITY),
        ("DROP TABLE entry", "no such table"),
    ],
)
def test_modified_or_missing_row_is_reported_as_corruption(
    owner: Owner, filled: Path, statement: str, problem: str
) -> None:
    """Opening the storage fails, and inspection reports the same problem."""
    _edit(filled, statement)
    with pytest.raises(CorruptRecord, match=problem) as caught:
        owner.open(filled)
    assert str(filled) in str(caught.value)
    if "DROP" not in statement:
        assert any(problem in found for found in inspect(filled).problems)


def test_row_reverted_to_older_version_is_detected(owner: Owner, filled: Path) -> None:
    """H25: a lost write leaves an old row whose own checksum is still valid."""
    with closing(sqlite3.connect(filled / DATABASE)) as connection:
        old = connection.execute("SELECT * FROM entry WHERE key = 'l/7'").fetchone()
    storage = owner.open(filled)
    owner.store(storage, record("l/7", 1000))
    storage.close()
    _edit(filled, "UPDATE entry SET body = ?, crc = ? WHERE key = 'l/7'", old[2], old[3])
    with pytest.raises(CorruptRecord, match=said.ROW_MISSING):
        owner.open(filled)


def test_database_is_configured_to_fsync_every_commit(storage: SqliteStorage) -> None:
    """H26: in WAL mode, SQLite syncs each commit only if the synchronous setting is at least FULL."""
    assert storage._connection.execute("PRAGMA synchronous").fetchone() == (2,)
    assert storage._connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)


def test_write_failure_is_reported_once(storage: SqliteStorage, owner: Owner, directory: Path) -> None:
    """R9: the error names the directory. The writes stay pending, because nothing becomes durable after a failure."""
    storage._connection.execute("PRAGMA max_page_count=1")
    for number in range(200):
        storage.append(record(f"l/{number}" + "x" * 500, 1), lambda: pytest.fail("announced"))
    owner.until(lambda: owner.failures)
    owner.run_rest()
    (failure,) = owner.failures
    assert isinstance(failure, DiskFailed)
    names(str(failure), f"{directory}: ", "database or disk is full")
    assert storage.oldest_pending_ms() > 0


def test_unencodable_record_is_reported_as_storage_failure(storage: SqliteStorage, owner: Owner) -> None:
    """If the record were dropped silently, the acceptor would lose state without noticing."""
    storage.append(record("l/a", 2**70), lambda: pytest.fail("announced"))
    owner.until(lambda: owner.failures)


def test_closing_storage_saves_pending_records_even_if_the_event_loop_is_closed(directory: Path) -> None:
    """A closed event loop raises an error when the writer thread schedules a callback."""

    def _refuse(_: object) -> None:
        raise RuntimeError("Event loop is closed")

    storage = open_storage(directory, _refuse, lambda _: None)
    storage.append(record("l/a", 1), lambda: None)
    storage.close()
    assert inspect(directory).registers == (record("l/a", 1),)


def test_inspection_reports_all_contents_without_modifying_files(filled: Path) -> None:
    before = {path.name: path.read_bytes() for path in filled.iterdir()}
    found = inspect(filled)
    assert found.identity is not None
    assert (found.identity.cluster, found.identity.boot.incarnation) == (CLUSTER, 1)
    assert (found.format, found.epoch, found.configuration) == (1, 1, configuration())
    assert (found.ceiling, found.peers, found.problems) == (65_536, {MEMBERS[1]: Boot(3, "nonce")}, ())
    assert {one.key: one for one in found.registers} == {
        f"l/{number}": record(f"l/{number}", number + 1) for number in range(40)
    }
    assert found.checked == 45
    assert {path.name: path.read_bytes() for path in filled.iterdir()} == before
    copy = filled.with_name("without-lock-file")
    copy.mkdir()
    shutil.copy(filled / DATABASE, copy)
    assert inspect(copy).registers == found.registers
    assert [path.name for path in copy.iterdir()] == [DATABASE]


@pytest.mark.parametrize("is_there", [True, False], ids=["empty", "missing"])
def test_inspection_rejects_empty_or_missing_directory(directory: Path, is_there: bool) -> None:
    """A mistyped path must not be reported as a new node's data directory, or be initialized as one."""
    if is_there:
        directory.mkdir()
    with pytest.raises(WrongDirectory, match=f"{directory} {said.NO_DATA}"):
        inspect(directory)
    assert directory.exists() is is_there
    assert not is_there or list(directory.iterdir()) == []


def _live_as_an_earlier_version(directory: Path) -> None:
    """Simulate starting an older version, which ignores lease release markers and writes only its identity."""
    contents = read_image(directory)
    boot = contents.identity.boot.next("earlier")
    mine = Self(contents.identity.member, boot.incarnation, boot.boot_nonce, boot.earlier)
    rows = [contents.ledger.row(MEMBER, "", mine), contents.ledger.sum_row()]
    with closing(sqlite3.connect(directory / DATABASE, isolation_level=None)) as connection:
        connection.executemany("INSERT OR REPLACE INTO entry VALUES (?,?,?,?)", rows)


def test_s7_lease_release_markers_are_discarded_if_an_older_version_used_the_disk(owner: Owner, filled: Path) -> None:
    """An older version ignores release markers, so it may have renewed a lease without clearing the marker."""
    storage = owner.open(filled)
    owner.store(storage, replace(record("l/a", 100), released=True), replace(record("l/b", 101), released=True))
    storage.close()
    for is_other, released in ((False, ["l/a", "l/b"]), (True, []), (False, [])):
        if is_other:
            _live_as_an_earlier_version(filled)
        storage = owner.open(filled)
        assert [found.key for found in storage.load().records if found.released] == released
        storage.close()
        assert inspect(filled).problems == ()
