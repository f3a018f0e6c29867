"""Where a data directory may lie: below a folder that may be passed and not read, or on one that refuses locks."""

import ctypes
import os
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.storage.directory import LOCK, DirectoryLock
from support.disks import Owner

_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE, _CAP_DAC_READ_SEARCH = 24, 1, 2
OPEN = "import sys; from support.disks import Owner; from pathlib import Path; Owner().open(Path(sys.argv[1])).close()"


def test_a_folder_that_may_be_passed_and_not_read(tmp_path: Path) -> None:
    """The first start failed there, and the second worked."""

    def as_everybody() -> None:
        # Root ignores permissions unless this is taken from what it may ever get.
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


def test_a_look_locks_by_a_file_that_is_open_for_writing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """NFS gives an exclusive lock for nothing less; a copy that is read-only is looked at all the same."""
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
