"""The disk in production: directories that must be refused, damage that must be seen, deaths that must not matter."""

import random
import shutil
import sqlite3
import subprocess
import sys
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
from leaderlease.local.quorum import die_with_parent
from leaderlease.storage.base import FORMAT, Boot
from leaderlease.storage.directory import DATABASE, LOCK, read_image, wal_of
from leaderlease.storage.inspect import inspect
from leaderlease.storage.rows import MEMBER, Self
from leaderlease.storage.sqlite import SqliteStorage, open_storage
from support import messages as said
from support.disks import CLUSTER, MEMBERS, OTHER_CLUSTER, Owner, configuration, record
from support.refusals import names, raises

WRITER = Path(__file__).parents[1] / "support" / "acknowledging_writer.py"


def _edit(directory: Path, statement: str, *values: object) -> None:
    """Change the database as no LeaderLease does."""
    connection = sqlite3.connect(directory / DATABASE, isolation_level=None)
    assert connection.execute(statement, values).rowcount != 0
    connection.close()


def test_other_cluster_is_refused_by_both_names(owner: Owner, filled: Path) -> None:
    """A directory that was mixed up: the text names it, both clusters and what to do."""
    with raises(WrongDirectory, str(filled), CLUSTER, OTHER_CLUSTER):
        owner.open(filled, OTHER_CLUSTER)
    owner.open(filled, CLUSTER).close()


def test_blank_directory_fits_any_cluster(owner: Owner, directory: Path) -> None:
    """Before the bootstrap there is nothing to contradict."""
    owner.open(directory).close()
    storage = owner.open(directory, CLUSTER)
    assert (storage.identity.cluster, storage.identity.boot.incarnation) == ("", 2)
    storage.close()


def test_newer_format_is_refused_untouched(owner: Owner, filled: Path) -> None:
    """A downgrade: refused by number, and the incarnation stays for the version that can read it."""
    _edit(filled, f"PRAGMA user_version={FORMAT + 1}")
    before = (filled / DATABASE).read_bytes()
    with raises(WrongDirectory, f"format {FORMAT + 1}", f"up to {FORMAT}"):
        owner.open(filled)
    assert (filled / DATABASE).read_bytes() == before


def test_locked_directory_is_refused_by_every_way_in(storage: SqliteStorage, owner: Owner, directory: Path) -> None:
    """Two nodes on one disk would be one member twice (H24)."""
    for way_in in (owner.open, inspect):
        with pytest.raises(WrongDirectory, match=f"{directory}: {said.LOCKED}"):
            way_in(directory)
    assert storage.identity.boot.incarnation == 1


def test_database_that_another_program_holds_is_refused(owner: Owner, filled: Path) -> None:
    """Somebody who looks with the sqlite3 shell and forgets it: refused at once, not waited for."""
    with closing(sqlite3.connect(filled / DATABASE, isolation_level=None)) as connection:
        connection.execute("BEGIN IMMEDIATE")
        with pytest.raises(WrongDirectory, match=said.LOCKED):
            owner.open(filled)
    owner.open(filled).close()


def test_file_in_the_place_of_the_directory(owner: Owner, tmp_path: Path) -> None:
    """Not a directory: one sentence, no traceback of the operating system."""
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match=str(tmp_path / "file")):
        owner.open(tmp_path / "file")


def test_emptied_directory_is_a_new_member(owner: Owner, filled: Path) -> None:
    """H24: a member uuid belongs to a disk's content; without content it is a stranger."""
    before = inspect(filled).identity
    shutil.rmtree(filled)
    storage = owner.open(filled)
    storage.close()
    assert before is not None
    assert storage.identity.member != before.member


def test_half_a_formatting_is_started_again(owner: Owner, directory: Path) -> None:
    """A crash while formatting leaves a scratch file and no database; nobody has heard of that member."""
    directory.mkdir()
    (directory / f"{DATABASE}.new").write_bytes(b"half")
    (directory / f"{DATABASE}.new-journal").write_bytes(b"half")
    owner.open(directory).close()
    assert sorted(path.name for path in directory.iterdir()) == [DATABASE, LOCK]


@pytest.mark.parametrize("content", [b"", b"no database", b"\0" * 8192], ids=["empty", "text", "zeros"])
def test_database_that_is_none_is_never_formatted_again(owner: Owner, filled: Path, content: bytes) -> None:
    """H24: what lost its content on the disk must not come back as a blank voter."""
    (filled / DATABASE).write_bytes(content)
    with pytest.raises(CorruptRecord, match=said.NO_OLD_COPY):
        owner.open(filled)


def test_log_without_its_database_is_refused(owner: Owner, directory: Path) -> None:
    """Somebody removed one of two files that belong together."""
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
def test_every_kind_of_row_is_protected(owner: Owner, filled: Path, statement: str, problem: str) -> None:
    """Rule 4: changed, moved or missing, whichever row it is; the node refuses and inspection says the same."""
    _edit(filled, statement)
    with pytest.raises(CorruptRecord, match=problem) as caught:
        owner.open(filled)
    assert str(filled) in str(caught.value)
    if "DROP" not in statement:
        assert any(problem in found for found in inspect(filled).problems)


def test_row_that_went_back_to_an_older_version_is_seen(owner: Owner, filled: Path) -> None:
    """H25: a lost write leaves an old row with a good checksum of its own."""
    with closing(sqlite3.connect(filled / DATABASE)) as connection:
        old = connection.execute("SELECT * FROM entry WHERE key = 'l/7'").fetchone()
    storage = owner.open(filled)
    owner.store(storage, record("l/7", 1000))
    storage.close()
    _edit(filled, "UPDATE entry SET body = ?, crc = ? WHERE key = 'l/7'", old[2], old[3])
    with pytest.raises(CorruptRecord, match=said.ROW_MISSING):
        owner.open(filled)


def test_commit_means_fsync(storage: SqliteStorage) -> None:
    """H26: with less than FULL, SQLite does not fsync the commits of a write-ahead log."""
    assert storage._connection.execute("PRAGMA synchronous").fetchone() == (2,)
    assert storage._connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)


def test_write_that_fails_tells_the_owner_once(storage: SqliteStorage, owner: Owner, directory: Path) -> None:
    """R9: a sentence that names the directory, and an age that keeps growing: nothing is durable any more."""
    storage._connection.execute("PRAGMA max_page_count=1")
    for number in range(200):
        storage.append(record(f"l/{number}" + "x" * 500, 1), lambda: pytest.fail("announced"))
    owner.until(lambda: owner.failures)
    owner.run_rest()
    (failure,) = owner.failures
    assert isinstance(failure, DiskFailed)
    names(str(failure), f"{directory}: ", "database or disk is full")
    assert storage.oldest_pending_ms() > 0


def test_body_that_cannot_be_encoded_is_a_failure_too(storage: SqliteStorage, owner: Owner) -> None:
    """A record that is lost without a word would be amnesia."""
    storage.append(record("l/a", 2**70), lambda: pytest.fail("announced"))
    owner.until(lambda: owner.failures)


def test_owner_that_is_gone_ends_the_writer(directory: Path) -> None:
    """A closed event loop refuses closures; close still works, and what was written stays."""

    def _refuse(_: object) -> None:
        raise RuntimeError("Event loop is closed")

    storage = open_storage(directory, _refuse, lambda _: None)
    storage.append(record("l/a", 1), lambda: None)
    storage.close()
    assert inspect(directory).registers == (record("l/a", 1),)


def test_inspection_shows_everything_and_writes_nothing(filled: Path) -> None:
    """What the command line prints; also of a directory that was copied without its lock."""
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
def test_inspection_of_nothing(directory: Path, is_there: bool) -> None:
    """A typing error in the path must not look like a blank node, and must not make one."""
    if is_there:
        directory.mkdir()
    with pytest.raises(WrongDirectory, match=f"{directory} {said.NO_DATA}"):
        inspect(directory)
    assert directory.exists() is is_there
    assert not is_there or list(directory.iterdir()) == []


def test_kill_at_any_time_loses_nothing_that_was_acknowledged(owner: Owner, directory: Path) -> None:
    """Rule 1, with SIGKILL: three lives, each killed while it writes; every boot finds all of the ones before."""
    acknowledged: dict[str, int] = {}
    randomness = random.Random(3)
    first = 0
    for boot in range(1, 4):
        with subprocess.Popen(
            [sys.executable, str(WRITER), str(directory), str(first)],
            stdout=subprocess.PIPE,
            text=True,
            preexec_fn=die_with_parent(),
        ) as process:
            assert process.stdout is not None
            for _ in range(randomness.randrange(200, 2000)):
                _note(acknowledged, process.stdout.readline())
            process.kill()
            for line in process.stdout:
                _note(acknowledged, line)
        found = inspect(directory)
        assert found.problems == ()
        assert found.identity is not None
        assert found.identity.boot.incarnation == boot
        stored = {one.key: one.accepted.counter for one in found.registers}
        assert all(stored[key] >= counter for key, counter in acknowledged.items())
        assert all(one == record(one.key, one.accepted.counter) for one in found.registers)
        first = max(stored.values())
    storage = owner.open(directory)
    assert storage.identity.boot.incarnation == 4
    storage.close()


def test_full_disk_is_final(directory: Path) -> None:
    """R9, with a real write error: one failure, then silence although there is room again; what was said holds."""
    process = subprocess.run(
        [sys.executable, str(WRITER), str(directory), "0", "400000"], capture_output=True, text=True, check=True
    )
    *lines, failed, closed = process.stdout.splitlines()
    assert failed.startswith(f"failed: {directory}: ")
    assert closed == "closed"
    acknowledged: dict[str, int] = {}
    for line in lines:
        _note(acknowledged, line)
    assert acknowledged
    found = inspect(directory)
    assert found.problems == ()
    stored = {one.key: one.accepted.counter for one in found.registers}
    assert all(stored[key] >= counter for key, counter in acknowledged.items())


def _note(acknowledged: dict[str, int], line: str) -> None:
    key, counter = line.split()
    acknowledged[key] = int(counter)


def _live_as_an_earlier_version(directory: Path) -> None:
    """Let a version have the disk that does not know notes of releases: it writes who it is, and nothing else."""
    contents = read_image(directory)
    boot = contents.identity.boot.next("earlier")
    mine = Self(contents.identity.member, boot.incarnation, boot.boot_nonce, boot.earlier)
    rows = [contents.ledger.row(MEMBER, "", mine), contents.ledger.sum_row()]
    with closing(sqlite3.connect(directory / DATABASE, isolation_level=None)) as connection:
        connection.executemany("INSERT OR REPLACE INTO entry VALUES (?,?,?,?)", rows)


def test_s7_notes_of_releases_count_where_every_life_since_has_kept_to_them(owner: Owner, filled: Path) -> None:
    """A version that does not know them may have renewed a lease, and nothing on the disk says so."""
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
