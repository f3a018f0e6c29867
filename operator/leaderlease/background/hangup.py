"""SIGHUP does not end a service. It makes the service check its certificate files at once."""

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable
from typing import NoReturn

_wakers: set[Callable[[], None]] = set()


def catch_hangup() -> None:
    """Catch SIGHUP for the rest of the process. Children still get its default handling."""
    signal.signal(signal.SIGHUP, _wake_all)
    signal.siginterrupt(signal.SIGHUP, False)


async def repeat(check: Callable[[], Awaitable[object]], period_s: float) -> NoReturn:
    """Await ``check`` after each period and after each SIGHUP, also one that comes during a check, until cancelled."""
    loop = asyncio.get_running_loop()
    is_asked = asyncio.Event()

    def wake() -> None:
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(is_asked.set)

    _wakers.add(wake)
    try:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(period_s):
                    await is_asked.wait()
            is_asked.clear()
            await check()
    finally:
        _wakers.discard(wake)


def _wake_all(*_: object) -> None:
    for wake in list(_wakers):
        wake()
