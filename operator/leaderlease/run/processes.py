"""Uses ``/proc`` to find and kill the descendants of a process, including daemons.

A scan can miss processes that start while it runs, so the caller must repeat the scan until no descendants remain.

psutil could scan too, but the watchdog of a health check runs without site packages, to save memory.
"""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

from leaderlease.errors import ConfigError

PROC = Path("/proc")
CHILDREN = "children"
"""The file that lists a thread's children. Kernels without CONFIG_PROC_CHILDREN, as in some small VMs, lack it."""
WATCHDOG_NAME = "ll-guard"
"""The name of the watchdog process, as ``ps`` shows it."""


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


def kill_below(pid: int) -> list[int]:
    """Send SIGKILL to all descendants of a process, and return the PIDs that were signalled successfully."""
    return [found for found in list(_find_descendants(pid, _find())) if _kill(found)]


def _find_descendants(pid: int, find: Callable[[int], list[int]]) -> Iterator[int]:
    parents = [pid]
    while parents:
        found = find(parents.pop())
        yield from found
        parents += found


def _kill(pid: int) -> bool:
    try:
        os.kill(pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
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
