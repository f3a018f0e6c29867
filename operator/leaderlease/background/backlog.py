"""A bounded queue of log lines, which a thread delivers.

Rule 1: when the queue is full, new lines are dropped and counted. A notice takes their place in the log.
Rule 2: at its exit, a process waits for the queues for a bounded time.
"""

import atexit
import os
import threading
import time
from collections.abc import Callable
from typing import Final

from leaderlease.background.worker import Job, Worker

LINES_MAX: Final = 1_000
"""Lines that may wait in one queue."""
LINE_CHARS_MAX: Final = 1_024
"""A longer text counts as several lines, so a queue holds about 1 MiB."""
EXIT_TIMEOUT_S: Final = 2.0
"""The time of rule 2, for all queues together."""
NOTICE: Final = "%d lines were dropped, because their reader did not keep up"
DROPPED_HELP: Final = "Log lines that were dropped, because the log was not read or could not be written."

_all: list["Backlog"] = []


class Backlog:
    """The lines on their way to one destination, for the life of the process.

    Args:
        tell: Called in the thread with the number of lines that were dropped at this place.
        linger_s: As for ``Worker``.

    Attributes:
        dropped: All lines that were dropped so far.
    """

    def __init__(self, name: str, tell: Callable[[int], None], linger_s: float | None) -> None:
        self.worker = Worker(name, linger_s)
        self.dropped = 0
        self._tell = tell
        self._reset()
        _all.append(self)

    def _reset(self) -> None:
        self._process = os.getpid()
        self._counting = threading.RLock()
        self._weight = 0
        self._gap = 0
        """Lines that were dropped since the queue became full. Until it has drained, all new ones are dropped."""

    def put(self, deliver: Job, chars: int, lines: int = 1) -> None:
        """Queue the delivery of a text, and wait briefly for it."""
        if self._process != os.getpid():
            self._reset()
        weight = 1 + chars // LINE_CHARS_MAX

        def run() -> None:
            try:
                deliver()
            finally:
                with self._counting:
                    self._weight -= weight

        with self._counting:
            if self._weight >= LINES_MAX or self._gap:
                self._drop(lines)
                return
            self._weight += weight
            self.worker.submit(run)
        self.worker.wait_briefly()

    def _drop(self, lines: int) -> None:
        self.dropped += lines
        self._gap += lines
        self.worker.submit(self._close_gap, "gap")

    def _close_gap(self) -> None:
        with self._counting:
            gap, self._gap = self._gap, 0
        if gap:
            self._tell(gap)


def dropped_lines() -> int:
    """Return how many lines this process has dropped."""
    return sum(backlog.dropped for backlog in _all)


@atexit.register
def _flush() -> None:
    give_up_at_s = time.monotonic() + EXIT_TIMEOUT_S
    # Twice, because one queue can feed another.
    for backlog in _all * 2:
        backlog.worker.join(max(0.0, give_up_at_s - time.monotonic()))
