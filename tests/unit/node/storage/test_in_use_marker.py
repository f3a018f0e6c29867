"""Tests for detecting a missing WAL, a volume that has moved to another machine, and a disk lost while in use."""

import itertools
import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.errors import CorruptRecord, DiskFailed, StorageError
from leaderlease.node.storage import directory as storage_directory
from leaderlease.node.storage import in_use_marker, writer
from leaderlease.node.storage.directory import DATABASE, LOCK, LOG_BYTES, wal_of
from leaderlease.node.storage.inspect import inspect
from leaderlease.node.storage.ownership import PROOF_S, OwnershipProof, takeover_wait_s
from leaderlease.node.storage.sqlite import SqliteStorage
from support.disks import Owner, record


@pytest.fixture
def storage(owner: Owner, directory: Path) -> Iterator[SqliteStorage]:
    opened = owner.open(directory)
    owner.store(opened, record("l/a", 1), record("l/a", 2))
    yield opened
    opened.close()


def _crashed(directory: Path, name: str = "crashed") -> Path:
    """Copy the data directory as a power loss would leave it, and return the path of the copy."""
    return Path(shutil.copytree(directory, directory.with_name(name)))


# --- a log that went missing ---------------------------------------------------------------------------------


@pytest.mark.parametrize("is_first_life", [True, False])
def test_deleted_wal_is_detected_after_crash(owner: Owner, directory: Path, is_first_life: bool) -> None:
    """R9: without the WAL, the database lacks the promises made since its last checkpoint."""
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
    assert [one.accepted.counter for one in owner.open(directory).load().records] == [1], "a clean close leaves no WAL"


def test_empty_wal_after_crash_is_not_treated_as_corruption(
    owner: Owner, storage: SqliteStorage, directory: Path
) -> None:
    """An empty WAL is valid, because a node can be killed, or fail to open its storage, at any time."""
    crashed = _crashed(directory)
    wal_of(crashed / DATABASE).write_bytes(b"")
    assert owner.open(crashed).identity.member == storage.identity.member


def test_missing_wal_is_accepted_after_an_older_version_shuts_down_cleanly(owner: Owner, directory: Path) -> None:
    """An older version ignores the marker file left by a crash, and removes its own WAL at shutdown.

    The database then has a higher restart counter than the marker file, so the missing WAL is not an error.
    """
    storage = owner.open(directory)
    crashed = _crashed(directory)
    storage.close()
    mark = (crashed / in_use_marker.NAME).read_bytes()
    owner.open(crashed).close()
    (crashed / in_use_marker.NAME).write_bytes(mark)
    assert not wal_of(crashed / DATABASE).exists()
    assert owner.open(crashed).identity.boot.incarnation == 3


def test_storage_still_opens_if_another_sqlite_client_has_read_it_after_a_crash(
    owner: Owner, storage: SqliteStorage, directory: Path
) -> None:
    """When the last connection closes, SQLite checkpoints the whole WAL and removes it."""
    crashed = _crashed(directory)
    connection = sqlite3.connect(crashed / DATABASE)
    assert connection.execute("SELECT count(*) FROM entry").fetchone()
    connection.close()
    assert not wal_of(crashed / DATABASE).exists()
    assert [one.accepted.counter for one in owner.open(crashed).load().records] == [2]


def test_deletion_of_the_wal_is_detected_even_after_a_checkpoint(
    owner: Owner, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The database is intact and has the expected restart counter, but lacks acknowledged writes (R9)."""
    monkeypatch.setattr(writer, "CHECKPOINT_ROWS", 3)
    storage = owner.open(directory)
    owner.store(storage, *(record("l/a", counter) for counter in range(1, 12)))
    crashed = _crashed(directory)
    storage.close()
    wal_of(crashed / DATABASE).unlink()
    with pytest.raises(CorruptRecord):
        owner.open(crashed)


def test_opening_the_storage_can_be_retried_after_it_fails_partway(
    owner: Owner, storage: SqliteStorage, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite removes a checkpointed WAL even if the node then fails to start."""
    crashed = _crashed(directory)

    def no_space(directory: Path, copied: int, stored_s: float | None) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("leaderlease.node.storage.sqlite.InUseMarker", no_space)
    with pytest.raises(DiskFailed):
        owner.open(crashed)
    monkeypatch.undo()
    assert [one.accepted.counter for one in owner.open(crashed).load().records] == [2]


def test_directory_is_synced_after_wal_and_marker_file_are_created(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some SQLite builds do not sync the directory after creating the WAL, so a power loss could remove the WAL."""
    synced: list[tuple[int, bool]] = []

    def sync(path: Path) -> None:
        log = wal_of(directory / DATABASE)
        synced.append((log.stat().st_size if log.exists() else 0, (directory / in_use_marker.NAME).exists()))

    monkeypatch.setattr(in_use_marker, "sync_directory", sync)
    Owner().open(directory).close()
    assert (LOG_BYTES, True) in synced


# --- a volume that moved -------------------------------------------------------------------------------------


def test_startup_after_a_crash_is_delayed_only_if_the_volume_moved_to_another_machine(
    owner: Owner, storage: SqliteStorage, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a clean shutdown or a restart on the same running kernel, the previous process cannot be active (R9)."""
    here, moved = _crashed(directory, "here"), _crashed(directory, "moved")
    assert owner.open(here).wait_s == 0
    monkeypatch.setattr(in_use_marker, "kernel", lambda: "of another machine")
    heir = owner.open(moved)
    assert heir.wait_s == takeover_wait_s(PROOF_S)
    died_waiting = _crashed(moved, "died waiting")
    owner.settle(heir)
    assert heir.wait_s == 0
    died_later = _crashed(moved, "died later")
    heir.close()
    left = owner.open(died_waiting)
    assert left.wait_s == takeover_wait_s(PROOF_S), "the previous process crashed before its wait was over"
    left.close()
    assert owner.open(died_waiting).wait_s == takeover_wait_s(PROOF_S), (
        "a shutdown during the wait must not skip the wait"
    )
    assert owner.open(died_later).wait_s == 0
    monkeypatch.undo()
    assert owner.open(moved).wait_s == 0


def test_new_process_waits_until_previous_process_no_longer_owns_disk() -> None:
    """R9: the wait must be long enough regardless of when the volume was detached or the last write was confirmed."""
    steps = [0.0, 0.4, 1.0, PROOF_S - 0.01, PROOF_S, PROOF_S + 0.01, 60.0]
    for write_s, report_s, pause_s in itertools.product(steps, repeat=3):
        at = [0.0]
        proof = OwnershipProof(lambda at=at: (int(at[0] * 1e9),), timeout_s=PROOF_S)
        began = proof.clock()
        at[0] = taken_away_s = write_s
        at[0] += report_s
        try:
            proof.take(began)
        except DiskFailed:
            continue
        at[0] += pause_s
        assert not proof.holds() or at[0] < taken_away_s + takeover_wait_s(PROOF_S)


def test_late_write_does_not_restore_expired_ownership_of_the_disk() -> None:
    """R9: another process may have used the disk during the pause, and the writer may resume before any check runs."""
    at = [0.0]
    proof = OwnershipProof(lambda: (int(at[0] * 1e9),), timeout_s=PROOF_S)
    at[0] = PROOF_S
    proof.take(proof.clock())
    at[0] = 2 * PROOF_S + 0.1
    with pytest.raises(DiskFailed):
        proof.take(proof.clock())
    assert not proof.holds()


def test_disk_ownership_expires_while_machine_is_suspended() -> None:
    """One of the two clocks stops during a suspend, so disk ownership must expire based on the other clock alone."""
    at = [0, 0]
    proof = OwnershipProof(lambda: tuple(at), timeout_s=PROOF_S)
    at[0] = int(PROOF_S * 1e9)
    assert proof.holds()
    at[0] += 1
    assert not proof.holds()


# --- a disk that is lost while it is in use --------------------------------------------------------------------


def test_idle_storage_writes_heartbeats(directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch) -> None:
    """R9: every second, the storage rewrites a row that all versions can read. This triggers no callback."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    storage = owner.open(directory)
    while len(storage._writer._fsyncs) < 3:
        assert owner.closures.empty()
        assert not owner.failures
    storage.close()
    found = inspect(directory)
    assert found.problems == ()
    assert found.checked == 2, "expected only the identity row and the checksum row"


@pytest.mark.parametrize("what", [".", LOCK, DATABASE, f"{DATABASE}-wal"])
def test_disk_failure_is_reported_when_data_directory_or_its_files_are_removed(
    directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch, what: str
) -> None:
    """If the removal went undetected, the node would appear healthy even though it would restart without its data."""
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


def test_replaced_lock_file_is_detected(directory: Path, owner: Owner, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the replacement went undetected, a second process could lock the new file and use the same directory."""
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    storage = owner.open(directory)
    (directory / LOCK).rename(directory / "old")
    (directory / LOCK).touch()
    owner.until(lambda: owner.failures)
    storage.close()
    assert LOCK in str(owner.failures[0])


# --- what a disk needs -----------------------------------------------------------------------------------------


def test_error_for_unsupported_sqlite_includes_installed_and_required_versions(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Enterprise distributions ship SQLite versions that lack features the storage needs."""
    monkeypatch.setattr(storage_directory.sqlite3, "sqlite_version_info", (3, 34, 1))
    monkeypatch.setattr(storage_directory.sqlite3, "sqlite_version", "3.34.1")
    with pytest.raises(StorageError, match=r"3\.34\.1 .* 3\.36"):
        Owner().open(directory)
    assert not directory.exists()
