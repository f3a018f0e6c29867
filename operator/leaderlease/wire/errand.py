"""Runs a function that may hang, such as the read of a file on a dead mount, outside of the event loop.

It runs in daemon threads. The loop's thread pool would fill up with hung calls, and the process would wait for them
when it exits.
"""

import asyncio
import contextvars
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

from leaderlease.background.threads import call_in_thread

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
        self._calls: list[asyncio.Future[Result | Exception]] = []
        self._began_s = 0.0

    @property
    def is_busy(self) -> bool:
        """Whether the latest call has not returned yet."""
        return bool(self._calls) and not self._calls[-1].done()

    def start(self) -> "asyncio.Future[Result | Exception]":
        """Return the call that is under way, or begin one. Do not cancel it."""
        loop = asyncio.get_running_loop()
        self._calls = [call for call in self._calls if call.get_loop() is loop]
        hung = [call for call in self._calls if not call.done()]
        if len(hung) >= THREADS_MAX or (self.is_busy and time.monotonic() < self._began_s + STUCK_S):
            return hung[-1]
        call: asyncio.Future[Result | Exception] = loop.create_future()
        self._calls = [*hung, call]
        self._began_s = time.monotonic()
        context = contextvars.copy_context()
        call_in_thread(lambda: context.run(self._work), name=self._name, on_done=call.set_result)
        return call

    async def result(self, limit_s: float) -> Result:
        """Return the result of the call that is under way, or of a new one.

        Raises:
            TimeoutError: It has not returned in time. It continues.
            OSError: No thread can be started.
        """
        call = self.start()
        await asyncio.wait({call}, timeout=limit_s)
        if not call.done():
            raise TimeoutError
        if isinstance(outcome := call.result(), Exception):
            raise outcome
        return outcome

    async def wait(self, age_s: float) -> None:
        """Wait until the latest call has returned, or is this old."""
        if self.is_busy and (left_s := self._began_s + age_s - time.monotonic()) > 0:
            await asyncio.wait({self._calls[-1]}, timeout=left_s)
