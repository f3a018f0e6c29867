"""Tests for the production storage on full file systems. Each test runs in its own mount namespace."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.node.storage.inspect import inspect
from support import messages as said
from support.prerequisites import require
from support.refusals import names

WRITER = Path(__file__).parents[1] / "support" / "acknowledging_writer.py"
UNSHARE = ["unshare", "--mount", "--propagation", "private"]


@pytest.fixture
def mount_point(tmp_path: Path) -> Path:
    require(os.geteuid() == 0, "not root")
    require(shutil.which("unshare"), "no unshare")
    probe = subprocess.run([*UNSHARE, "mount", "-t", "tmpfs", "tmpfs", str(tmp_path)], capture_output=True)
    require(probe.returncode == 0, "mounting is not allowed")
    point = tmp_path / "disk"
    point.mkdir()
    return point


def _run(point: Path, *commands: str) -> str:
    """Run shell commands in a new mount namespace and return their output.

    The commands can use ``$D`` for the mount point and ``writer`` to run the test program that writes to the storage.
    """
    writer = f"writer() {{ {shlex.quote(sys.executable)} {shlex.quote(str(WRITER))} $D/data 0 2>&1; }}"
    script = "\n".join(["set -e", f"D={shlex.quote(str(point))}", writer, *commands])
    return subprocess.run(
        [*UNSHARE, "sh", "-c", script], capture_output=True, text=True, check=True, timeout=100
    ).stdout


def test_acknowledged_writes_survive_disk_filling_up(mount_point: Path, tmp_path: Path) -> None:
    """The storage starts even though a full-size log does not fit, and reports the write failure once (R9)."""
    copy = tmp_path / "copy"
    output = _run(
        mount_point, "mount -t tmpfs -o size=300k tmpfs $D", "writer", f"cp -r $D/data {shlex.quote(str(copy))}"
    )
    small, *lines, failed, closed = output.splitlines()
    names(small, "8 MiB")
    assert failed.startswith(f"failed: {mount_point}/data: {said.WRITE_FAILED}")
    assert closed == "closed"
    acknowledged = {key: int(counter) for key, counter in (line.split() for line in lines)}
    assert acknowledged

    found = inspect(copy)
    assert found.problems == ()
    stored = {one.key: one.accepted.counter for one in found.registers}
    assert all(stored[key] >= counter for key, counter in acknowledged.items())


def test_initialization_on_full_disk_fails_without_leaving_partial_database(mount_point: Path) -> None:
    output = _run(
        mount_point,
        "mount -t tmpfs -o size=16k tmpfs $D",
        "head -c 12k /dev/zero > $D/other",
        "writer || true",
        "ls $D/data",
    )
    assert f"DiskFailed: {mount_point}/data: " in output
    assert "leaderlease.db\n" not in output
