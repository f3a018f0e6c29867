"""Coordinates scenarios that run in parallel processes, so that a disruptive one has exclusive use of the cluster.

Each process takes the lock for each test file that it runs. It is a kernel file lock, so it is released if the process
dies.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

SCRATCH: Final = Path(__file__).parents[3] / "build" / "tmp"
RUN: Final = os.environ.get("PYTEST_XDIST_TESTRUNUID", str(os.getpid()))
"""An ID that all processes of a test run share."""


class Turn:
    """This process's shared or exclusive lock on the cluster."""

    def __init__(self) -> None:
        self._lock: IO[bytes] | None = None

    def take(self, is_alone: bool) -> None:
        """Wait for the cluster lock: exclusive if ``is_alone``, otherwise shared."""
        if self._lock is None:
            self._lock = _locked("turn", fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)

    def give_back(self) -> None:
        """Release the cluster lock."""
        if self._lock is not None:
            self._lock.close()
            self._lock = None


@contextlib.contextmanager
def once(name: str) -> Iterator[bool]:
    """Yield True to the first caller in a test run. Other callers wait until it finishes, and get False."""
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
