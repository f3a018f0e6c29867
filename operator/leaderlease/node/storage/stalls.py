"""Measures disk stalls, including those during heartbeat writes on an idle node."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

STALL_S: Final = 2.0
"""A disk operation that takes longer than this counts as a stall."""


class Stalls:
    """Tracks the time spent in disk stalls. The writer thread times each operation, and any thread may read totals."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        # Never held during a step, so a reader does not wait for the disk.
        self._mutex = threading.RLock()
        self._began_s: float | None = None
        self._ended_total_s = 0.0
        self._has_stalled = False

    @contextlib.contextmanager
    def step(self) -> Iterator[None]:
        """Time one disk operation."""
        self._began_s = self._clock()
        try:
            yield
        finally:
            with self._mutex:
                self._has_stalled = self.present_s() > 0
                self._ended_total_s = self.total_s()
                self._began_s = None

    def present_s(self) -> float:
        """Return how long the current disk stall has lasted, or 0.0 if the disk is not stalled."""
        began_s = self._began_s
        took_s = 0.0 if began_s is None else self._clock() - began_s
        return took_s if took_s > STALL_S else 0.0

    def is_stalled(self) -> bool:
        """Return whether the current or the previous operation has stalled.

        Otherwise a disk that stalls at every write would look sound after each one, and no alert would ever fire.
        """
        return self.present_s() > 0 or self._has_stalled

    def total_s(self) -> float:
        """Return the total duration of all stalls, including the current one. The value never decreases."""
        with self._mutex:
            return self._ended_total_s + self.present_s()
