"""Keeps file access away from the event loop of a node that votes: renewals must not wait for a stalled disk."""

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from leaderlease.errors import DiskFailed, StorageError
from leaderlease.node.lifecycle import files
from leaderlease.node.lifecycle.facts import Memory

T = TypeVar("T")


async def in_thread(work: Callable[[], T]) -> T:
    """Run a function in a daemon thread. With ``asyncio.to_thread``, a hanging disk would prevent the exit."""
    future: concurrent.futures.Future[T] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001  (the caller gets it)
            future.set_exception(error)

    threading.Thread(target=run, name="files", daemon=True).start()
    return await asyncio.wrap_future(future)


class MemoryWriter:
    """Writes the marks of a directory, one write at a time. Of those that wait, it keeps the latest of each cluster."""

    def __init__(self, data: Path, on_failure: Callable[[StorageError], None]) -> None:
        self._data = data
        self._on_failure = on_failure
        self._waiting: dict[str, Memory] = {}
        self._task: asyncio.Task[None] | None = None
        self._failure: StorageError | None = None

    def write(self, origin: str, memory: Memory) -> None:
        """Begin to make a memory durable. Never blocks."""
        self._waiting[origin] = memory
        if self._failure is None and (self._task is None or self._task.done()):
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def finish(self, timeout_s: float) -> None:
        """Return when everything is durable.

        Raises:
            StorageError: A write has failed, or has not ended in time.
        """
        if self._task is not None:
            _, pending = await asyncio.wait({self._task}, timeout=timeout_s)
            if pending:
                self._task.cancel()
                self._failure = DiskFailed(
                    f"{self._data / files.MARKS}: the write did not finish within {timeout_s:g} s. Restart the node"
                )
            self._task = None
        if self._failure is not None:
            raise self._failure

    async def _run(self) -> None:
        try:
            while self._waiting:
                await in_thread(partial(files.write_memory, self._data, *self._waiting.popitem()))
        except StorageError as error:
            self._failure = error
            self._on_failure(error)
