"""Tests for what a node reads from its disk while it runs, and for the records that it leaves there at a start (V1)."""

import contextlib
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from leaderlease.errors import CorruptRecord, StorageError
from leaderlease.node.storage import writer
from leaderlease.node.storage.directory import DATABASE, read_image, wal_of
from leaderlease.node.storage.rows import RECORD, Contents, Ledger, Self
from leaderlease.node.storage.sqlite import SqliteStorage
from leaderlease.paxos.register import Record
from support.disks import Owner, record


def _released(count: int) -> list[Record]:
    return [replace(record(f"l/{number:03}", number + 1), released=True) for number in range(count)]


def _read(owner: Owner, storage: SqliteStorage, *keys: str) -> list[Record]:
    found: list[list[Record]] = []
    storage.read(keys, found.append)
    owner.until(lambda: found or owner.failures)
    return found[0] if found else []


def _scan(owner: Owner, storage: SqliteStorage, first: str, end: str, limit: int) -> list[Record]:
    found: list[list[Record]] = []
    storage.scan(first, end, limit, found.append)
    owner.until(lambda: found or owner.failures)
    return found[0] if found else []


def test_read_follows_all_writes_that_were_queued_before_it(owner: Owner, storage: SqliteStorage) -> None:
    """The writes fill several batches."""
    versions = [record("l/a", counter) for counter in range(1, 3 * writer.BATCH_MAX)]
    durable: list[None] = []
    with storage._writer.mutex:
        storage.append(record("l/gone", 1), lambda: None)
        for version in versions:
            storage.append(version, lambda: durable.append(None))
        storage.drop(["l/gone"], lambda: None)
        found: list[tuple[int, list[Record]]] = []
        storage.read(["l/a", "l/gone", "l/never"], lambda records: found.append((len(durable), records)))
    owner.until(lambda: found)
    assert found == [(len(versions), versions[-1:])]
    assert [storage.has(key) for key in ("l/a", "l/gone", "l/never")] == [True, False, False]


def test_scan_returns_a_range_in_the_order_of_the_keys(owner: Owner, storage: SqliteStorage) -> None:
    records = _released(9)
    owner.store(storage, *reversed(records))
    assert _scan(owner, storage, "l/002", "l/005", 100) == records[2:5]
    assert _scan(owner, storage, "l/002\0", "l0", 2) == records[3:5]
    assert _scan(owner, storage, "l/\ud800", "l0", 2) == []


def test_reads_do_not_keep_the_node_from_proving_that_it_owns_the_disk(
    owner: Owner, storage: SqliteStorage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A read is always waiting, so the writer is never idle."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    owner.store(storage, record("l/a", 1))
    before = storage._ledger.sequence
    queue = storage._writer._reads

    class Endless(type(queue)):
        def popleft(self):
            return self[0]

    storage._writer._reads = Endless()
    storage.read(["l/a"], lambda records: None)
    owner.until(lambda: storage._ledger.sequence > before + 2)
    storage._writer._reads = queue


@pytest.mark.parametrize("damage", ["lost", "outdated", "garbled"])
def test_v1_node_stops_if_a_record_has_changed_on_disk(owner: Owner, storage: SqliteStorage, damage: str) -> None:
    owner.store(storage, record("l/a", 1), record("l/a", 2))
    body = Ledger().row(RECORD, "l/a", record("l/a", 1))[2] if damage == "outdated" else b"\xc1"
    with storage._writer.mutex:
        if damage == "lost":
            storage._connection.execute("DELETE FROM entry WHERE key = 'l/a'")
        else:
            storage._connection.execute("UPDATE entry SET body = ? WHERE key = 'l/a'", (body,))
    assert _read(owner, storage, "l/a") == []
    assert [type(failure) for failure in owner.failures] == [CorruptRecord]


def test_start_leaves_vacant_leases_on_disk_and_knows_their_highest_term(
    owner: Owner, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.paxos.unloaded.VACANT_KEPT", 2)
    vacant, held = _released(6), record("l/held", 3)
    expired = replace(record("l/expired", 4), expired=True)
    storage = owner.open(directory)
    owner.store(storage, *vacant, expired, held)
    storage.close()
    storage = owner.open(directory)
    loaded = storage.load()
    assert loaded.records == (*vacant[:2], held)
    assert (loaded.unloaded.count, loaded.unloaded.term_max, loaded.unloaded.longest_grant_ms) == (5, 6, 3_000)
    assert _read(owner, storage, "l/005", "l/expired") == [vacant[5], expired]
    storage.close()


def test_v2_expiries_are_not_trusted_after_a_version_that_ignores_them() -> None:
    contents = Contents()
    contents.mine = Self("member", 1, "nonce", keeps_notes=True)
    contents.records = [replace(record("l/a", 1), expired=True), *_released(1)]
    rows = contents.begin(contents.mine.boot.next("next"))
    assert contents.records == [record("l/a", 1), *_released(1)]
    assert [key for kind, key, *_ in rows if kind == RECORD] == ["l/a"]


@pytest.mark.parametrize("log", ["with commits", "without commits", "missing"])
def test_database_is_verified_without_changing_a_file(
    owner: Owner, storage: SqliteStorage, directory: Path, tmp_path: Path, log: str
) -> None:
    owner.store(storage, *_released(20))
    crashed = tmp_path / "a crashed node?"
    if log != "with commits":
        storage.close()
    with storage._writer.mutex:
        shutil.copytree(directory, crashed)
    if log == "without commits":
        wal_of(crashed / DATABASE).write_bytes(bytes(4_096))
    files = {path: path.read_bytes() for path in crashed.iterdir()}
    contents = read_image(crashed)
    assert (contents.problems, contents.records) == ([], _released(20))
    assert {path: path.read_bytes() for path in crashed.iterdir()} == files


@pytest.mark.parametrize("name", [DATABASE, wal_of(Path(DATABASE)).name])
def test_r9_files_with_a_damaged_header_are_left_as_they_are(
    owner: Owner, directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """SQLite deletes a log that it takes for empty or stale."""
    monkeypatch.setattr("leaderlease.node.storage.directory.LOG_BYTES", 1)
    storage = owner.open(directory)
    owner.store(storage, *_released(1))
    crashed = tmp_path / "crashed"
    with storage._writer.mutex:
        shutil.copytree(directory, crashed)
    storage.close()
    whole = (crashed / name).read_bytes()
    flipped = [whole[:at] + bytes([whole[at] ^ 1 << at % 3]) + whole[at + 1 :] for at in range(100)]
    for number, damaged in enumerate([*flipped, *(whole[:size] for size in (0, 1, 99, 100))]):
        (crashed / name).write_bytes(damaged)
        files = {path: path.read_bytes() for path in crashed.iterdir()}
        with contextlib.suppress(StorageError):
            read_image(crashed)
        assert {path: path.read_bytes() for path in crashed.iterdir()} == files, f"damage {number}"
