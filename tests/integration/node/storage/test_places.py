"""Tests for data directories under an unreadable parent or on a file system that restricts locks."""

import ctypes
import os
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.node.storage.directory import LOCK, DirectoryLock
from support.disks import Owner

_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE, _CAP_DAC_READ_SEARCH = 24, 1, 2
OPEN = "import sys; from support.disks import Owner; from pathlib import Path; Owner().open(Path(sys.argv[1])).close()"


def test_storage_opens_without_read_permission_on_the_parent_directory(tmp_path: Path) -> None:
    def as_everybody() -> None:
        # Root ignores permissions unless these capabilities are dropped from its bounding set.
        for capability in (_CAP_DAC_OVERRIDE, _CAP_DAC_READ_SEARCH):
            ctypes.CDLL(None).prctl(_PR_CAPBSET_DROP, capability)

    above = tmp_path / "above"
    above.mkdir(mode=0o311)
    ran = subprocess.run(
        [sys.executable, "-c", OPEN, str(above / "data")],
        capture_output=True,
        text=True,
        preexec_fn=as_everybody,
        env={**os.environ, "PYTHONPATH": ":".join(sys.path)},
    )
    above.chmod(0o700)
    assert ran.returncode == 0, ran.stderr
    assert (above / "data").is_dir()


def test_inspection_opens_the_lock_file_for_writing_unless_the_disk_is_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """NFS grants exclusive locks only on files opened for writing, but inspecting a read-only copy must also work."""
    Owner().open(tmp_path / "data").close()
    flags: list[int] = []
    is_read_only = [False]
    real = os.open

    def watched(path: Path, how: int, mode: int = 0o777) -> int:
        if Path(path).name == LOCK:
            flags.append(how & os.O_ACCMODE)
            if is_read_only[0] and how & os.O_ACCMODE != os.O_RDONLY:
                raise OSError(30, "Read-only file system")
        return real(path, how, mode)

    monkeypatch.setattr(os, "open", watched)
    for is_read_only[0] in (False, True):
        DirectoryLock(tmp_path / "data", is_required=False).release()
    assert flags == [os.O_RDWR, os.O_RDWR, os.O_RDONLY]
