"""Implements ``--status-file``, which publishes the current lease deadline in a file for CMD to read."""

import contextlib
import json
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from leaderlease.base.atomic_write import write_atomically
from leaderlease.base.background.worker import Worker
from leaderlease.client.lease import Lease


class StatusFile:
    """Writes the status file in a background thread, so that a hung disk cannot block lease renewals.

    If ``path`` is None, no file is written.

    Args:
        complain: Called with an error message if the file cannot be written. Consecutive failures are reported only
            once.
    """

    def __init__(self, path: Path | None, complain: Callable[[str], None]) -> None:
        self._path = path
        self._complain = complain
        self._is_failing = False
        self._worker = Worker("status-file")
        self._not_removed: OSError | None = None

    def write(self, lease: Lease, deadline_ms: float) -> None:
        """Schedule a write of the status file in the background."""
        if (path := self._path) is None:
            return
        content: dict[str, Any] = {
            "name": lease.name,
            "term": lease.term,
            "identity": lease.identity,
            "deadline_ms": None if deadline_ms == math.inf else math.floor(deadline_ms),
        }
        self._worker.submit(lambda: self._replace(path, content), path)

    def withdraw(self) -> None:
        """Schedule the removal of the status file, after any write in progress."""
        if self._path is not None:
            self._worker.submit(self._try_to_remove, self._path)

    async def is_current(self, timeout_s: float) -> bool:
        """Wait for the latest write or removal of the status file, and return whether it finished before the timeout.

        Raises:
            OSError: The file cannot be removed.
        """
        is_done = await self._worker.catch_up(timeout_s)
        if self._not_removed is not None:
            raise self._not_removed
        return is_done

    def remove(self) -> None:
        """Remove the status file synchronously, in the calling thread."""
        if self._path is not None:
            self._path.unlink(missing_ok=True)

    def _try_to_remove(self) -> None:
        try:
            self.remove()
        except OSError as error:
            self._not_removed = error

    def _replace(self, path: Path, content: dict[str, Any]) -> None:
        """Atomically replace the status file, or remove it if the write fails.

        A stale file could otherwise show an earlier term, possibly with no deadline.
        """
        fresh = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            write_atomically(path, json.dumps(content).encode() + b"\n", None, temporary=fresh)
            self._is_failing = False
        except OSError as error:
            for one in (path, fresh):
                with contextlib.suppress(OSError):
                    one.unlink()
            if not self._is_failing:
                self._complain(f"--status-file {path}: cannot be written: {error.strerror}")
            self._is_failing = True
