"""Finds what could still work under a permanent lock, after an exception has ended its block (H23).

It misses a request that is under way, and a process whose parent has exited. So a lease that can expire never uses it.

Any other thread counts, even an idle one. Counting only the threads that the block has started would miss an existing
pool. Counting only those that have called ``check`` would miss a job that was checked first, and then handed over.
"""

import os
import sys
import threading
from pathlib import Path
from typing import Final

from leaderlease.background.threads import OwnThread

GREENLET_LIBRARIES: Final = ("gevent", "eventlet")


def find_worker(waiting: threading.Thread) -> str:
    """Return what may still be working, as a clause for the log, or an empty string if nothing can be.

    Args:
        waiting: The thread that does no work before the release.
    """
    for library in GREENLET_LIBRARIES:
        if library in sys.modules:
            return f"{library} is imported, and its greenlets cannot be listed"
    # Threads come first: once there is none, nothing can start a child.
    return _find_thread(waiting) or _find_child()


def _find_thread(waiting: threading.Thread) -> str:
    # ``threading`` does not list the threads that ``_thread`` or an extension has started.
    unlisted = set(sys._current_frames())
    for thread in threading.enumerate():
        unlisted.discard(thread.ident or 0)
        # Only the main thread stays listed after its end. For others, ``is_alive`` is wrongly false after an
        # interrupted ``start`` or ``join``.
        has_ended = thread is threading.main_thread() and not thread.is_alive()
        if not (has_ended or thread is waiting or isinstance(thread, OwnThread)):
            return f"the thread {thread.name!r} is alive"
    return "a thread is alive that `threading` has not started" if unlisted else ""


def _find_child() -> str:
    unknown = "child processes cannot be listed"
    if not hasattr(os, "waitid"):
        return unknown
    peek = os.WEXITED | os.WNOHANG | os.WNOWAIT  # The exit status stays for the application.
    try:
        ended = os.waitid(os.P_ALL, 0, peek)
    except ChildProcessError:
        return ""
    except OSError:
        return unknown
    try:
        # A child that has ended hides the others until it is reaped, so ask about each.
        if ended is not None:
            lists = Path("/proc/self/task").glob("*/children")
            children = [int(pid) for path in lists for pid in path.read_text().split()]
            if ended.si_pid not in children:
                return unknown
            if all(os.waitid(os.P_PID, pid, peek) is not None for pid in children):
                return ""
    except OSError:
        return unknown
    return "a child process is alive"
