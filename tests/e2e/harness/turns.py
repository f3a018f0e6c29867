"""Scenarios that run at the same time, in several processes: who breaks what others need has the cluster alone.

Each process takes a turn for each file that it runs. Files are locked by the kernel, so a process that dies gives its
turn back.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

SCRATCH: Final = Path(__file__).parents[3] / "build" / "tmp"
RUN: Final = os.environ.get("PYTEST_XDIST_TESTRUNUID", str(os.getpid()))
"""The same in all processes of a run."""


class Turn:
    """The turn of this process, among all processes that use the cluster."""

    def __init__(self) -> None:
        self._lock: IO[bytes] | None = None

    def take(self, is_alone: bool) -> None:
        """Wait until nobody is alone with the cluster; to be alone, until nobody uses it."""
        if self._lock is None:
            self._lock = _locked("turn", fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)

    def give_back(self) -> None:
        """Let others have theirs."""
        if self._lock is not None:
            self._lock.close()
            self._lock = None


@contextlib.contextmanager
def once(name: str) -> Iterator[bool]:
    """Yield whether this is for the first process of the run to do; the others wait until it is done."""
    with _locked(name, fcntl.LOCK_EX) as lock:
        is_done = lock.read() == RUN.encode()
        yield not is_done
        lock.seek(0)
        lock.truncate()
        lock.write(RUN.encode())


def _locked(name: str, how: int) -> IO[bytes]:
    SCRATCH.mkdir(parents=True, exist_ok=True)
    lock = (SCRATCH / f"e2e-{name}.lock").open("a+b", buffering=0)
    fcntl.flock(lock, how)
    lock.seek(0)
    return lock
