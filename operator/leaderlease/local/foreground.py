"""Signal handling for foreground commands that must clean up their child processes before exiting."""

import asyncio
import os
import signal
from collections.abc import Coroutine
from typing import Any, Final

STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Stopped(Exception):
    """A signal stopped the command, and the cleanup has finished.

    Attributes:
        number: The signal number.
    """

    def __init__(self, number: int) -> None:
        super().__init__(f"ended by {signal.Signals(number).name}")
        self.number = number

    @property
    def exit_code(self) -> int:
        """The exit code that a shell reports for this signal."""
        return 128 + self.number


def run_until_stopped(work: Coroutine[Any, Any, None], *, is_service: bool = False) -> None:
    """Run ``work``, cancelling it if one of ``STOP_SIGNALS`` arrives. Further signals do not interrupt its cleanup.

    Args:
        is_service: If true, ignore SIGHUP unless the terminal has closed, and always ignore it under ``nohup``.

    Raises:
        Stopped: ``work`` was cancelled by a signal.
    """
    asyncio.run(_run(work, is_service))


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return False
    return True


async def _run(work: Coroutine[Any, Any, None], is_service: bool) -> None:
    needs_terminal = _has_terminal() and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN
    loop = asyncio.get_running_loop()
    task = loop.create_task(work)
    caught: list[int] = []

    def stop(number: int) -> None:
        if number == signal.SIGHUP and is_service and (not needs_terminal or _has_terminal()):
            return
        if not caught:
            caught.append(number)
            task.cancel()

    for number in STOP_SIGNALS:
        loop.add_signal_handler(number, stop, number)
    try:
        await task
    except asyncio.CancelledError:
        if not caught:
            raise
        raise Stopped(caught[0]) from None
