"""Tests for when a restarted sidecar may resume a lease with its saved nonce, using real files and a fake clock."""

import contextlib
import errno
import fcntl
import math
import os
import shutil
import time
from pathlib import Path

import msgspec
import pytest

from leaderlease.base.background.worker import Worker
from leaderlease.client.core.clock import Instant
from leaderlease.errors import ConfigError
from leaderlease.pod import state_dir
from leaderlease.pod.state_dir import SavedLease, StateDir
from leaderlease.sidecar.candidate import inherited
from leaderlease.sidecar.driver import with_observations
from leaderlease.sidecar.file import LeaderFile
from leaderlease.sidecar.lease.state import Application, Term
from leaderlease.sidecar.view import View
from support import messages as said
from support.candidates import save
from support.hanging import HangingFile
from support.refusals import names, raises
from support.slow_disk import SlowDisk
from support.waiting import PATIENCE_S

LEASE = "shop/billing"
NONCE = "0123456789abcdef" * 2


class Clock:
    """Fake boot and raw clocks that the test advances."""

    def __init__(self) -> None:
        self.now = Instant(50_000.0, 40_000.0)

    def __call__(self) -> Instant:
        return self.now

    def move(self, boot_ms: float, raw_ms: float) -> None:
        """Advance both clocks."""
        self.now = Instant(self.now.boot_ms + boot_ms, self.now.raw_ms + raw_ms)


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def state(tmp_path: Path, clock: Clock) -> StateDir:
    """A state directory with a nonce file for a lease that is valid for three seconds."""
    made = StateDir(tmp_path, clock)
    save(made, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    return made


def _content(directory: Path) -> Path:
    (found,) = directory.glob("*.nonce")
    return found


def test_saved_lease_is_loaded_with_remaining_validity(state: StateDir, clock: Clock) -> None:
    clock.move(1_000, 900)
    record = state.load(LEASE, "pod-a")
    assert record is not None
    assert (record.nonce, record.term, record.remaining_ms(clock())) == (NONCE, 7, 2_000.0)


@pytest.mark.parametrize(("boot_ms", "raw_ms"), [(3_000, 3_000), (3_000, 0), (0, 3_000)])
def test_saved_lease_is_discarded_if_either_clock_shows_that_it_expired(
    state: StateDir, clock: Clock, boot_ms: int, raw_ms: int
) -> None:
    """One clock can advance while the other is stopped, for example during a suspend (H18, H31)."""
    clock.move(boot_ms, raw_ms)
    assert state.load(LEASE, "pod-a") is None
    clock.move(-3_000, -3_000)
    assert state.load(LEASE, "pod-a") is None, "an expired record must stay discarded"


@pytest.mark.parametrize(
    "change",
    [
        {"boot_id": "another"},
        {"identity": "pod-b"},
        {"lease": "shop/other"},
        {"nonce": "xyz"},
        {"nonce": "X" * 32},
        {"boot_id": "another", "place": ""},
        {"nonce": NONCE.upper()},
    ],
    ids=str,
)
def test_mismatched_or_malformed_nonce_file_is_discarded(
    state: StateDir, tmp_path: Path, change: dict[str, str]
) -> None:
    """The identity, lease and boot ID must all match. Clock readings are not comparable across reboots (H33)."""
    path = _content(tmp_path)
    record = msgspec.json.decode(path.read_bytes(), type=SavedLease)
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(record, **change)))
    assert state.load(LEASE, "pod-a") is None
    assert not path.exists()


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b'{"nonce": 7}', b'{"nonce": "\xd4"}', b'{"\xd4": 7}', b"\xff" * 10_000],
    ids=lambda content: repr(content[:20]),
)
def test_corrupt_nonce_file_is_deleted(state: StateDir, tmp_path: Path, content: bytes) -> None:
    _content(tmp_path).write_bytes(content)
    assert state.load(LEASE, "pod-a") is None
    assert not list(tmp_path.glob("*.nonce"))


class Place:
    """A state directory with a permanent lock's record, for simulating restarts, reboots and copies."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory / "state"
        self.clock = Clock()
        self._boot = directory / "boot_id"
        self._boot.write_text("first\n")
        monkeypatch.setattr(state_dir, "BOOT_ID", self._boot)
        monkeypatch.setattr(state_dir, "SYSTEMD", directory / "none")

    def write(self, pod_uid: str = "pod-1", remaining_ms: float = float("inf")) -> None:
        """Write the record that a killed sidecar in this pod would leave."""
        state = StateDir(self.directory, self.clock, pod_uid)
        save(state, LEASE, "pod-a", NONCE, 7, remaining_ms, self.clock())
        state.close()

    def boot(self) -> None:
        """Simulate a reboot, which changes the boot ID and resets the clocks."""
        self._boot.write_text("second\n")
        self.clock.now = Instant(5_000.0, 5_000.0)

    def copy(self) -> None:
        """Switch to a copy of the directory."""
        copied = self.directory.with_name("copy")
        shutil.copytree(self.directory, copied)
        self.directory = copied

    def find(self, pod_uid: str = "pod-1") -> str:
        """Return what a new process would do with the recorded nonce."""
        state = StateDir(self.directory, self.clock, pod_uid)
        record = state.load(LEASE, "pod-a")
        state.close()
        return "nothing" if record is None else "releases it" if record.is_released else "goes on"


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Place:
    return Place(tmp_path, monkeypatch)


def test_h18_saved_nonce_is_reused_only_in_same_pod_and_directory(place: Place) -> None:
    """If a nonce were reused elsewhere while its holder was running, two processes could lead in one term (R6, H33)."""
    place.write()
    assert place.find() == "goes on"
    assert place.find("pod-2") == "nothing"
    place.write()
    place.copy()
    assert place.find() == "nothing"


def test_permanent_lock_recorded_by_older_version_is_resumed_after_reboot(place: Place) -> None:
    """Older versions record neither machine nor directory, and keep a permanent lock across reboots."""
    place.write()
    (path,) = place.directory.glob("*.nonce")
    record = msgspec.json.decode(path.read_bytes(), type=SavedLease)
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(record, machine="", place="")))
    place.boot()
    assert place.find() == "goes on"


def test_h18_permanent_lock_from_previous_boot_is_marked_for_release(place: Place) -> None:
    """The reboot stopped the holder, but its lock would never expire. A timed lease needs no release (R6, H33)."""
    place.write()
    place.boot()
    assert place.find() == "releases it"
    assert msgspec.json.decode(_content(place.directory).read_bytes(), type=SavedLease).work_s == 0
    place.write(remaining_ms=600_000)
    place._boot.write_text("third\n")
    assert place.find() == "nothing"


@pytest.mark.parametrize("found_by", ["pod-2", ""])
def test_h18_permanent_lock_from_another_machine_is_neither_resumed_nor_released(
    place: Place, found_by: str, caplog: pytest.LogCaptureFixture
) -> None:
    """After a forced volume detach, the previous holder may still be running (R6, H33)."""
    place.write("pod-1" if found_by else "")
    place.boot()
    assert place.find(found_by) == "nothing"
    assert "term 7" in caplog.text


def test_lease_saved_by_older_version_is_resumed_if_machine_has_not_rebooted(place: Place) -> None:
    """Older versions record neither the pod nor the directory."""
    place.write()
    path = _content(place.directory)
    record = msgspec.json.decode(path.read_bytes())
    path.write_bytes(msgspec.json.encode({k: v for k, v in record.items() if k not in ("machine", "place")}))
    assert place.find() == "goes on"


def test_h18_lease_marked_for_release_is_never_resumed(place: Place) -> None:
    """Older versions ignore the ``is_released`` flag, so the record must also appear to have expired (R6)."""
    place.write()
    state = StateDir(place.directory, place.clock, "pod-1")
    assert state.load(LEASE, "pod-a") is not None
    state.mark_released(LEASE, 2.0)
    state.close()
    assert place.find() == "releases it"
    record = msgspec.json.decode(_content(place.directory).read_bytes(), type=SavedLease)
    assert (record.work_s, record.until_boot_ms, record.until_raw_ms) == (2, 0, 0)


@pytest.mark.parametrize(("work_s", "found"), [(0, "releases it"), (1, "nothing")])
def test_h23_new_pod_releases_an_inherited_lease_only_if_the_old_application_has_stopped(
    place: Place, work_s: int, found: str
) -> None:
    place.write()
    with contextlib.closing(StateDir(place.directory, place.clock, "pod-1")) as state:
        state.load(LEASE, "pod-a")
        state.mark_released(LEASE, work_s)
    assert place.find("pod-2") == found


@pytest.mark.parametrize("kind", ["timed", "delayed", "permanent"])
def test_term_and_application_state_can_be_saved_and_loaded(state: StateDir, clock: Clock, kind: str) -> None:
    term = Term(nonce=NONCE, number=7, is_permanent=kind == "permanent", has_lock_delay=kind != "timed")
    seen = Application(is_listening=True, is_locked=True)
    record = state.new_record(LEASE, "pod-a", nonce=term.nonce, term=term.number, remaining_ms=3_000, now=clock())
    state.save(with_observations(record, term, seen, 1_000))
    record = state.load(LEASE, "pod-a")
    found = inherited(record)
    assert (record.kind, found.term, found.is_listening, found.is_locked) == (kind, term, True, True)


@pytest.mark.parametrize(
    ("until_ms", "work_s", "is_permanent", "work_ms"),
    [(3_000, 0, False, None), (state_dir.FOREVER_MS, 0, True, None), (0, 0, False, 0), (0, 1, True, math.inf)],
)
def test_h23_saved_lease_of_unknown_type_is_treated_as_a_permanent_lock(
    until_ms: float, work_s: int, is_permanent: bool, work_ms: float | None
) -> None:
    record = SavedLease(LEASE, "pod-a", NONCE, 7, until_ms, until_ms, "", is_released=not until_ms, work_s=work_s)
    found = inherited(record)
    assert (found.term.is_permanent, found.work_ms) == (is_permanent, work_ms)


def test_h18_writes_to_the_nonce_file_are_coalesced_while_the_disk_is_stalled(state: StateDir, clock: Clock) -> None:
    state.worker = disk = SlowDisk()
    with disk.stalled():
        state.mark_released(LEASE, 0)
        state.erase(LEASE)
        save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
        assert disk.backlog == 2
    assert disk.join(PATIENCE_S)
    assert state.load(LEASE, "pod-a").term == 8


def test_saved_lease_is_erased_only_if_nonce_matches(state: StateDir, tmp_path: Path) -> None:
    """A late reply for an earlier nonce must not erase the current record."""
    state.erase(LEASE, "f" * 32)
    assert _content(tmp_path).exists()
    state.erase(LEASE, NONCE)
    assert not list(tmp_path.glob("*.nonce"))


def test_h31_saved_lease_is_not_extended_if_the_process_is_paused_before_saving_it(
    tmp_path: Path, clock: Clock
) -> None:
    """The validity is measured from the earlier clock reading, not from the time of the write (R6)."""
    state = StateDir(tmp_path, clock)
    now = clock()
    remaining_ms = 3_000.0
    clock.move(2_000, 2_000)
    save(state, LEASE, "pod-a", NONCE, 7, remaining_ms, now)
    clock.move(1_000, 1_000)
    assert state.load(LEASE, "pod-a") is None


def test_nonce_file_is_accessible_only_to_owner(state: StateDir, tmp_path: Path) -> None:
    """Any user who can read the nonce can release the lease."""
    assert _content(tmp_path).stat().st_mode & 0o077 == 0


def test_leader_file_is_world_readable_regardless_of_umask(tmp_path: Path, clock: Clock) -> None:
    """The application and the sidecar may run as different users."""
    file = tmp_path / "leader.json"
    before = os.umask(0o077)
    try:
        view = View(LEASE, "pod-a", 10_000.0, clock)
        view.state = "waiting"
        LeaderFile(file, [view], clock).write()
    finally:
        os.umask(before)
    assert file.stat().st_mode & 0o777 == 0o644


def test_state_directory_is_locked_until_closed(state: StateDir, tmp_path: Path, clock: Clock) -> None:
    with raises(ConfigError, str(tmp_path), said.STATE_IN_USE):
        StateDir(tmp_path, clock)
    state.close()
    assert StateDir(tmp_path, clock).load(LEASE, "pod-a") is not None


def test_nothing_is_persisted_without_state_directory(clock: Clock) -> None:
    state = StateDir(None, clock)
    save(state, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    assert state.load(LEASE, "pod-a") is None
    state.erase(LEASE)
    state.close()


def test_nonce_file_is_removed_if_it_cannot_be_updated(
    state: StateDir, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """An outdated record must not be used, so a sidecar that restarts with a full disk loses its lease."""

    def full(*arguments: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(state_dir, "write_atomically", full)
        for _ in range(3):
            save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    names(caplog.text, LEASE, os.strerror(errno.ENOSPC))
    assert len(caplog.records) == 1, "the failure must be logged only once"
    assert state.load(LEASE, "pod-a") is None
    save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    monkeypatch.setattr(state_dir, "write_atomically", full)
    save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    assert len(caplog.records) == 2, "a failure after recovery must be logged again"


def test_h18_saved_nonce_is_not_reused_without_boot_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clock readings are comparable only if the machine has not rebooted between them (R6, H33)."""
    monkeypatch.setattr(state_dir, "BOOT_ID", tmp_path / "there is none")
    clock = lambda: Instant(1_000.0, 1_000.0)  # noqa: E731
    state = StateDir(tmp_path, clock)
    save(state, "shop/a", "me", "a" * 32, 1, 5_000, clock())
    assert state.load("shop/a", "me") is None
    state.close()


def test_h18_sidecar_with_copied_state_directory_does_not_release_lock_after_reboot(place: Place) -> None:
    """A cloned machine has the same machine ID as the original, which may still be running (R6, H33)."""
    place.write()
    place.copy()
    place.boot()
    assert place.find() == "nothing"


@pytest.mark.parametrize(
    ("before", "after", "found"),
    [("one", "one", "releases it"), ("one", "two", "nothing"), ("none", "none", "nothing")],
)
def test_h18_sidecar_outside_kubernetes_assumes_a_reboot_only_if_the_machine_id_matches(
    place: Place, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, before: str, after: str, found: str
) -> None:
    """Two machines that both lack a machine ID are not treated as the same machine (R6, H33)."""
    for name in ("one", "two"):
        (tmp_path / name).write_text(name)
    monkeypatch.setattr(state_dir, "SYSTEMD", tmp_path)
    monkeypatch.setattr(state_dir, "MACHINE_ID", tmp_path / before)
    place.write("")
    place.boot()
    monkeypatch.setattr(state_dir, "MACHINE_ID", tmp_path / after)
    assert place.find("") == found


def test_h18_marking_lease_for_release_does_not_recreate_deleted_nonce_file(state: StateDir) -> None:
    """A restarted sidecar must not find an erased nonce (R6). Erasing a record twice is harmless."""
    state.erase(LEASE)
    state.erase(LEASE)
    state.mark_released(LEASE, 0.0)
    assert state.load(LEASE, "pod-a") is None


def test_h19_state_files_have_stable_names_and_owner_only_permissions(tmp_path: Path, clock: Clock) -> None:
    """If two versions used different lock file names, both could run at the same time with the same nonce."""
    directory = tmp_path / "new" / "state"
    state = StateDir(directory, clock)
    save(state, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    state.since()
    state.close()
    modes = {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}
    assert modes == dict.fromkeys(("lock", "since", "shop_billing.nonce"), 0o600)


def test_second_call_to_close_does_not_close_any_file_descriptor(
    state: StateDir, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The descriptor number may have been reused for another file."""
    state.close()
    closed: list[int] = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "close", closed.append)
        state.close()
        StateDir(None, clock).close()
    assert closed == []


def test_time_of_first_startup_is_persisted(
    state: StateDir, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the start time cannot be stored, the current time is used instead."""
    monkeypatch.setattr(time, "time", lambda: 100.5)
    assert state.since() == 100.5
    monkeypatch.setattr(time, "time", lambda: 200.0)
    assert (state.since(), StateDir(None, clock).since()) == (100.5, 200)
    (tmp_path / "since").unlink()
    (tmp_path / "since").mkdir()
    assert state.since() == 200


def test_partial_write_leaves_file_intact_and_next_write_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disk becomes full in the middle of a write."""
    file, write = tmp_path / "file", os.write
    file.write_bytes(b"old")
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda handle, content: write(handle, content[:-1]))
        with raises(OSError, str(errno.ENOSPC), os.strerror(errno.ENOSPC)):
            state_dir.write_atomically(file, b"much longer", 0o600)
    assert file.read_bytes() == b"old"
    state_dir.write_atomically(file, b"new", 0o600)
    assert file.read_bytes() == b"new"


def test_oversized_nonce_file_is_ignored(state: StateDir, tmp_path: Path) -> None:
    """Only a bounded part of the file is read."""
    path = _content(tmp_path)
    path.write_bytes(b" " * state_dir.RECORD_BYTES_MAX + path.read_bytes())
    assert state.load(LEASE, "pod-a") is None


def test_private_file_has_owner_only_permissions_from_creation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the permissions were set after creation, another user could open the file first and read the nonce later."""
    modes: list[int] = []
    monkeypatch.setattr(os, "fchmod", lambda handle, _: modes.append(os.fstat(handle).st_mode & 0o777))
    state_dir.write_atomically(tmp_path / "file", b"secret", 0o600)
    assert modes == [0o600]


def test_h19_directory_stays_locked_while_write_is_in_progress(tmp_path: Path, clock: Clock) -> None:
    """If the directory were unlocked, the delayed write could overwrite the next process's record."""
    state = StateDir(tmp_path, clock)
    state.worker = Worker("test", 0)
    with contextlib.closing(HangingFile(tmp_path / ".shop_a.nonce.tmp")):
        save(state, "shop/a", "pod-a", NONCE, 8, 3_000.0, clock())
        state.close()
        with (tmp_path / "lock").open() as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    assert state.worker.join(PATIENCE_S)
    state.close()
    StateDir(tmp_path, clock).close()
