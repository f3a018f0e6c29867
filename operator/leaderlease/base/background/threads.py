"""Helpers that run blocking calls in daemon threads and pass the results back to an event loop."""

import asyncio
import contextlib
import errno
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

from leaderlease.base.background.greenlets import start_thread


def call_in_thread[Result](
    work: Callable[[], Result], *, name: str, on_done: Callable[[Result | Exception], object]
) -> None:
    """Call ``work`` in a new daemon thread. The caller must limit the number of concurrent calls.

    Args:
        name: The thread name.
        on_done: Called on the current event loop with the result or exception from ``work``, or with an ``OSError`` if
            the thread cannot be started.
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
        start_thread(threading.Thread(target=run, name=name, daemon=True))
    except RuntimeError as error:  # The pod has no process IDs left.
        loop.call_soon(on_done, OSError(errno.EAGAIN, str(error)))


def name_thread() -> None:
    """Tell the kernel the name of the current thread, so that ``ps -T`` shows which thread hangs."""
    with contextlib.suppress(OSError):
        Path("/proc/thread-self/comm").write_text(threading.current_thread().name)


def call_on_loop(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """Schedule a callback from any thread. Do nothing if the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback)
