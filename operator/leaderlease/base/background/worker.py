"""A background thread that runs jobs in order.

- Submitting a job never blocks. A new job replaces a pending job that has the same key.
- A caller may wait briefly for its job, which keeps events in order as long as the pipe or disk is responsive. All such
  waits in a process share one time budget. After a wait times out, callers stop waiting for that worker until its queue
  is empty.
- The thread is a daemon thread, so a hung job does not prevent the process from exiting.
"""

import asyncio
import contextlib
import errno
import math
import os
import sys
import threading
import time
import traceback
from collections import OrderedDict
from collections.abc import Callable, Hashable
from functools import partial
from itertools import islice
from typing import Final

from leaderlease.base.background.greenlets import is_apart, shared_lock, start_thread
from leaderlease.base.background.threads import call_on_loop, name_thread

BRIEF_S: Final = 0.1
"""The time budget for brief waits, which is also the longest single wait."""
BRIEF_SHARE: Final = 0.05
"""The rate at which the wait budget refills, and so the largest fraction of time spent waiting."""
LINGER_S: Final = 60.0
"""How long an idle thread waits for a job before it exits."""

Job = Callable[[], object]


def allowance_s(repaid_at_s: float, now_s: float) -> float:
    """Return how many seconds callers may still spend waiting for background jobs.

    All waits in a process share a time budget that refills gradually. ``repaid_at_s`` is the time at which the budget
    will be full again.
    """
    return max(0.0, BRIEF_S - max(0.0, repaid_at_s - now_s) * BRIEF_SHARE)


class Worker:
    """Runs jobs in a thread that is started on demand.

    The queue is unbounded, so the caller must limit the number of distinct keys and of jobs without a key.

    Args:
        linger_s: How long the idle thread waits before exiting. If None, the thread runs until the process exits.
    """

    _repaid_at_s = -math.inf

    def __init__(self, name: str, linger_s: float | None = LINGER_S) -> None:
        self._name = name
        self._linger_s = linger_s
        self._reset()

    def _reset(self) -> None:
        self._process = os.getpid()
        # The lock is reentrant: a signal handler or a finalizer can log while this thread holds it.
        self._changed = threading.Condition(shared_lock())
        self._jobs: OrderedDict[Hashable, tuple[int, Job]] = OrderedDict()
        """The pending jobs, each with its sequence number."""
        self._places = 0
        self._wakers: dict[Callable[[], None], int] = {}
        """Callbacks, each called when all jobs up to its sequence number have finished."""
        self._thread: threading.Thread | None = None
        self._began_s: float | None = None
        self._is_behind = False

    @property
    def _lock(self) -> threading.Condition:
        if self._process != os.getpid():
            # A forked child has no thread, and the jobs are those of its parent.
            self._reset()
        return self._changed

    @property
    def backlog(self) -> int:
        """The number of unfinished jobs."""
        with self._lock:
            return len(self._jobs) + (self._began_s is not None)

    @property
    def busy_s(self) -> float:
        """How many seconds the current job has been running, or 0 if the worker is idle."""
        began_s = self._began_s
        return 0.0 if began_s is None else time.monotonic() - began_s

    @property
    def is_this_thread(self) -> bool:
        """Whether the caller is running in this worker's thread."""
        return threading.current_thread() is self._thread

    def submit(self, job: Job, key: Hashable = None) -> None:
        """Queue a job without blocking. A pending job with the same ``key`` is replaced."""
        with self._lock:
            self._places += 1
            key = object() if key is None else key
            self._jobs[key] = (self._jobs[key][0] if key in self._jobs else self._places, job)
            self._changed.notify_all()
            self._start()

    def _start(self) -> None:
        if self._thread is None and self._jobs:
            self._thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
            try:
                start_thread(self._thread)
            except RuntimeError:
                # No thread is available. The next job or ``join`` tries again.
                self._thread = None

    def wait_briefly(self) -> None:
        """Wait for all jobs to finish, but only until the process-wide wait budget is used up."""
        if not self.backlog or self._is_behind or self.is_this_thread or is_apart():
            return
        began_s = time.monotonic()
        with self._lock:
            self._is_behind = not self.join(allowance_s(Worker._repaid_at_s, began_s))
        Worker._repaid_at_s = max(Worker._repaid_at_s, began_s) + min(time.monotonic() - began_s, BRIEF_S) / BRIEF_SHARE

    def join(self, timeout_s: float) -> bool:
        """Block until all jobs have finished. Return False on timeout."""
        with self._lock:
            self._start()
            return self._changed.wait_for(lambda: not self.backlog, timeout_s)

    async def catch_up(self, timeout_s: float = math.inf) -> bool:
        """Wait for the jobs submitted so far to finish. Return False on timeout."""
        is_done = asyncio.Event()
        wake = partial(call_on_loop, asyncio.get_running_loop(), is_done.set)
        with self._lock:
            if not self.backlog:
                return True
            self._wakers[wake] = self._places
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if math.isinf(timeout_s) else timeout_s):
                    await is_done.wait()
        finally:
            with self._lock:
                self._wakers.pop(wake, None)
        return is_done.is_set()

    async def call[T](self, job: Callable[[], T]) -> T:
        """Run a job in the worker thread, and return its result or raise its exception.

        If the caller is cancelled before the job starts, the job is removed from the queue.
        """
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[T] = loop.create_future()

        def deliver(setter: Callable[[], None]) -> None:
            call_on_loop(loop, lambda: None if outcome.done() else setter())

        def run() -> None:
            try:
                result = job()
            except Exception as error:  # noqa: BLE001
                failure = error
                deliver(lambda: outcome.set_exception(failure))
            else:
                deliver(lambda: outcome.set_result(result))

        self.submit(run, outcome)
        try:
            if self._thread is None and self.backlog:
                raise OSError(errno.EAGAIN, "could not start a thread")
            return await outcome
        finally:
            with self._lock:
                self._jobs.pop(outcome, None)

    def _serve(self) -> None:
        name_thread()
        while (job := self._next()) is not None:
            try:
                job()
            except BaseException:  # noqa: BLE001
                # Later jobs must still run, even if a log handler calls sys.exit().
                with contextlib.suppress(OSError, ValueError):
                    # One write makes one record in a JSON log.
                    print(traceback.format_exc(), end="", file=sys.stderr)

    def _next(self) -> Job | None:
        with self._lock:
            self._began_s = None
            if not self._jobs:
                self._is_behind = False
                self._changed.notify_all()
            next_place = min((place for place, _ in islice(self._jobs.values(), 1)), default=math.inf)
            for wake in [wake for wake, place in self._wakers.items() if place < next_place]:
                del self._wakers[wake]
                wake()
            if not self._changed.wait_for(lambda: self._jobs, self._linger_s):
                self._thread = None
                return None
            self._began_s = time.monotonic()
            return self._jobs.popitem(last=False)[1][1]
