"""Measures how long a disk keeps its writer waiting, also while the node has nothing but heartbeats to write."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

STALL_S: Final = 2.0
"""A step of the writer that takes longer is a stall."""


class Stalls:
    """The stalls of one disk. The writer measures, and any thread may read."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        # Never held during a step, so a reader does not wait for the disk.
        self._mutex = threading.RLock()
        self._began_s: float | None = None
        self._ended_total_s = 0.0

    @contextlib.contextmanager
    def step(self) -> Iterator[None]:
        """Measure one piece of work on the disk."""
        self._began_s = self._clock()
        try:
            yield
        finally:
            with self._mutex:
                self._ended_total_s = self.total_s()
                self._began_s = None

    def present_s(self) -> float:
        """Return how long the present stall has lasted; 0.0 if there is none."""
        began_s = self._began_s
        took_s = 0.0 if began_s is None else self._clock() - began_s
        return took_s if took_s > STALL_S else 0.0

    def total_s(self) -> float:
        """Return the duration of all stalls, including the present one. It never falls."""
        with self._mutex:
            return self._ended_total_s + self.present_s()
