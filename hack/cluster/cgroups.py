"""Control groups. A process belongs to the cluster if it is in one of them; an old process id proves nothing."""

import contextlib
import errno
import os
import signal
from pathlib import Path
from typing import Final

from cluster.shell import ClusterError, until

ROOT: Final = Path("/sys/fs/cgroup")
TRACKER: Final = "pids"
"""The hierarchy in which the driver looks for processes."""
EXIT_TIMEOUT_S: Final = 30.0


def require_v1(root: Path = ROOT) -> None:
    """Refuse a machine whose cgroups the driver cannot use."""
    if (root / "cgroup.controllers").exists():
        raise ClusterError(
            "this machine uses cgroup v2, and the test cluster runs only on cgroup v1: use a virtual machine that "
            "boots with systemd.unified_cgroup_hierarchy=0"
        )
    if not (root / TRACKER / "cgroup.procs").exists():
        raise ClusterError(f"the test cluster needs cgroup v1, but {root / TRACKER} is not mounted")


def everywhere(name: str) -> list[Path]:
    """Return the folder of a cgroup in each hierarchy. Two controllers may share one."""
    return sorted({path.resolve() / name for path in ROOT.iterdir() if (path / "cgroup.procs").exists()})


def tracked(name: str) -> Path:
    """Return the folder of a cgroup in the hierarchy ``TRACKER``."""
    return ROOT / TRACKER / name


def create(folder: Path) -> None:
    """Create a cgroup in one hierarchy, if it is missing."""
    folder.mkdir(exist_ok=True)
    for setting in ("cpuset.cpus", "cpuset.mems"):  # a new cpuset is empty and accepts no process
        if (folder / setting).exists() and not (folder / setting).read_text().strip():
            (folder / setting).write_text((folder.parent / setting).read_text())


def processes(name: str) -> set[int]:
    """Return the processes in a cgroup and below it."""
    found: set[int] = set()
    for folder, _, _ in os.walk(tracked(name)):
        with contextlib.suppress(OSError):  # the kubelet removes cgroups meanwhile
            found.update(map(int, Path(folder, "cgroup.procs").read_text().split()))
    return found


def kill(name: str) -> None:
    """Send SIGKILL to all processes in a cgroup and below it, and wait until they have ended."""

    def is_empty() -> bool:
        found = processes(name)
        for pid in found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not found

    until(f"the processes of {name} have ended", is_empty, EXIT_TIMEOUT_S)


def remove(name: str) -> None:
    """Kill the processes of a cgroup, and remove it from every hierarchy."""

    def is_removed() -> bool:
        try:
            for top in everywhere(name):
                for folder, _, _ in os.walk(top, topdown=False):
                    Path(folder).rmdir()
        except OSError as error:
            if error.errno != errno.EBUSY:  # a killed process leaves its cgroups a moment later
                raise
            return False
        return True

    kill(name)
    until(f"the cgroup {name} is removed", is_removed, EXIT_TIMEOUT_S)
