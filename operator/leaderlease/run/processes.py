"""Uses ``/proc`` to find and kill the descendants of a process, including daemons.

A scan can miss processes that start while it runs, so the caller must repeat the scan until no descendants remain.

psutil could scan too, but the watchdog of a health check runs without site packages, to save memory.
"""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from leaderlease.errors import ConfigError

PROC = Path("/proc")
CHILDREN = "children"
"""The file that lists a thread's children. Kernels without CONFIG_PROC_CHILDREN, as in some small VMs, lack it."""
WATCHDOG_NAME = "ll-guard"
"""The name of the watchdog process, as ``ps`` shows it."""


class Sweep(NamedTuple):
    """The result of one attempt to kill all descendants of a process.

    Attributes:
        has_killed: Whether any process got the signal.
        survivor: The PID of a running process that this process may not kill, or 0. It belongs to another user.
    """

    has_killed: bool
    survivor: int


def has_proc() -> bool:
    """Return whether ``/proc`` is mounted and belongs to this process's PID namespace."""
    try:
        return str((PROC / "self").readlink()) == str(os.getpid())
    except OSError:
        return False


def check_proc() -> None:
    """Check that ``/proc`` can be used to find processes.

    Raises:
        ConfigError: ``/proc`` is not mounted, or belongs to another PID namespace.
    """
    if not has_proc():
        raise ConfigError(
            f"`leaderlease run` requires {PROC} to be mounted for its own PID namespace, so that it can stop all "
            "processes of CMD before the lease expires"
        )


def children(pid: int) -> list[int]:
    """Return the PIDs of a process's children, including zombies and adopted orphans."""
    return _find()(pid)


def name_and_parent(pid: int) -> tuple[str, int]:
    """Return a process's command name and parent PID. Raise ``OSError`` if the process no longer exists."""
    # The command name, in parentheses, precedes the parent's PID and may contain any character.
    head, _, tail = (PROC / f"{pid}/stat").read_text(errors="replace").rpartition(")")
    return head.partition("(")[2], int(tail.split()[1])


def kill_below(pid: int) -> Sweep:
    """Send SIGKILL to all descendants of a process."""
    spared = []
    has_killed = False
    for found in list(_find_descendants(pid, _find())):
        try:
            os.kill(found, signal.SIGKILL)
        except ProcessLookupError:
            continue
        except PermissionError:
            spared.append(found)
        else:
            has_killed = True
    return Sweep(has_killed, next(filter(is_running, spared), 0))


def has_child_in_group(group: int) -> bool:
    """Return whether a child of this process is in a process group, and has not exited.

    Unlike a scan, this cannot miss an orphan while it is adopted. Without ``WEXITED``, the kernel counts no zombies.
    """
    try:
        os.waitid(os.P_PGID, group, os.WSTOPPED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def ignoring(pid: int, number: int) -> set[int]:
    """Return the descendants of a process on which a signal would have no effect."""
    found = set()
    for one in _find_descendants(pid, _find()):
        with contextlib.suppress(OSError):
            lines = (line.partition(":\t") for line in (PROC / f"{one}/status").read_text(errors="replace").split("\n"))
            masks = ("SigBlk", "SigIgn", "SigCgt")
            ways = {name for name, _, mask in lines if name in masks and int(mask, 16) >> (number - 1) & 1}
            if "SigIgn" in ways or (number == signal.SIGWINCH and not ways):
                found.add(one)
    return found


def is_running(pid: int) -> bool:
    """Return whether a process still has a thread. The kernel refuses signals for another user's zombie, too."""
    try:
        status = (PROC / f"{pid}/status").read_text(errors="replace")
    except OSError:
        return _exists(pid)  # The mount option hidepid hides the processes of other users.
    return "\nState:\tZ" not in status or "\nThreads:\t1\n" not in status


def _find_descendants(pid: int, find: Callable[[int], list[int]]) -> Iterator[int]:
    parents = [pid]
    while parents:
        found = find(parents.pop())
        yield from found
        parents += found


def _exists(pid: int) -> bool:
    try:
        with contextlib.suppress(PermissionError):
            os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def _find() -> Callable[[int], list[int]]:
    """Return a function that lists a process's children, from its ``children`` files or by scanning all processes."""
    me = os.getpid()
    if (PROC / f"{me}/task/{me}/{CHILDREN}").exists():
        return _listed
    found: dict[int, list[int]] = {}
    for directory in PROC.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            _, parent = name_and_parent(int(directory.name))
            found.setdefault(parent, []).append(int(directory.name))
    return lambda pid: found.get(pid, [])


def _listed(pid: int) -> list[int]:
    found: list[int] = []
    with contextlib.suppress(OSError):
        for task in (PROC / str(pid) / "task").iterdir():
            with contextlib.suppress(OSError):  # This thread has ended.
                found += map(int, (task / CHILDREN).read_text().split())
    return found
