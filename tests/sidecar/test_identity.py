"""What a restart may go on with: rules over records on a real directory, and a clock that the test moves."""

import contextlib
import errno
import fcntl
import os
import shutil
import time
from pathlib import Path

import msgspec
import pytest

from leaderlease.background.worker import Worker
from leaderlease.client.core.clock import Instant
from leaderlease.errors import ConfigError
from leaderlease.sidecar import identity
from leaderlease.sidecar.file import LeaderFile
from leaderlease.sidecar.identity import Record, StateDir
from leaderlease.sidecar.view import View
from support import messages as said
from support.candidates import save
from support.hanging import HangingFile
from support.refusals import names, raises
from support.waiting import PATIENCE_S

LEASE = "shop/billing"
NONCE = "0123456789abcdef" * 2


class Clock:
    """Both clocks, moved by hand."""

    def __init__(self) -> None:
        self.now = Instant(50_000.0, 40_000.0)

    def __call__(self) -> Instant:
        return self.now

    def move(self, boot_ms: float, raw_ms: float) -> None:
        """Let time pass."""
        self.now = Instant(self.now.boot_ms + boot_ms, self.now.raw_ms + raw_ms)


@pytest.fixture
def clock() -> Clock:
    """A clock."""
    return Clock()


@pytest.fixture
def state(tmp_path: Path, clock: Clock) -> StateDir:
    """A directory with the record of a lease that is valid for three seconds."""
    made = StateDir(tmp_path, clock)
    save(made, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    return made


def _content(directory: Path) -> Path:
    (found,) = directory.glob("*.nonce")
    return found


def test_record_goes_on_within_its_validity(state: StateDir, clock: Clock) -> None:
    """The same nonce and term are found, with what is left of the validity."""
    clock.move(1_000, 900)
    record = state.load(LEASE, "pod-a")
    assert record is not None
    assert (record.nonce, record.term, record.remaining_ms(clock())) == (NONCE, 7, 2_000.0)


@pytest.mark.parametrize(("boot_ms", "raw_ms"), [(3_000, 3_000), (3_000, 0), (0, 3_000)])
def test_record_is_dead_when_either_clock_says_so(state: StateDir, clock: Clock, boot_ms: int, raw_ms: int) -> None:
    """A nonce whose validity has passed by one clock, for example in a suspend, never goes on (H18, H31)."""
    clock.move(boot_ms, raw_ms)
    assert state.load(LEASE, "pod-a") is None
    clock.move(-3_000, -3_000)
    assert state.load(LEASE, "pod-a") is None, "what was dead once stays dead"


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
def test_record_of_others_is_not_used(state: StateDir, tmp_path: Path, change: dict[str, str]) -> None:
    """H33: another boot has other clocks; another identity or lease is somebody else; a nonce has one form."""
    path = _content(tmp_path)
    record = msgspec.json.decode(path.read_bytes(), type=Record)
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(record, **change)))
    assert state.load(LEASE, "pod-a") is None
    assert not path.exists()


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b'{"nonce": 7}', b'{"nonce": "\xd4"}', b'{"\xd4": 7}', b"\xff" * 10_000],
    ids=lambda content: repr(content[:20]),
)
def test_damaged_record_is_a_new_beginning(state: StateDir, tmp_path: Path, content: bytes) -> None:
    """What cannot be read is removed, and a new nonce is drawn."""
    _content(tmp_path).write_bytes(content)
    assert state.load(LEASE, "pod-a") is None
    assert not list(tmp_path.glob("*.nonce"))


class Place:
    """A directory with the record of a lock without an end, and where the next process finds it."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory / "state"
        self.clock = Clock()
        self._boot = directory / "boot_id"
        self._boot.write_text("first\n")
        monkeypatch.setattr(identity, "BOOT_ID", self._boot)
        monkeypatch.setattr(identity, "SYSTEMD", directory / "none")

    def write(self, pod_uid: str = "pod-1", remaining_ms: float = float("inf")) -> None:
        """Hold it in a pod, and be killed."""
        state = StateDir(self.directory, self.clock, pod_uid)
        save(state, LEASE, "pod-a", NONCE, 7, remaining_ms, self.clock())
        state.close()

    def boot(self) -> None:
        """Start the machine anew: its clocks begin again."""
        self._boot.write_text("second\n")
        self.clock.now = Instant(5_000.0, 5_000.0)

    def copy(self) -> None:
        """Put the files into another directory."""
        copied = self.directory.with_name("copy")
        shutil.copytree(self.directory, copied)
        self.directory = copied

    def find(self, pod_uid: str = "pod-1") -> str:
        """Say what a new process does with the nonce."""
        state = StateDir(self.directory, self.clock, pod_uid)
        record = state.load(LEASE, "pod-a")
        state.close()
        return "nothing" if record is None else "releases it" if record.is_released else "goes on"


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Place:
    return Place(tmp_path, monkeypatch)


def test_h18_a_nonce_goes_on_in_the_pod_boot_and_directory_that_wrote_it(place: Place) -> None:
    """R6, H33: elsewhere its holder may be alive, and two would lead under one term."""
    place.write()
    assert place.find() == "goes on"
    assert place.find("pod-2") == "nothing"
    place.write()
    place.copy()
    assert place.find() == "nothing"


def test_a_record_of_an_earlier_version_goes_on_as_it_did_there(place: Place) -> None:
    """It names neither machine nor directory, and a lock without an end outlived a boot."""
    place.write()
    (path,) = place.directory.glob("*.nonce")
    record = msgspec.json.decode(path.read_bytes(), type=Record)
    path.write_bytes(msgspec.json.encode(msgspec.structs.replace(record, machine="", place="")))
    place.boot()
    assert place.find() == "goes on"


def test_h18_a_lock_whose_holder_ended_with_an_earlier_boot_is_released(place: Place) -> None:
    """R6, H33: the process is gone, and no time ends the lock; a lease that ends by time just does."""
    place.write()
    place.boot()
    assert place.find() == "releases it"
    assert msgspec.json.decode(_content(place.directory).read_bytes(), type=Record).work_s == 0
    place.write(remaining_ms=600_000)
    place._boot.write_text("third\n")
    assert place.find() == "nothing"


@pytest.mark.parametrize("found_by", ["pod-2", ""])
def test_h18_a_lock_that_was_held_on_another_machine_waits_for_its_holder(
    place: Place, found_by: str, caplog: pytest.LogCaptureFixture
) -> None:
    """R6, H33: the volume was detached by force, and nobody can know that the old holder has stopped."""
    place.write("pod-1" if found_by else "")
    place.boot()
    assert place.find(found_by) == "nothing"
    assert "term 7" in caplog.text


def test_a_record_of_an_earlier_version_goes_on_in_its_boot(place: Place) -> None:
    """It names neither pod nor directory."""
    place.write()
    path = _content(place.directory)
    record = msgspec.json.decode(path.read_bytes())
    path.write_bytes(msgspec.json.encode({k: v for k, v in record.items() if k not in ("machine", "place")}))
    assert place.find() == "goes on"


def test_h18_what_was_marked_is_released_and_never_believed(place: Place) -> None:
    """R6: also by an earlier version, which knows no marks and finds its validity over."""
    place.write()
    state = StateDir(place.directory, place.clock, "pod-1")
    assert state.load(LEASE, "pod-a") is not None
    state.mark(LEASE, 2.0)
    state.close()
    assert place.find() == "releases it"
    record = msgspec.json.decode(_content(place.directory).read_bytes(), type=Record)
    assert (record.work_s, record.remaining_ms(place.clock()) <= 0) == (2.0, True)


def test_a_record_is_erased_for_the_nonce_that_it_names(state: StateDir, tmp_path: Path) -> None:
    """A late answer about an earlier nonce leaves the present one."""
    state.erase(LEASE, "f" * 32)
    assert _content(tmp_path).exists()
    state.erase(LEASE, NONCE)
    assert not list(tmp_path.glob("*.nonce"))


def test_h31_a_pause_while_a_record_is_written_makes_it_end_sooner(tmp_path: Path, clock: Clock) -> None:
    """R6: the clock is read first; what passes until the write is not added to the validity."""
    state = StateDir(tmp_path, clock)
    now = clock()
    remaining_ms = 3_000.0
    clock.move(2_000, 2_000)
    save(state, LEASE, "pod-a", NONCE, 7, remaining_ms, now)
    clock.move(1_000, 1_000)
    assert state.load(LEASE, "pod-a") is None


def test_nonce_is_for_its_owner_only(state: StateDir, tmp_path: Path) -> None:
    """Whoever reads the nonce could release the lease: nobody else may."""
    assert _content(tmp_path).stat().st_mode & 0o077 == 0


def test_others_may_read_the_file_of_the_leader_whatever_the_umask_is(tmp_path: Path, clock: Clock) -> None:
    """The application may run as another user than the sidecar."""
    file = tmp_path / "leader.json"
    before = os.umask(0o077)
    try:
        view = View(LEASE, "pod-a", 10_000.0, clock)
        view.state = "waiting"
        LeaderFile(file, [view], clock).write()
    finally:
        os.umask(before)
    assert file.stat().st_mode & 0o777 == 0o644


def test_one_process_has_the_directory(state: StateDir, tmp_path: Path, clock: Clock) -> None:
    """A second one is refused; after the first has gone, it is served."""
    with raises(ConfigError, str(tmp_path), said.STATE_IN_USE):
        StateDir(tmp_path, clock)
    state.close()
    assert StateDir(tmp_path, clock).load(LEASE, "pod-a") is not None


def test_without_a_directory_nothing_is_kept(clock: Clock) -> None:
    """No directory: every call is allowed, and every start begins anew."""
    state = StateDir(None, clock)
    save(state, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    assert state.load(LEASE, "pod-a") is None
    state.erase(LEASE)
    state.close()


def test_record_that_cannot_be_written_is_removed(
    state: StateDir, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A full disk costs the restart its lease, said in the log; no older record is left to be believed."""

    def full(*arguments: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(identity, "write_atomically", full)
        for _ in range(3):
            save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    names(caplog.text, LEASE, os.strerror(errno.ENOSPC))
    assert len(caplog.records) == 1, "once, not with each renewal"
    assert state.load(LEASE, "pod-a") is None
    save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    monkeypatch.setattr(identity, "write_atomically", full)
    save(state, LEASE, "pod-a", NONCE, 8, 3_000.0, clock())
    assert len(caplog.records) == 2, "the next time that it fails is told again"


def test_h18_where_boots_cannot_be_told_apart_no_nonce_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """R6, H33: two readings of a clock are comparable within one boot only."""
    monkeypatch.setattr(identity, "BOOT_ID", tmp_path / "there is none")
    clock = lambda: Instant(1_000.0, 1_000.0)  # noqa: E731
    state = StateDir(tmp_path, clock)
    save(state, "shop/a", "me", "a" * 32, 1, 5_000, clock())
    assert state.load("shop/a", "me") is None
    state.close()


def test_h18_a_copy_of_a_directory_releases_no_lock_after_a_reboot(place: Place) -> None:
    """R6, H33: a cloned machine has the same ID, and the original may still be running."""
    place.write()
    place.copy()
    place.boot()
    assert place.find() == "nothing"


@pytest.mark.parametrize(
    ("before", "after", "found"),
    [("one", "one", "releases it"), ("one", "two", "nothing"), ("none", "none", "nothing")],
)
def test_h18_outside_kubernetes_only_the_same_machine_id_proves_a_reboot(
    place: Place, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, before: str, after: str, found: str
) -> None:
    """R6, H33: two machines without an ID do not count as the same."""
    for name in ("one", "two"):
        (tmp_path / name).write_text(name)
    monkeypatch.setattr(identity, "SYSTEMD", tmp_path)
    monkeypatch.setattr(identity, "MACHINE_ID", tmp_path / before)
    place.write("")
    place.boot()
    monkeypatch.setattr(identity, "MACHINE_ID", tmp_path / after)
    assert place.find("") == found


def test_h18_an_erased_record_does_not_come_back(state: StateDir) -> None:
    """R6: there is nothing left to mark, and a second erasure does no harm."""
    state.erase(LEASE)
    state.erase(LEASE)
    state.mark(LEASE, 0.0)
    assert state.load(LEASE, "pod-a") is None


def test_h19_the_files_have_the_names_that_other_versions_use(tmp_path: Path, clock: Clock) -> None:
    """Two versions with different lock files could share a nonce. All files are private."""
    directory = tmp_path / "new" / "state"
    state = StateDir(directory, clock)
    save(state, LEASE, "pod-a", NONCE, 7, 3_000.0, clock())
    state.since()
    state.close()
    modes = {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}
    assert modes == dict.fromkeys(("lock", "since", "shop_billing.nonce"), 0o600)


def test_closing_again_or_without_a_directory_closes_no_other_file(
    state: StateDir, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The descriptor may have been reused."""
    state.close()
    closed: list[int] = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "close", closed.append)
        state.close()
        StateDir(None, clock).close()
    assert closed == []


def test_the_first_start_is_remembered_if_it_can_be_written(
    state: StateDir, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the present time counts."""
    monkeypatch.setattr(time, "time", lambda: 100.5)
    assert state.since() == 100.5
    monkeypatch.setattr(time, "time", lambda: 200.0)
    assert (state.since(), StateDir(None, clock).since()) == (100.5, 200)
    (tmp_path / "since").unlink()
    (tmp_path / "since").mkdir()
    assert state.since() == 200


def test_a_partial_write_spoils_neither_the_file_nor_the_next_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disk becomes full in the middle of a write."""
    file, write = tmp_path / "file", os.write
    file.write_bytes(b"old")
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda handle, content: write(handle, content[:-1]))
        with raises(OSError, str(errno.ENOSPC), os.strerror(errno.ENOSPC)):
            identity.write_atomically(file, b"much longer", 0o600)
    assert file.read_bytes() == b"old"
    identity.write_atomically(file, b"new", 0o600)
    assert file.read_bytes() == b"new"


def test_an_oversized_record_is_not_used(state: StateDir, tmp_path: Path) -> None:
    """Only a bounded part of the file is read."""
    path = _content(tmp_path)
    path.write_bytes(b" " * identity.RECORD_BYTES_MAX + path.read_bytes())
    assert state.load(LEASE, "pod-a") is None


def test_a_private_file_is_private_from_its_creation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another user who opened it before its mode was set could read the nonce later."""
    modes: list[int] = []
    monkeypatch.setattr(os, "fchmod", lambda handle, _: modes.append(os.fstat(handle).st_mode & 0o777))
    identity.write_atomically(tmp_path / "file", b"secret", 0o600)
    assert modes == [0o600]


def test_h19_a_directory_stays_locked_while_a_write_is_under_way(tmp_path: Path, clock: Clock) -> None:
    """The late write would replace a record of the next process."""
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
