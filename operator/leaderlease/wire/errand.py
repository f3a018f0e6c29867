"""Runs a function that may hang, such as the read of a file on a dead mount, outside of the event loop.

It runs in daemon threads. The loop's thread pool would fill up with hung calls, and the process would wait for them
when it exits.
"""

import asyncio
import concurrent.futures
import contextvars
import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

STUCK_S: Final = 10.0
"""After this time, another call may begin beside one that has not returned."""
THREADS_MAX: Final = 8
"""Calls of one function that may hang at the same time."""

Result = TypeVar("Result")


class Errand(Generic[Result]):
    """One function, and its calls that are under way.

    Args:
        name: The name of its threads.
    """

    def __init__(self, name: str, work: Callable[[], Result]) -> None:
        self._name = name
        self._work = work
        self._calls: list[concurrent.futures.Future[Result]] = []
        self._began_s = 0.0

    @property
    def is_busy(self) -> bool:
        """Whether the latest call has not returned yet."""
        return bool(self._calls) and not self._calls[-1].done()

    def start(self) -> "concurrent.futures.Future[Result]":
        """Return the call that is under way, or begin one. It cannot be cancelled."""
        hung = [call for call in self._calls if not call.done()]
        if len(hung) >= THREADS_MAX or (self.is_busy and time.monotonic() < self._began_s + STUCK_S):
            return self._calls[-1]
        call: concurrent.futures.Future[Result] = concurrent.futures.Future()
        call.set_running_or_notify_cancel()
        self._calls, self._began_s = [*hung, call], time.monotonic()
        run = contextvars.copy_context().run
        try:
            threading.Thread(target=run, args=(self._call, call), name=self._name, daemon=True).start()
        except RuntimeError as error:  # The pod has no process IDs left.
            call.set_exception(OSError(0, str(error)))
        return call

    async def result(self, limit_s: float) -> Result:
        """Return the result of the call that is under way, or of a new one.

        Raises:
            TimeoutError: It has not returned in time. It continues.
            OSError: No thread can be started.
        """
        async with asyncio.timeout(limit_s):
            return await asyncio.wrap_future(self.start())

    def _call(self, call: "concurrent.futures.Future[Result]") -> None:
        try:
            call.set_result(self._work())
        except Exception as error:  # noqa: BLE001  (whoever waits for the result gets it)
            call.set_exception(error)
