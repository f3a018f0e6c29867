"""Runs a voting node's file I/O in background threads, so that a stalled disk does not delay renewals."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from leaderlease.background.threads import call_in_thread
from leaderlease.errors import DiskFailed, StorageError
from leaderlease.node.lifecycle import files
from leaderlease.node.lifecycle.facts import Memory

T = TypeVar("T")


async def in_thread(work: Callable[[], T]) -> T:
    """Run a function in a daemon thread and return its result.

    ``asyncio.to_thread`` is not used because a hung disk would then prevent the process from exiting.

    Raises:
        OSError: The thread cannot be started. Exceptions from ``work`` propagate unchanged.
    """
    done: asyncio.Future[T | Exception] = asyncio.get_running_loop().create_future()
    call_in_thread(work, name="files", on_done=done.set_result)
    # The thread delivers its outcome even if the caller is cancelled.
    outcome = await asyncio.shield(done)
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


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
            self._fail(error)
        except OSError as error:
            text = f"could not start the write: {error.strerror}. Raise the limit of process IDs, and restart the node"
            self._fail(DiskFailed(f"{self._data / files.MARKS}: {text}"))

    def _fail(self, error: StorageError) -> None:
        self._failure = error
        self._on_failure(error)
