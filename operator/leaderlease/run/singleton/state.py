"""The files through which the wrapper tells the probes whether the program runs, and learns that it must stop.

They outlive a restart of the container, so the wrapper resets them before anything else. They never grant a lease.
"""

import os
import time

from leaderlease.conventions.singleton import STATE

TYPE_CHECKING = False  # Every probe imports this module.
if TYPE_CHECKING:
    from typing import Final

STARTING: Final = "starting"
STANDBY: Final = "standby"
"""The wrapper has reached a node, and the program does not run."""
LEADER: Final = "leader"
"""Followed by the time of the program's start, in seconds of ``CLOCK_BOOTTIME``."""


def _birth(pid: str) -> str:
    """Return when a process was started, or an empty string if it has ended. Each container reuses the same PIDs."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
    except OSError:
        return ""
    return "" if fields[0] == b"Z" else fields[19].decode()


class State:
    """The state of the copy that has the file ``script``."""

    def __init__(self, script: str) -> None:
        self._directory = f"{script.rpartition('/')[0]}/{STATE}"

    def reset(self) -> None:
        """Forget the container's previous run. The kubelet also runs the ``preStop`` hook before a restart."""
        self._remove("stopping")
        self.report(STARTING)

    def set_stopping(self) -> None:
        """Record that the kubelet is stopping the container."""
        self._write("stopping", "yes")

    def is_stopping(self) -> bool:
        """Return whether the kubelet is stopping the container."""
        return os.path.exists(f"{self._directory}/stopping")

    def report(self, role: str) -> None:
        """Publish the wrapper's role, for as long as this process runs.

        Raises:
            OSError: The volume is full. The role is then ``STARTING``.
        """
        start = time.clock_gettime(time.CLOCK_BOOTTIME) if role == LEADER else ""
        try:
            self._write("wrapper", f"{role} {start} {os.getpid()} {_birth(str(os.getpid()))}")
        except OSError:
            self._remove("wrapper")
            raise

    def read(self) -> tuple[str, str]:
        """Return the wrapper's role, and for a leader the time of the program's start."""
        match self._read("wrapper").split(" "):
            # A wrapper that was killed has left its line, and a probe can run before the next one has replaced it.
            case [role, start, pid, birth] if birth == _birth(pid):
                return role, start
        return STARTING, ""

    def has_started(self, start: str) -> bool:
        """Return whether the program that was started at this time has passed its startup probe."""
        return self._read("started") == start

    def set_started(self, start: str) -> None:
        """Record that the program that was started at this time has passed its startup probe."""
        self._write("started", start)

    def _read(self, name: str) -> str:
        try:
            with open(f"{self._directory}/{name}", "rb") as file:
                return file.read().decode().strip()
        except FileNotFoundError:
            return ""

    def _remove(self, name: str) -> None:
        if os.path.exists(path := f"{self._directory}/{name}"):
            os.unlink(path)

    def _write(self, name: str, line: str) -> None:
        temporary = f"{self._directory}/.{name}.{os.getpid()}"
        with open(temporary, "wb") as file:
            file.write(f"{line}\n".encode())
        os.replace(temporary, f"{self._directory}/{name}")
