"""The background tasks of a sidecar or a Lease endpoint."""

import asyncio
import contextlib
import logging
import os
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final

from leaderlease.base.background.worker import Worker
from leaderlease.base.net.reasons import cannot_listen
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.run.processes import children

REAP_PERIOD_S: Final = 5.0


class Tasks:
    """Runs tasks, and ends the process if one fails, because a restart is safer than a process that half works.

    Args:
        owner: What the log calls the process, such as ``the sidecar``.
        stop: Begins the shutdown.

    Attributes:
        failure: The first error, or None.
    """

    def __init__(self, owner: str, *, log: logging.Logger, stop: Callable[[], object]) -> None:
        self._owner = owner
        self._log = log
        self._stop = stop
        self._running: set[asyncio.Task[None]] = set()
        self.failure: BaseException | None = None

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run ``work`` as a task."""
        task = asyncio.get_running_loop().create_task(work)
        self._running.add(task)
        task.add_done_callback(self._on_done)
        return task

    async def listen(self, flag: str, address: Endpoint, listen: Callable[[str, int], Awaitable[int]]) -> None:
        """Start a server and log its port, or raise ``ConfigError``."""
        try:
            port = await listen(address.host, address.port)
        except OSError as error:
            raise cannot_listen(flag, address, error) from error
        self._log.info("listening on %s:%d (%s)", address.host or "*", port, flag)

    def fail(self, error: BaseException) -> None:
        """Log a fatal error, and begin the shutdown."""
        self._log.error("%s is exiting after a fatal error: %s", self._owner, error, exc_info=error)
        self.end_with(error)

    def end_with(self, error: BaseException) -> None:
        """Begin the shutdown, after which the command reports ``error``."""
        self.failure = self.failure or error
        self._stop()

    def cancel(self) -> None:
        """Cancel all tasks."""
        for task in list(self._running):
            task.cancel()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled():
            if (error := task.exception()) is not None:
                self.fail(error)
        elif not task.cancelling():
            # Nobody has cancelled the task itself, so its work is still needed.
            self.fail(RuntimeError(f"{task.get_coro()!r} has awaited something that was cancelled"))


async def reap_orphans() -> None:
    """Reap the processes that PID 1 inherits from probes, ``kubectl exec`` and health checks, until cancelled.

    Only a process that has been a zombie for a whole period is reaped, because our own children are awaited elsewhere.
    """
    seen: set[int] = set()
    worker = Worker("orphans")
    while True:
        seen = await worker.call(partial(_reap, seen))
        await asyncio.sleep(REAP_PERIOD_S)


def _reap(seen: set[int]) -> set[int]:
    """Reap the children that had already exited at the previous check, and return the PIDs of all exited children."""
    ended = {pid for pid in children(os.getpid()) if _has_ended(pid)}
    for pid in ended & seen:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)
    return ended


def _has_ended(pid: int) -> bool:
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return False
