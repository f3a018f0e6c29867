"""SIGHUP handling. On SIGHUP, a service command checks its certificate files immediately instead of exiting."""

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable
from typing import NoReturn

_wakers: set[Callable[[], None]] = set()


def catch_hangup() -> None:
    """Install a permanent SIGHUP handler. Child processes keep the default SIGHUP behavior."""
    signal.signal(signal.SIGHUP, _wake_all)
    signal.siginterrupt(signal.SIGHUP, False)


async def repeat(check: Callable[[], Awaitable[object]], period_s: float) -> NoReturn:
    """Run ``check`` every ``period_s`` seconds and on every SIGHUP, until cancelled.

    If SIGHUP arrives while ``check`` is running, ``check`` runs again afterwards.
    """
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
