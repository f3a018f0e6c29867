"""Tests for how the disk timeout is stored, and how it affects the next startup and the format version (R9)."""

import contextlib
import itertools
import os
import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from leaderlease.node.storage import directory as storage_directory
from leaderlease.node.storage import in_use_marker, writer
from leaderlease.node.storage.inspect import inspect
from leaderlease.node.storage.ownership import HEARTBEAT_S, PROOF_MAX_S, PROOF_S, OwnershipProof, now, takeover_wait_s
from leaderlease.node.storage.sqlite import SqliteStorage
from leaderlease.node.storage.stalls import Stalls
from leaderlease.paxos.lease import RHO_PPM_DEFAULT
from support.disks import Owner, configuration, record


class Volume:
    """A data directory that moves between machines."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.owner = Owner()
        self.opened: list[SqliteStorage] = []
        self._paths = (folder / str(number) for number in itertools.count())
        self._monkeypatch = monkeypatch
        self.path = next(self._paths)

    def open(self, machine: str, timeout_s: float) -> SqliteStorage:
        self._monkeypatch.setattr(in_use_marker, "kernel", lambda: machine)
        self.opened.append(self.owner.open(self.path, timeout_s=timeout_s))
        return self.opened[-1]

    def copy(self) -> Path:
        return Path(shutil.copytree(self.path, next(self._paths)))

    def detach(self) -> None:
        """Switch to a copy of the files, as if the volume had been detached from the running process."""
        self.path = self.copy()

    def stored(self) -> tuple[int, float | None]:
        found = inspect(self.path)
        assert found.problems == ()
        return found.format, found.timeout_s

    def fill(self, floor: int) -> None:
        storage = self.open("a", 60)
        storage.configure(configuration().next(configuration().members, floor), lambda: None)
        self.owner.store(storage, record("l/a", 9))


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Volume]:
    monkeypatch.setattr(storage_directory, "LOG_BYTES", 1 << 16)
    # No heartbeat changes the files while a test copies them.
    monkeypatch.setattr(writer, "HEARTBEAT_S", 30.0)
    made = Volume(tmp_path, monkeypatch)
    yield made
    for storage in made.opened:
        storage.close()


# --- the default ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("idle_s", [0.0, HEARTBEAT_S])
@pytest.mark.parametrize("written_s", [0.0, 0.5, 2.0])
def test_default_disk_timeout_tolerates_a_20_second_stall(idle_s: float, written_s: float) -> None:
    at = [0.0]
    proof = OwnershipProof(lambda: (int(at[0] * 1e9),), timeout_s=PROOF_S)
    at[0] += idle_s
    began = proof.clock()
    at[0] += written_s + 20
    assert proof.holds()
    proof.take(began)


def test_startup_delay_allows_for_clock_drift_at_maximum_disk_timeout() -> None:
    error = RHO_PPM_DEFAULT / 1e6
    assert takeover_wait_s(PROOF_MAX_S) / (1 + error) > 2 * PROOF_MAX_S / (1 - error)


# --- the wait ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("old_s", "new_s"), [(60, 20), (20, 60)])
def test_startup_delay_on_a_new_machine_is_based_on_the_previous_disk_timeout(
    volume: Volume, old_s: int, new_s: int
) -> None:
    volume.open("a", old_s)
    volume.detach()
    heir = volume.open("b", new_s)
    assert heir.wait_s == 2 * old_s + 0.5
    volume.owner.settle(heir)
    volume.detach()
    assert volume.stored() == (3, new_s)
    assert volume.open("c", 30).wait_s == 2 * new_s + 0.5


@pytest.mark.parametrize("is_clean", [True, False])
def test_stored_disk_timeout_is_preserved_if_process_exits_during_startup_delay(volume: Volume, is_clean: bool) -> None:
    volume.open("a", 60)
    volume.detach()
    heir = volume.open("b", 20)
    heir.close() if is_clean else volume.detach()
    assert volume.stored() == (3, 60)
    assert volume.open("b", 20).wait_s == 120.5


@pytest.mark.parametrize("new_s", [20, 90])
def test_node_starts_without_delay_after_a_process_restart_on_the_same_machine(volume: Volume, new_s: int) -> None:
    volume.open("a", 60)
    volume.detach()
    assert volume.open("a", new_s).wait_s == 0
    volume.detach()
    assert volume.stored() == (3, new_s)


def test_startup_delay_falls_back_to_a_default_if_no_disk_timeout_is_stored(volume: Volume) -> None:
    storage = volume.open("a", 60)
    mark = (volume.path / in_use_marker.NAME).read_bytes()
    storage.close()
    (volume.path / in_use_marker.NAME).write_bytes(mark)
    heir = volume.open("b", 60)
    assert heir.wait_s == 10.5
    volume.owner.settle(heir)
    volume.detach()
    assert volume.stored() == (3, 60)


@pytest.mark.parametrize("is_missing", [True, False])
def test_startup_is_delayed_after_a_crash_even_if_the_marker_file_is_missing_or_corrupt(
    volume: Volume, is_missing: bool
) -> None:
    volume.open("a", 60)
    volume.detach()
    mark = volume.path / in_use_marker.NAME
    mark.unlink() if is_missing else mark.write_text("{")
    assert volume.open("a", 20).wait_s == 120.5


# --- the format ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("floor", "version"), [(0, 1), (7, 2)])
def test_clean_shutdown_restores_the_original_database_format_version(volume: Volume, floor: int, version: int) -> None:
    volume.fill(floor)
    assert (inspect(volume.copy()).format, volume.opened[0].wait_s) == (3, 0)
    volume.detach()
    volume.open("a", 60).close()
    assert volume.stored() == (version, None)
    assert volume.open("b", 60).wait_s == 0


@pytest.mark.parametrize(("floor", "version"), [(0, 1), (7, 2)])
def test_crash_while_opening_or_closing_storage_leaves_the_database_consistent(
    volume: Volume, monkeypatch: pytest.MonkeyPatch, floor: int, version: int
) -> None:
    volume.fill(floor)
    volume.opened[0].close()
    crashes: list[Path] = []
    connect, fsync = sqlite3.connect, os.fsync

    def connect_traced(*arguments: Any, **options: Any) -> sqlite3.Connection:
        connection = connect(*arguments, **options)
        connection.set_trace_callback(lambda statement: crashes.append(volume.copy()))
        return connection

    with monkeypatch.context() as patch:
        patch.setattr(sqlite3, "connect", connect_traced)
        patch.setattr(os, "fsync", lambda fd: (crashes.append(volume.copy()), fsync(fd)))
        volume.open("a", 40).close()
    states = []
    for volume.path in crashes:
        states.append(volume.stored())
        with contextlib.closing(volume.open("b", 20)) as heir:
            assert heir.load().records == (record("l/a", 9),)
            assert heir.wait_s == 80.5 or states[-1] == (version, None)
    assert [state for state, _ in itertools.groupby(states)] == [(version, None), (3, 40), (version, None)]


# --- a stop without the disk ---------------------------------------------------------------------------------


def _let_pass(storage: SqliteStorage, seconds: int) -> None:
    storage.proof.clock = lambda: tuple(at + seconds * 10**9 for at in now())


def test_shutdown_is_not_recorded_as_clean_if_the_disk_has_timed_out(volume: Volume) -> None:
    storage = volume.open("a", 60)
    _let_pass(storage, 61)
    storage.close()
    assert volume.stored() == (3, 60)
    assert (volume.path / in_use_marker.NAME).exists()


# --- stalls --------------------------------------------------------------------------------------------------


def test_disk_operation_counts_as_a_stall_once_it_takes_more_than_2_seconds() -> None:
    at = [0.0]
    stalls = Stalls(lambda: at[0])
    with stalls.step():
        at[0] += 2
    at[0] += 100
    assert (stalls.present_s(), stalls.total_s()) == (0, 0)
    for before_s in (0, 8):
        with stalls.step():
            at[0] += 8
            assert (stalls.present_s(), stalls.total_s()) == (8, before_s + 8)
        assert (stalls.present_s(), stalls.total_s()) == (0, before_s + 8)


def test_disk_counts_as_stalled_until_an_operation_ends_in_time() -> None:
    at = [0.0]
    stalls = Stalls(lambda: at[0])
    with stalls.step():
        assert not stalls.is_stalled()
        at[0] += 8
        assert stalls.is_stalled()
    with stalls.step():
        at[0] += 1
        assert stalls.is_stalled()
    assert not stalls.is_stalled()
