"""Work whose size depends on the number of leases, done in steps between the other work of the node (S10).

Rule 1: the first step of a job runs at once, so a small job is finished when ``run`` returns.
Rule 2: after that, one turn of the event loop takes one step of one job. Jobs take turns.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, TypeVar

from leaderlease.node.engine.core.ports import Ports

STEP_ITEMS: Final = 256
"""Leases or candidates in one step."""

Job = Iterator[int]
"""Yields between its steps: 0, or the milliseconds to wait before the next one."""
T = TypeVar("T")


class Background:
    """The jobs of one node."""

    def __init__(self, ports: Ports, is_stopped: Callable[[], bool]) -> None:
        self._ports = ports
        self._is_stopped = is_stopped
        self._jobs: deque[Job] = deque()
        self._is_planned = False

    def run(self, job: Job) -> None:
        """Take a step of a job, and plan the next one."""
        pause_ms = next(job, None)
        if pause_ms:
            self._ports.call_later(pause_ms, partial(self._queue, job))
        elif pause_ms is not None:
            self._queue(job)

    def _queue(self, job: Job) -> None:
        self._jobs.append(job)
        self._plan()

    def _plan(self) -> None:
        if self._jobs and not self._is_planned and not self._is_stopped():
            self._is_planned = True
            self._ports.call_soon(self._turn)

    def _turn(self) -> None:
        self._is_planned = False
        job = self._jobs.popleft()
        self._plan()
        self.run(job)


def in_steps(items: Iterable[T], handle: Callable[[T], int | None]) -> Job:
    """Return a job that handles each item. ``handle`` may return for how many further items its work counts."""
    done = 0
    for item in items:
        if done >= STEP_ITEMS:
            done = 0
            yield 0
        done += 1 + (handle(item) or 0)
