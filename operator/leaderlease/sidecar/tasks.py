"""The background tasks of a sidecar or a Lease endpoint."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any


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

    def fail(self, error: BaseException) -> None:
        """Log a fatal error, and begin the shutdown."""
        self._log.error("%s is exiting after a fatal error: %s", self._owner, error, exc_info=error)
        self.failure = self.failure or error
        self._stop()

    def cancel(self) -> None:
        """Cancel all tasks."""
        for task in list(self._running):
            task.cancel()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.fail(error)
