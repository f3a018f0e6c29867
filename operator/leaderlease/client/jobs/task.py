"""Tells whether the call of an async job was cancelled, or the job has only cancelled itself (J3).

``Task.cancelling`` counts both. For a timeout, some libraries cancel their own task and leave that counted. Such a job
has a result, and must not be repeated.

A task of its own for the job was rejected. It breaks the shields of anyio, and gives the job another database session
than the one that its caller commits.
"""

import asyncio
import itertools
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Final

from leaderlease.client.cancellations import listeners_of

_numbers: Final = itertools.count()
_started_by: Final[ContextVar[tuple[int, int]]] = ContextVar("leaderlease job task", default=(0, 0))
"""The ID of the task and the number of the innermost job. The job's callbacks and child tasks inherit it."""


class JobTask:
    """The current task, from the start of a job. An event loop can also drive a job without one."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()
        self._number = next(_numbers)
        self._earlier = 0 if self._task is None else self._task.cancelling()
        self._own = 0
        self._has_just_uncancelled = False

    def is_cancelled(self) -> bool:
        """Return whether something else has cancelled the job, or the garbage collector ends it after its loop."""
        not_taken_back = 0 if self._task is None else self._task.cancelling() - self._earlier
        return not_taken_back > max(self._own, 0) or not self._loop.is_running()

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Count the job's own cancellations in the block. Only the call of ``cancel`` shows where one comes from."""
        task: Any = self._task
        if task is None:
            yield
            return
        uncancel = task.uncancel

        def counting_uncancel() -> object:
            if self._is_in_job():
                self._disown()
                # A ``TaskGroup`` takes back any cancellation, and repeats it at once.
                self._has_just_uncancelled = True
                self._loop.call_soon(setattr, self, "_has_just_uncancelled", False)
            return uncancel()

        token = _started_by.set((id(task), self._number))
        listeners = listeners_of(task)
        listeners.add(self)
        task.uncancel = counting_uncancel
        try:
            yield
        finally:
            listeners.discard(self)
            del task.uncancel
            if task.uncancel != uncancel:  # An outer job watches, too.
                task.uncancel = uncancel
            with suppress(ValueError):  # An abandoned coroutine is collected in another context.
                _started_by.reset(token)

    def on_cancel(self) -> None:
        """Count a cancellation if it comes from the job."""
        if self._is_in_job():
            self._own += 1
            # A signal handler runs in the midst of the job. That cancels it only if it awaits something again.
            if asyncio.current_task(self._loop) is self._task and not self._has_just_uncancelled:
                self._loop.call_soon(self._disown)

    def _disown(self) -> None:
        self._own -= 1

    def _is_in_job(self) -> bool:
        task_id, number = _started_by.get()
        return task_id == id(self._task) and number >= self._number
