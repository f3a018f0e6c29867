"""Who had a directory last: a log that went missing, a volume that moved, a disk that is lost in use."""

import itertools
import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.errors import CorruptRecord, DiskFailed, StorageError
from leaderlease.storage import directory as storage_directory
from leaderlease.storage import opening, writer
from leaderlease.storage.directory import DATABASE, LOCK, LOG_BYTES, wal_of
from leaderlease.storage.inspect import inspect
from leaderlease.storage.proof import PROOF_S, Proof, heir_wait_s
from leaderlease.storage.sqlite import SqliteStorage
from support.disks import Owner, record


@pytest.fixture
def storage(owner: Owner, directory: Path) -> Iterator[SqliteStorage]:
    opened = owner.open(directory)
    owner.store(opened, record("l/a", 1), record("l/a", 2))
    yield opened
    opened.close()


def _crashed(directory: Path, name: str = "crashed") -> Path:
    """Return the directory as a power loss would leave it now."""
    return Path(shutil.copytree(directory, directory.with_name(name)))


# --- a log that went missing ---------------------------------------------------------------------------------


@pytest.mark.parametrize("is_first_life", [True, False])
def test_a_log_that_was_deleted_is_missed(owner: Owner, directory: Path, is_first_life: bool) -> None:
    """Rule 1, R9: the database alone has forgotten what was promised since its last checkpoint."""
    if not is_first_life:
        owner.open(directory).close()
    storage = owner.open(directory)
    owner.store(storage, record("l/a", 1))
    crashed = _crashed(directory)
    storage.close()
    wal_of(crashed / DATABASE).unlink()
    with pytest.raises(CorruptRecord) as caught:
        owner.open(crashed)
    assert f"{DATABASE}-wal" in str(caught.value)
    assert inspect(crashed).problems
    assert [one.accepted.counter for one in owner.open(directory).load().records] == [1], "an orderly end leaves no log"


def test_a_crash_before_the_first_record_is_no_damage(owner: Owner, storage: SqliteStorage, directory: Path) -> None:
    """An empty log is a log: a node may be killed, and its opening fail, at any time."""
    crashed = _crashed(directory)
    wal_of(crashed / DATABASE).write_bytes(b"")
    assert owner.open(crashed).identity.member == storage.identity.member


def test_a_version_before_this_file_leaves_no_trace(owner: Owner, directory: Path) -> None:
    """It ignores the file of a boot that crashed, and removes its own log at its end: a later boot, and no damage."""
    storage = owner.open(directory)
    crashed = _crashed(directory)
    storage.close()
    mark = (crashed / opening.NAME).read_bytes()
    owner.open(crashed).close()
    (crashed / opening.NAME).write_bytes(mark)
    assert not wal_of(crashed / DATABASE).exists()
    assert owner.open(crashed).identity.boot.incarnation == 3


def test_a_look_with_another_program_after_a_crash_is_no_damage(
    owner: Owner, storage: SqliteStorage, directory: Path
) -> None:
    """It copies the whole log into the database and removes it, as SQLite does when the last one closes."""
    crashed = _crashed(directory)
    connection = sqlite3.connect(crashed / DATABASE)
    assert connection.execute("SELECT count(*) FROM entry").fetchone()
    connection.close()
    assert not wal_of(crashed / DATABASE).exists()
    assert [one.accepted.counter for one in owner.open(crashed).load().records] == [2]


def test_a_log_that_was_deleted_after_a_checkpoint_is_missed(
    owner: Owner, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """R9: the database is whole, of this boot, and older than what was acknowledged."""
    monkeypatch.setattr(writer, "CHECKPOINT_ROWS", 3)
    storage = owner.open(directory)
    owner.store(storage, *(record("l/a", counter) for counter in range(1, 12)))
    crashed = _crashed(directory)
    storage.close()
    wal_of(crashed / DATABASE).unlink()
    with pytest.raises(CorruptRecord):
        owner.open(crashed)


def test_an_opening_that_fails_half_way_can_be_repeated(
    owner: Owner, storage: SqliteStorage, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite removes a log that it has copied, also when the node never came up."""
    crashed = _crashed(directory)

    def no_space(directory: Path, copied: int, stored_s: float | None) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("leaderlease.storage.sqlite.Hold", no_space)
    with pytest.raises(DiskFailed):
        owner.open(crashed)
    monkeypatch.undo()
    assert [one.accepted.counter for one in owner.open(crashed).load().records] == [2]


def test_names_are_durable_before_anything_is_acknowledged(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Not every SQLite syncs the directory in which it made its log: a power loss would take the log away."""
    synced: list[tuple[int, bool]] = []

    def sync(path: Path) -> None:
        log = wal_of(directory / DATABASE)
        synced.append((log.stat().st_size if log.exists() else 0, (directory / opening.NAME).exists()))

    monkeypatch.setattr(opening, "sync_directory", sync)
    Owner().open(directory).close()
    assert (LOG_BYTES, True) in synced


# --- a volume that moved -------------------------------------------------------------------------------------


def test_only_a_volume_that_moved_after_a_crash_is_waited_for(
    owner: Owner, storage: SqliteStorage, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """R9: an orderly end and the same kernel prove that nobody else answers as this member."""
    here, moved = _crashed(directory, "here"), _crashed(directory, "moved")
    assert owner.open(here).wait_s == 0
    monkeypatch.setattr(opening, "kernel", lambda: "of another machine")
    heir = owner.open(moved)
    assert heir.wait_s == heir_wait_s(PROOF_S)
    died_waiting = _crashed(moved, "died waiting")
    owner.settle(heir)
    assert heir.wait_s == 0
    died_later = _crashed(moved, "died later")
    heir.close()
    left = owner.open(died_waiting)
    assert left.wait_s == heir_wait_s(PROOF_S), "it had not waited to the end"
    left.close()
    assert owner.open(died_waiting).wait_s == heir_wait_s(PROOF_S), "nor had one that was told to stop meanwhile"
    assert owner.open(died_later).wait_s == 0
    monkeypatch.undo()
    assert owner.open(moved).wait_s == 0


def test_the_heir_answers_after_the_last_word_of_the_process_before() -> None:
    """R9: whenever the volume was taken away, and however late its last success was reported."""
    steps = [0.0, 0.4, 1.0, PROOF_S - 0.01, PROOF_S, PROOF_S + 0.01, 60.0]
    for write_s, report_s, pause_s in itertools.product(steps, repeat=3):
        at = [0.0]
        proof = Proof(lambda at=at: (int(at[0] * 1e9),), timeout_s=PROOF_S)
        began = proof.clock()
        at[0] = taken_away_s = write_s
        at[0] += report_s
        try:
            proof.take(began)
        except DiskFailed:
            continue
        at[0] += pause_s
        assert not proof.holds() or at[0] < taken_away_s + heir_wait_s(PROOF_S)


def test_a_write_after_a_pause_renews_no_proof_that_has_ended() -> None:
    """R9: the writer may wake before whoever looks at the proof; another process may have had the disk meanwhile."""
    at = [0.0]
    proof = Proof(lambda: (int(at[0] * 1e9),), timeout_s=PROOF_S)
    at[0] = PROOF_S
    proof.take(proof.clock())
    at[0] = 2 * PROOF_S + 0.1
    with pytest.raises(DiskFailed):
        proof.take(proof.clock())
    assert not proof.holds()


def test_a_machine_that_slept_has_proved_nothing() -> None:
    """One clock stands still in a suspend: the other one counts."""
    at = [0, 0]
    proof = Proof(lambda: tuple(at), timeout_s=PROOF_S)
    at[0] = int(PROOF_S * 1e9)
    assert proof.holds()
    at[0] += 1
    assert not proof.holds()


# --- a disk that is lost while it is in use --------------------------------------------------------------------


def test_an_idle_disk_is_written_to(directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch) -> None:
    """R9: each second, by a row that every version knows; nobody is told of it."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    storage = owner.open(directory)
    while len(storage._writer._fsyncs) < 3:
        assert owner.closures.empty()
        assert not owner.failures
    storage.close()
    found = inspect(directory)
    assert found.problems == ()
    assert found.checked == 2, "the identity and the sum"


@pytest.mark.parametrize("what", [".", LOCK, DATABASE, f"{DATABASE}-wal"])
def test_a_directory_that_is_removed_ends_the_node(
    directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch, what: str
) -> None:
    """It went on, and counted as a member that can be lost; its next start would have been blank."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    storage = owner.open(directory)
    if what == ".":
        directory.rename(directory.with_name("elsewhere"))
    else:
        (directory / what).unlink()
    owner.until(lambda: owner.failures)
    storage.close()
    (failure,) = owner.failures
    assert isinstance(failure, DiskFailed)
    assert str(directory) in str(failure)


def test_a_lock_that_was_replaced_is_noticed(directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever makes the file anew would be let in beside this process."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    storage = owner.open(directory)
    (directory / LOCK).rename(directory / "old")
    (directory / LOCK).touch()
    owner.until(lambda: owner.failures)
    storage.close()
    assert LOCK in str(owner.failures[0])


# --- what a disk needs -----------------------------------------------------------------------------------------


def test_an_old_sqlite_is_named(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Enterprise distributions have one without what the storage needs."""
    monkeypatch.setattr(storage_directory.sqlite3, "sqlite_version_info", (3, 34, 1))
    monkeypatch.setattr(storage_directory.sqlite3, "sqlite_version", "3.34.1")
    with pytest.raises(StorageError, match=r"3\.34\.1 .* 3\.36"):
        Owner().open(directory)
    assert not directory.exists()
