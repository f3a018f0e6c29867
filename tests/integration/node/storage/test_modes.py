"""Who can read the data files, which contain the holders' nonces."""

import errno
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.node.storage.backups import SET_ASIDE
from leaderlease.node.storage.directory import DATABASE, LOCK
from support.disks import Owner, record

LOG = f"{DATABASE}-wal"


@pytest.fixture(autouse=True)
def open_umask() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)


def modes(directory: Path) -> dict[str, int]:
    return {path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir() if path.is_file()}


def share(directory: Path, *, directory_mode: int, file_mode: int) -> None:
    directory.chmod(directory_mode)
    for name in modes(directory):
        (directory / name).chmod(file_mode)


def test_new_files_are_private_in_a_directory_that_everybody_can_read(owner: Owner, directory: Path) -> None:
    directory.mkdir(0o755)
    storage = owner.open(directory)
    found = modes(directory)
    storage.close()
    assert {DATABASE, LOG} <= found.keys()
    assert set(found.values()) == {0o600}


@pytest.mark.parametrize("mode", [0o644, 0o666])
def test_existing_files_become_private_and_keep_their_data(
    owner: Owner, directory: Path, tmp_path: Path, mode: int
) -> None:
    storage = owner.open(directory)
    owner.store(storage, written := record("l/a", 1))
    crashed = shutil.copytree(directory, tmp_path / "crashed")
    storage.close()
    share(crashed, directory_mode=0o755, file_mode=mode)
    share(shutil.copytree(directory, crashed / SET_ASIDE), directory_mode=0o700, file_mode=mode)
    (crashed / "notes.txt").touch(0o644)
    storage = owner.open(crashed)
    found, has_record = modes(crashed), storage.has(written.key)
    storage.close()
    assert has_record
    assert found.pop("notes.txt") == 0o644
    assert {*found.values(), *modes(crashed / SET_ASIDE).values()} == {0o600}


def test_group_keeps_the_access_that_fsgroup_gave_it(owner: Owner, filled: Path) -> None:
    """The next pod may have another user, and the kubelet does not repeat its change for the same group."""
    share(filled, directory_mode=0o2770, file_mode=0o664)
    storage = owner.open(filled)
    found = modes(filled)
    storage.close()
    assert [found[name] for name in (DATABASE, LOG, LOCK)] == [0o660] * 3


@pytest.mark.parametrize(("directory_mode", "warns"), [(0o755, True), (0o2770, False)])
def test_data_opens_if_its_mode_cannot_be_changed(
    owner: Owner,
    filled: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    directory_mode: int,
    warns: bool,
) -> None:
    """Only its owner may change the mode of a file, and some file systems allow it to nobody."""

    def refuse(path: Path, mode: int) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    share(filled, directory_mode=directory_mode, file_mode=0o664)
    monkeypatch.setattr(Path, "chmod", refuse)
    storage = owner.open(filled)
    has_record = storage.has("l/39")
    storage.close()
    assert has_record
    assert caplog.text.count(str(filled)) == warns
