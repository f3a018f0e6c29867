"""Runs a function that may hang, such as a read from an unresponsive mount, outside the event loop.

Calls run in daemon threads. If the event loop's thread pool were used, hung calls would exhaust it and block process
exit.
"""

import asyncio
import contextvars
import time
from collections.abc import Callable
from typing import Final

from leaderlease.base.background.threads import call_in_thread

STUCK_S: Final = 10.0
"""If a call has not returned after this long, another may start concurrently."""
THREADS_MAX: Final = 8
"""Maximum number of unfinished calls of one function."""


class BlockingCall[Result]:
    """Runs a blocking function in daemon threads, and tracks the calls that have not returned.

    Args:
        name: The name to give the threads.
    """

    def __init__(self, name: str, work: Callable[[], Result]) -> None:
        self._name = name
        self._work = work
        self._calls: list[asyncio.Future[Result | Exception]] = []
        self._began_s = 0.0

    @property
    def is_busy(self) -> bool:
        """Whether the most recent call to the blocking function is still running."""
        return bool(self._calls) and not self._calls[-1].done()

    def start(self) -> asyncio.Future[Result | Exception]:
        """Return the future for the call in progress, starting a new call if needed. Do not cancel the future."""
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
        """Wait for the function's result, starting a new call unless one is already in progress.

        Raises:
            TimeoutError: The call did not return within ``limit_s``. It keeps running in the background.
            OSError: A thread could not be started.
        """
        call = self.start()
        await asyncio.wait({call}, timeout=limit_s)
        if not call.done():
            raise TimeoutError
        if isinstance(outcome := call.result(), Exception):
            raise outcome
        return outcome

    async def wait(self, age_s: float) -> None:
        """Wait until the latest call has returned, or has been running for ``age_s`` seconds."""
        if self.is_busy and (left_s := self._began_s + age_s - time.monotonic()) > 0:
            await asyncio.wait({self._calls[-1]}, timeout=left_s)
