"""Control groups. A process belongs to the cluster if it is in one of them; an old process id proves nothing."""

import contextlib
import errno
import os
import signal
from pathlib import Path
from typing import Final

from cluster.shell import ClusterError, until

ROOT: Final = Path("/sys/fs/cgroup")
IS_V2: Final = (ROOT / "cgroup.controllers").exists()
"""Version 2 has one hierarchy for all controllers. Version 1 has a folder for each below ``ROOT``."""
TRACKER: Final = ROOT if IS_V2 else ROOT / "pids"
"""The hierarchy in which the driver looks for processes."""
DEFAULT_WEIGHT: Final = 100 if IS_V2 else 1_024
EXIT_TIMEOUT_S: Final = 30.0


def require_usable(top: Path = TRACKER) -> None:
    """Refuse a machine on which the driver cannot create cgroups with controllers."""
    if not os.access(top / "cgroup.procs", os.W_OK):
        raise ClusterError(f"the test cluster needs cgroups, but {top} is not mounted or is read-only")
    # In version 2, only the machine's root group may have processes and also pass controllers on. It alone has no type.
    if (top / "cgroup.type").exists() and (top / "cgroup.procs").read_text():
        raise ClusterError(
            "this container has processes in its top cgroup, so cgroup v2 gives no controllers to the test cluster: "
            f"use a virtual machine, or move every process of {top}/cgroup.procs to a group below it"
        )


def everywhere(name: str) -> list[Path]:
    """Return the folder of a cgroup in each hierarchy. Two controllers may share one."""
    if IS_V2:
        return [ROOT / name]
    return sorted({path.resolve() / name for path in ROOT.iterdir() if (path / "cgroup.procs").exists()})


def tracked(name: str) -> Path:
    """Return the folder of a cgroup in the hierarchy ``TRACKER``."""
    return TRACKER / name


def create(folder: Path) -> None:
    """Create a cgroup in one hierarchy, if it is missing. Its parent must be the root or have no processes."""
    folder.mkdir(exist_ok=True)
    if IS_V2:  # the kubelet also needs cpuset and hugetlb, which systemd does not enable
        controllers = (folder.parent / "cgroup.controllers").read_text().split()
        (folder.parent / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))
        return
    for setting in ("cpuset.cpus", "cpuset.mems"):  # a new cpuset is empty and accepts no process
        if (folder / setting).exists() and not (folder / setting).read_text().strip():
            (folder / setting).write_text((folder.parent / setting).read_text())


def set_cpu_weight(name: str, factor: int) -> None:
    """Give a cgroup a multiple of the default weight."""
    setting = ROOT / name / "cpu.weight" if IS_V2 else ROOT / "cpu" / name / "cpu.shares"
    setting.write_text(str(factor * DEFAULT_WEIGHT))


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
