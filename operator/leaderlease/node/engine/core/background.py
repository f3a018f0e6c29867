"""Runs jobs that scale with the number of leases in small steps, so that they do not block the event loop (S10).

Rule 1: a job's first step runs immediately, so a small job is already finished when ``run`` returns.
Rule 2: the remaining steps run one per event loop iteration, in round-robin order across jobs.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, TypeVar

from leaderlease.node.engine.core.ports import Ports

STEP_ITEMS: Final = 256
"""Maximum number of leases or candidates handled in one step."""

Job = Iterator[int]
"""A generator that yields after each step. It yields the delay in milliseconds before the next step, or 0."""
T = TypeVar("T")


class Background:
    """A cooperative scheduler for a node's background jobs."""

    def __init__(self, ports: Ports, is_stopped: Callable[[], bool]) -> None:
        self._ports = ports
        self._is_stopped = is_stopped
        self._jobs: deque[Job] = deque()
        self._is_planned = False

    def run(self, job: Job) -> None:
        """Run one step of a background job now, and schedule its next step."""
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
    """Return a background job that calls ``handle`` for each item, yielding after every ``STEP_ITEMS`` items.

    If ``handle`` returns a number, the job counts that many additional items as processed in the current step.
    """
    done = 0
    for item in items:
        if done >= STEP_ITEMS:
            done = 0
            yield 0
        done += 1 + (handle(item) or 0)
