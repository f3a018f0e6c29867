"""Fault injection for running processes: full, slow or failing disks, and wrong clocks."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.prerequisites import require
from support.processes import Node
from support.program import Program
from support.vanishing import contents, of_threads
from support.waiting import until

FSYNC = "fsync,fdatasync"
CHUNK = b"\0" * (1 << 20)


@contextlib.contextmanager
def tmpfs(point: Path, size: str) -> Iterator[None]:
    """Mount a tmpfs file system of the given size."""
    require(os.geteuid() == 0, "not root")
    point.mkdir()
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(point)], capture_output=True)
    require(mounted.returncode == 0, "mounting is not allowed")
    try:
        yield
    finally:
        subprocess.run(["umount", str(point)], check=True)


@contextlib.contextmanager
def ext4(point: Path, size: str) -> Iterator[None]:
    """Create and mount an ext4 file system that can be frozen, backed by a file next to the mount point."""
    require(os.geteuid() == 0, "not root")
    require(shutil.which("mkfs.ext4"), "no mkfs.ext4 (Debian: e2fsprogs)")
    point.mkdir()
    image = point.with_suffix(".ext4")
    subprocess.run(["mkfs.ext4", "-q", str(image), size], check=True, capture_output=True)
    mounted = subprocess.run(["mount", "-o", "loop", str(image), str(point)], capture_output=True)
    image.unlink()
    require(mounted.returncode == 0, "mounting a loop device is not allowed")
    try:
        yield
    finally:
        subprocess.run(["umount", str(point)], check=True)


@contextlib.contextmanager
def frozen(point: Path) -> Iterator[None]:
    """Freeze a file system created by ``ext4()``, so that all writes block.

    The file system is unfrozen even if the test is killed.
    """
    assert point.is_mount(), "that would freeze the machine's own file system"
    command = ["sh", "-c", 'fsfreeze --freeze "$0" && { echo frozen; read -r _; fsfreeze --unfreeze "$0"; }', point]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as shell:
        assert shell.stdout is not None
        assert shell.stdout.readline() == b"frozen\n"
        yield


def fill(folder: Path) -> Path:
    """Fill the file system completely, and return the file to delete afterwards."""
    chunk = CHUNK
    path = folder / "filler"
    with path.open("wb", buffering=0) as filler:
        while chunk:
            try:
                filler.write(chunk)
            except OSError:
                chunk = chunk[: len(chunk) // 2]
    return path


class Tracer:
    """Injects faults with strace into the disk threads of a running process, until ``detach`` is called.

    Args:
        node: The node to trace. Its event loop is not slowed down.
        calls: A comma-separated list of system calls.
        injection: The fault, in ``strace -e inject`` syntax, such as ``error=EIO`` or ``delay_enter=20000``.
        log: The output file of strace.
    """

    def __init__(self, node: Node, calls: str, injection: str, log: Path) -> None:
        require(os.geteuid() == 0, "not root")
        require(shutil.which("strace"), "no strace")
        self._log = log
        self._tasks = _wait_for_disk_threads(node)
        options = [option for task in self._tasks for option in ("-p", task.name)]
        inject = f"inject={calls}:{injection}"
        self._tracer = Program("strace", log.with_suffix(".strace"))
        command = ["strace", "-qq", "-o", str(log), "-e", f"trace={calls}", "-e", inject, *options]
        self._tracer.launch(command)
        until("strace is attached", self._is_attached)

    def _is_attached(self) -> bool:
        statuses = contents(task / "status" for task in self._tasks)
        return all(b"TracerPid:\t0\n" not in status for status in statuses.values())

    @property
    def count(self) -> int:
        """The number of system calls that were failed or delayed so far."""
        text = self._log.read_text(errors="replace") if self._log.exists() else ""
        return text.count("(INJECTED)") + text.count("(DELAYED)")

    def detach(self) -> int:
        """Detach strace from the process, and return ``count``."""
        if self._tracer.is_running:
            self._tracer.stop()
        return self.count


def disk_threads(pid: int) -> list[Path]:
    """Return the ``/proc`` folders of the threads that write to a node's database."""
    return [thread for thread, name in of_threads(pid, "comm").items() if name == b"storage\n"]


def _wait_for_disk_threads(node: Node) -> list[Path]:
    def look() -> list[Path]:
        assert node.process is not None
        assert node.is_running, f"{node.name} ended:\n{node.tail()}"
        return disk_threads(node.process.pid)

    return until(f"{node.name} has a thread for its disk", look)


class WallClock:
    """Fakes the wall clock of processes without affecting their other clocks.

    Args:
        file: Stores the offset from the real time.
        delay_s: The maximum delay before processes notice a change. With 0, they read the file on every clock read.

    Attributes:
        environment: The environment variables that make a process use this clock.
    """

    def __init__(self, file: Path, delay_s: int = 0) -> None:
        self._file = file
        self.set("+0")
        self.environment = {
            "LD_PRELOAD": _libfaketime(),
            "FAKETIME_TIMESTAMP_FILE": str(file),
            **({"FAKETIME_CACHE_DURATION": str(delay_s)} if delay_s else {"FAKETIME_NO_CACHE": "1"}),
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            # Otherwise timed waits return immediately, and a thread that waits for the GIL spins.
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
        }

    def set(self, step: str) -> None:
        """Set the clock offset, such as ``+400d``, ``-3s`` or ``+0``. Running processes are also affected."""
        new = self._file.with_suffix(".new")
        new.write_text(f"{step}\n")
        new.rename(self._file)


def clock_rate(ppm: int) -> dict[str, str]:
    """Return environment variables that make all clocks of a process run ``ppm`` too fast from its start."""
    rate = f"+0 x{1 + ppm / 1e6:.6f}"
    return {"LD_PRELOAD": _libfaketime(), "FAKETIME": rate, "FAKETIME_DONT_FAKE_MONOTONIC": "0", "NO_FAKE_STAT": "1"}


def _libfaketime() -> str:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
    require(library, "no libfaketime (Debian: faketime)")
    return str(library)
