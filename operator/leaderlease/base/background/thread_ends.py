"""Keeps a fork apart from the end of a native thread that has used greenlets.

After Python is done with such a thread, and ``join`` has returned, greenlet cleans up under a mutex and without the
GIL. A child that is forked at that moment inherits the locked mutex, and hangs at its exit.

Only Linux tells when a thread is gone, so nothing waits on other platforms. A wait in ``close`` alone was rejected:
some threads end without a ``close``, and another greenlet can fork during one. The price is that Python ignores the
exception of a signal handler that runs while a fork waits, which is usually for a millisecond.
"""

import os
from collections.abc import Callable
from typing import Final

LOOK_S: Final = 0.001
"""The pause between two looks of a wait."""
LOOKS_MAX: Final = 2_000
"""After this many looks, a fork or a thread goes ahead. An application's tests may have frozen the clock."""


class ThreadEnds:
    """Makes a fork wait for the threads that are ending, and a thread wait with its end for a fork.

    Each side first registers and then looks for the other, so at least one sees the other. There is no lock, because a
    signal handler could leave it held.

    Args:
        pause: Sleeps for some seconds without switching to another greenlet.
    """

    def __init__(self, pause: Callable[[float], object]) -> None:
        self._pause = pause
        self._ending: set[str] = set()
        """The folders in ``/proc`` of the threads that are ending."""
        self._forks: list[None] = []

    def begin(self) -> None:
        """Note that the current native thread is about to end. First wait for any fork that is under way."""
        try:
            folder = "/proc/" + os.readlink("/proc/thread-self")  # noqa: PTH115
        except OSError:
            return
        self._forget_ended()
        for _ in range(LOOKS_MAX):
            self._ending.add(folder)
            if not self._forks:
                return
            self._ending.discard(folder)
            self._pause(LOOK_S)

    def wait(self, pause: Callable[[float], object]) -> None:
        """Wait until the threads that have begun to end are gone, and call ``pause`` between two looks."""
        awaited = self._ending.copy()
        for _ in range(LOOKS_MAX):
            self._forget_ended()
            awaited &= self._ending
            if not awaited:
                return
            pause(LOOK_S)
        self._ending -= awaited  # A new thread may have the same ID, and must not delay every later fork.

    def before_fork(self) -> None:
        """Return once no thread is ending. None begins to end before ``after_fork``."""
        self._forks.append(None)
        self.wait(self._pause)

    def after_fork(self) -> None:
        """Let threads end again, in the parent."""
        del self._forks[-1:]

    def reset(self) -> None:
        """Forget the parent's threads and forks, in the child."""
        self._forks.clear()
        self._ending.clear()

    def _forget_ended(self) -> None:
        self._ending -= {folder for folder in self._ending.copy() if not os.access(folder, os.F_OK)}
