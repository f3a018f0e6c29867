"""Tests for bit flips and torn writes in the database and its WAL.

Corruption must be detected, and a crash must not be mistaken for corruption.
"""

import contextlib
import itertools
import random
import shutil
import sqlite3
from pathlib import Path

import pytest

from leaderlease.errors import (
    CorruptRecord,
    StorageError,
)
from leaderlease.node.storage.directory import DATABASE, LOG_BYTES, read_image, wal_of
from leaderlease.node.storage.inspect import inspect
from leaderlease.node.storage.sqlite import SqliteStorage
from leaderlease.node.storage.wal import FRAME_HEADER_BYTES, HEADER_BYTES, read_wal
from support import messages as said
from support.disks import Owner, record

FRAME_BYTES = FRAME_HEADER_BYTES + 4096
"""The size of one WAL frame, which holds one page."""
FLIPS = 60
"""The number of positions that each bit flip test tries."""


def _flip(path: Path, position: int, bit: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        (byte,) = file.read(1)
        file.seek(position)
        file.write(bytes([byte ^ 1 << bit]))


def test_bit_flip_in_database_is_detected_or_harmless(filled: Path) -> None:
    """If no problem is reported, the data read is exactly the data written."""
    whole = read_image(filled)
    path = filled / DATABASE
    randomness = random.Random(1)
    seen = 0
    for _ in range(FLIPS):
        position, bit = randomness.randrange(path.stat().st_size), randomness.randrange(8)
        _flip(path, position, bit)
        try:
            found = read_image(filled)
        except StorageError:
            seen += 1
        else:
            seen += bool(found.problems)
            assert found.problems or found.loaded() == whole.loaded(), f"byte {position} bit {bit}"
        _flip(path, position, bit)
    assert seen > 0
    assert read_image(filled).loaded() == whole.loaded()


def _crashed_copy(directory: Path, target: Path) -> Path:
    """Copy the files as a crash would leave them, with the WAL not yet checkpointed."""
    target.mkdir()
    for name in (DATABASE, wal_of(directory / DATABASE).name):
        shutil.copy(directory / name, target / name)
    return target


def _written(log: Path) -> int:
    """Return the number of bytes that the header and frames of a WAL use, without the zero padding."""
    used = len(log.read_bytes().rstrip(b"\0"))
    return HEADER_BYTES + -(-max(0, used - HEADER_BYTES) // FRAME_BYTES) * FRAME_BYTES


def test_bit_flip_in_wal_is_detected_or_loses_only_the_latest_writes(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """H25: on its own, SQLite would silently roll back to the frame before the corruption."""
    samples = [record("l/0", number) for number in range(1, 16)]
    owner.store(storage, *samples)
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    log = wal_of(crashed / DATABASE)
    randomness = random.Random(2)
    for _ in range(FLIPS):
        position, bit = randomness.randrange(_written(log)), randomness.randrange(8)
        _flip(log, position, bit)
        try:
            found = read_image(crashed)
        except StorageError:
            pass
        else:
            assert found.problems or found.records[0] in samples[-2:], f"byte {position} bit {bit}"
        _flip(log, position, bit)
    assert read_image(crashed).records == [samples[-1]]


def test_bit_flip_in_header_of_second_to_last_commit_is_detected(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """If a bit flip cleared the commit field, the last two transactions would look like one torn write (H25)."""
    owner.store(storage, *(record("l/0", number) for number in range(1, 4)))
    log = wal_of(_crashed_copy(directory, tmp_path / "crashed") / DATABASE)
    written = log.read_bytes()[: _written(log)]
    start = len(written) - 2 * FRAME_BYTES
    assert int.from_bytes(written[start + 4 : start + 8]).bit_count() == 1, "one flip must clear the commit field"
    undetected = []
    for offset, bit in itertools.product(range(FRAME_HEADER_BYTES), range(8)):
        log.write_bytes(written)
        _flip(log, start + offset, bit)
        if not read_wal(log).problem:
            undetected.append((offset, bit))
    assert undetected == []


@pytest.mark.parametrize("lost", [slice(0, 8), slice(8, 16), slice(0, FRAME_BYTES)], ids=["size", "salts", "frame"])
def test_torn_write_anywhere_in_the_last_transaction_is_not_treated_as_corruption(tmp_path: Path, lost: slice) -> None:
    with contextlib.closing(sqlite3.connect(tmp_path / DATABASE, isolation_level=None)) as connection:
        connection.executescript("PRAGMA page_size=4096; PRAGMA journal_mode=WAL; CREATE TABLE blobs (content)")
        log = wal_of(tmp_path / DATABASE)
        before = read_wal(log)
        first_start = log.stat().st_size
        connection.execute("INSERT INTO blobs VALUES (zeroblob(9000))")
        written = log.read_bytes()
    starts = range(first_start, len(written), FRAME_BYTES)
    assert len(starts) > 2
    for start in starts:
        log.write_bytes(written[: start + lost.start].ljust(start + lost.stop, b"\0") + written[start + lost.stop :])
        assert read_wal(log) == before


def test_corrupt_wal_is_rejected_and_left_unchanged(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """A failed startup must not repair the WAL, because the next startup must fail too."""
    owner.store(storage, *(record("l/0", number) for number in range(1, 6)))
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    log = wal_of(crashed / DATABASE)
    _flip(log, 32 + 24 + 100, 0)
    before = log.read_bytes()
    for _ in range(2):
        with pytest.raises(CorruptRecord, match=said.LOG_DAMAGED):
            owner.open(crashed)
    assert log.read_bytes() == before


def test_torn_last_write_is_not_treated_as_corruption(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """After a crash during a write, all previously acknowledged records are still present."""
    owner.store(storage, record("l/0", 1))
    size = _written(wal_of(directory / DATABASE))
    owner.store(storage, record("l/0", 2))
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    with wal_of(crashed / DATABASE).open("r+b") as log:
        log.seek(size + 1000)
        log.write(bytes(FRAME_BYTES - 1000))
    opened = owner.open(crashed)
    opened.close()
    assert opened.load().records == (record("l/0", 1),)


def test_wal_size_stays_constant_after_commit(storage: SqliteStorage, owner: Owner, directory: Path) -> None:
    """Commits overwrite preallocated space, because each fdatasync takes twice as long if the file grows."""
    log = wal_of(directory / DATABASE)
    assert log.stat().st_size == LOG_BYTES
    written = _written(log)
    owner.store(storage, record("l/0", 1))
    assert log.stat().st_size == LOG_BYTES
    assert _written(log) > written


def test_zero_filled_wal_is_treated_as_empty(owner: Owner, filled: Path) -> None:
    """A crash during startup can leave a zero-filled WAL. All earlier durable data must still be loaded."""
    before = read_image(filled).loaded()
    for size in (1 << 20, LOG_BYTES):
        wal_of(filled / DATABASE).write_bytes(bytes(size))
        opened = owner.open(filled)
        opened.close()
        assert opened.load() == before


def test_zeroed_wal_header_is_reported_as_corruption(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """H25: SQLite treats a WAL without a header as empty, and would discard its frames."""
    owner.store(storage, record("l/0", 1))
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    with wal_of(crashed / DATABASE).open("r+b") as log:
        log.write(bytes(HEADER_BYTES))
    with pytest.raises(CorruptRecord, match=said.LOG_HEADER):
        owner.open(crashed)


def test_all_records_are_recovered_after_crash(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """The next start checkpoints the whole WAL. The test writes enough records to restart the WAL several times."""
    samples = [record(f"l/{number % 900}", number + 1) for number in range(9000)]
    done: list[int] = []
    for sample in samples:
        storage.append(sample, lambda: done.append(1))
    owner.until(lambda: len(done) == len(samples))
    owner.store(storage, record("l/last", 1))
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    expected = {sample.key: sample for sample in [*samples, record("l/last", 1)]}
    opened = owner.open(crashed)
    loaded = opened.load()
    opened.close()
    assert {one.key: one for one in loaded.records} == expected
    assert inspect(crashed).problems == ()


def test_recovered_wal_is_checkpointed_when_the_storage_is_opened(
    storage: SqliteStorage, owner: Owner, directory: Path, tmp_path: Path
) -> None:
    """H26: after a failed fsync, the WAL may exist only in the page cache."""
    owner.store(storage, record("l/0", 1))
    crashed = _crashed_copy(directory, tmp_path / "crashed")
    opened = owner.open(crashed)
    database_alone = tmp_path / "alone"
    database_alone.mkdir()
    shutil.copy(crashed / DATABASE, database_alone)
    opened.close()
    assert inspect(database_alone).registers == (record("l/0", 1),)
