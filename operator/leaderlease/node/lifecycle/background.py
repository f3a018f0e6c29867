"""Runs a voting node's file I/O in background threads, so that a stalled disk does not delay renewals."""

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
    """Run a function in a daemon thread and return its result.

    ``asyncio.to_thread`` is not used because a hung disk would then prevent the process from exiting.
    """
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
    """Writes cluster metadata (``Memory`` records) to the data directory in the background, one record at a time.

    A new record replaces any record for the same cluster that is still waiting to be written.
    """

    def __init__(self, data: Path, on_failure: Callable[[StorageError], None]) -> None:
        self._data = data
        self._on_failure = on_failure
        self._waiting: dict[str, Memory] = {}
        self._task: asyncio.Task[None] | None = None
        self._failure: StorageError | None = None

    def write(self, origin: str, memory: Memory) -> None:
        """Start writing a cluster's metadata to disk in the background, without blocking."""
        self._waiting[origin] = memory
        if self._failure is None and (self._task is None or self._task.done()):
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def finish(self, timeout_s: float) -> None:
        """Wait until all pending writes are durable.

        Raises:
            StorageError: A write failed or did not complete within ``timeout_s``.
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
