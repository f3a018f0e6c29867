"""A bounded queue of log lines, drained by a background thread.

- When the queue is full, new lines are dropped, and the number of dropped lines is logged instead.
- An exiting process waits a limited time for its queues to drain.
"""

import atexit
import os
import time
from collections.abc import Callable
from typing import Final

from leaderlease.base.background.greenlets import shared_lock
from leaderlease.base.background.worker import Job, Worker

LINES_MAX: Final = 1_000
"""The maximum number of lines in one queue."""
LINE_CHARS_MAX: Final = 1_024
"""Text longer than this counts as several lines, which limits a queue to about 1 MiB."""
EXIT_TIMEOUT_S: Final = 2.0
"""How long an exiting process waits for all queues to drain, in total."""
NOTICE: Final = "%d lines were dropped, because their reader did not keep up"
DROPPED_HELP: Final = "Log lines that were dropped, because the log was not read or could not be written."

_all: list[LogQueue] = []


class LogQueue:
    """A queue of log lines for one destination. The queue exists until the process exits.

    Args:
        tell: Called in the worker thread to log how many lines were just dropped.
        linger_s: How long the idle worker thread waits before exiting. If None, the thread never exits.

    Attributes:
        dropped: The total number of dropped lines.
    """

    def __init__(self, name: str, tell: Callable[[int], None], linger_s: float | None) -> None:
        self.worker = Worker(name, linger_s)
        self.dropped = 0
        self._tell = tell
        self._reset()
        _all.append(self)

    def _reset(self) -> None:
        self._process = os.getpid()
        self._counting = shared_lock()
        self._weight = 0
        self._gap = 0
        """The number of lines dropped since the queue filled up. New lines are dropped until the queue has drained."""

    def put(self, deliver: Job, chars: int, lines: int = 1) -> None:
        """Queue a job that writes log text, and wait briefly for it to run. Drop the job if the queue is full."""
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
    """Return the number of log lines that this process has dropped."""
    return sum(backlog.dropped for backlog in _all)


@atexit.register
def _flush() -> None:
    give_up_at_s = time.monotonic() + EXIT_TIMEOUT_S
    # Twice, because one queue can feed another.
    for backlog in _all * 2:
        backlog.worker.join(max(0.0, give_up_at_s - time.monotonic()))
