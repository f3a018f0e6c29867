"""Runs jobs that scale with the number of leases in small steps, so that they do not block the event loop (S10).

- A job's first step runs immediately, so a small job is already finished when ``run`` returns.
- The remaining steps run one per event loop iteration, in round-robin order across jobs.
- Jobs that scale with the vacant leases are *slow*. All of them share one queue, from which one step runs at a time,
  including its wait for the disk. A rest follows each step, so that together they get a bounded share of the event
  loop, and less while it is late for renewals.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from typing import Final

from leaderlease.node.engine.core.ports import Ports

STEP_ITEMS: Final = 256
"""Maximum number of leases or candidates handled in one step."""

REST_FACTOR: Final = 3
"""The rest after a slow step, as a multiple of the time for which the step kept the event loop busy."""
LATE_MS: Final = 10
"""If a rest ends later than this, the event loop is short of time, and the rest is extended by the same delay."""
REST_MIN_MS: Final = 1
REST_MAX_MS: Final = 200

Job = Iterator[int]
"""A generator that yields after each step. It yields the delay in milliseconds before the next step, or 0."""
Wait = Callable[[Callable[[], None]], None]
"""Starts a read from the disk, and calls its argument when the result is there."""
SlowJob = Iterator[int | Wait]
"""A job that may also yield a ``Wait`` in the middle of a step. It then continues at once when the result is there."""


class Background:
    """A cooperative scheduler for a node's background jobs."""

    def __init__(self, ports: Ports, is_stopped: Callable[[], bool]) -> None:
        self._ports = ports
        self._is_stopped = is_stopped
        self._jobs: deque[Job] = deque()
        self._is_planned = False
        self._slow: deque[SlowJob] = deque()
        self._is_slow_running = False

    @property
    def waiting(self) -> int:
        """The number of slow jobs that wait for their turn."""
        return len(self._slow)

    def run_slowly(self, job: SlowJob) -> None:
        """Queue a slow job."""
        self._slow.append(job)
        if not self._is_slow_running:
            self._is_slow_running = True
            self._ports.call_soon(self._next_slow)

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

    def _next_slow(self) -> None:
        if self._slow:
            self._continue(self._slow.popleft(), 0)
        else:
            self._is_slow_running = False

    def _continue(self, job: SlowJob, busy_us: int) -> None:
        """Run a slow job until it waits for the disk or ends a step. ``busy_us`` is the step's time so far."""
        if self._is_stopped():
            return
        began_us = self._ports.now_us()
        step = None
        try:
            step = next(job, None)
        finally:
            # Even after an exception, so that the other jobs continue.
            busy_us += self._ports.now_us() - began_us
            if step is None or isinstance(step, int):
                self._rest(REST_FACTOR * busy_us / 1_000)
        if callable(step):
            step(partial(self._continue, job, busy_us))
        elif step:
            self._ports.call_later(step, partial(self.run_slowly, job))
        elif step is not None:
            self._slow.append(job)

    def _rest(self, rest_ms: float) -> None:
        rest_ms = min(max(rest_ms, REST_MIN_MS), REST_MAX_MS)
        due_ms = self._ports.now_ms() + rest_ms

        def end() -> None:
            late_ms = self._ports.now_ms() - due_ms
            if late_ms > LATE_MS:
                self._ports.call_later(min(late_ms, REST_MAX_MS), self._next_slow)
            else:
                self._next_slow()

        self._ports.call_later(rest_ms, end)


def result_of[T](start: Callable[[Callable[[T], None]], None]) -> Generator[Wait, None, T]:
    """In a slow job, call ``start`` with a callback, and return the value that this callback gets."""
    results: list[T] = []

    def wait(resume: Callable[[], None]) -> None:
        def on_result(result: T) -> None:
            results.append(result)
            resume()

        start(on_result)

    yield wait
    return results[0]


def in_steps[T](items: Iterable[T], handle: Callable[[T], int | None]) -> Job:
    """Return a background job that calls ``handle`` for each item, yielding after every ``STEP_ITEMS`` items.

    If ``handle`` returns a number, the job counts that many additional items as processed in the current step.
    """
    done = 0
    for item in items:
        if done >= STEP_ITEMS:
            done = 0
            yield 0
        done += 1 + (handle(item) or 0)
