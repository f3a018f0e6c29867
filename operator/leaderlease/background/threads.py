"""Runs one call that can hang in a daemon thread, and passes results from threads to an event loop."""

import asyncio
import contextlib
import errno
import threading
from collections.abc import Callable
from functools import partial
from typing import TypeVar

Result = TypeVar("Result")


def call_in_thread(work: Callable[[], Result], *, name: str, on_done: Callable[[Result | Exception], object]) -> None:
    """Call a function in a new daemon thread. The caller bounds the number of such calls.

    Args:
        name: The name of the thread.
        on_done: Is called later on the running loop, with the result or the exception. It receives an ``OSError`` if
            no thread can be started.
    """
    loop = asyncio.get_running_loop()

    def run() -> None:
        outcome: Result | Exception
        try:
            outcome = work()
        except Exception as error:  # noqa: BLE001  (``on_done`` receives it)
            outcome = error
        call_on_loop(loop, partial(on_done, outcome))

    try:
        threading.Thread(target=run, name=name, daemon=True).start()
    except RuntimeError as error:  # The pod has no process IDs left.
        loop.call_soon(on_done, OSError(errno.EAGAIN, str(error)))


def call_on_loop(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """Schedule a callback from any thread. Do nothing if the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback)
