"""Runs a coroutine in the client's event loop on behalf of an application thread.

An exception, such as one raised by a signal handler, can interrupt the calling thread at any point and leave a lock
held. If the event loop waited for that lock, all lease renewals would stop. This module therefore avoids
``concurrent.futures`` futures, whose lock is acquired by both threads.
"""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import Any, Final

SIGNAL_CHECK_S: Final = 0.2
"""How often a blocked caller wakes up to let signal handlers run.

Python runs handlers only in the main thread, which is not woken if the kernel delivers the signal to another thread.
"""


class Call[T]:
    """Schedules a coroutine on an event loop and lets another thread wait for the result."""

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> None:
        self._loop = loop
        self._work = work
        self._task: asyncio.Task[T] | None = None
        self._is_cancelled = self._has_ended = False
        # Only the caller acquires this lock and only the loop releases it, so an interrupted caller blocks nothing.
        self._end = threading.Lock()
        self._end.acquire()
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(self._begin)

    def wait(self) -> None:
        """Wait until the coroutine has ended, or the loop is closed. An interrupted caller may call this again."""
        while not (self._has_ended or self._loop.is_closed()):
            self._end.acquire(timeout=SIGNAL_CHECK_S)
        if self._task is None:
            self._work.close()

    def result(self) -> T:
        """Wait for the coroutine, and return its result or raise its exception."""
        self.wait()
        task, self._task = self._task, None
        if task is None or not task.done() or task.cancelled():
            raise CancelledError
        try:
            return task.result()
        finally:
            del task  # its exception refers to this frame

    def cancel(self) -> None:
        """Cancel the coroutine. This method is thread-safe."""
        self._is_cancelled = True
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._stop)

    def _begin(self) -> None:
        if self._is_cancelled:
            self._work.close()
            self._finish()
            return
        self._task = self._loop.create_task(self._work)
        self._task.add_done_callback(lambda _: self._finish())

    def _finish(self) -> None:
        self._has_ended = True
        self._end.release()

    def _stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
