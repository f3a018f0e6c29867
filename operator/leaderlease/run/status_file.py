"""``--status-file``: publishes CMD's current deadline in a file."""

import contextlib
import json
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from leaderlease.background.worker import Worker
from leaderlease.client.lease import Lease


class StatusFile:
    """Writes the status file in a thread, so that a disk that hangs stops no renewal. Without a path, it does nothing.

    Args:
        complain: Called once with the reason if the file cannot be written, and again after a success in between.
    """

    def __init__(self, path: Path | None, complain: Callable[[str], None]) -> None:
        self._path = path
        self._complain = complain
        self._is_failing = False
        self._worker = Worker("status-file")
        self._not_removed: OSError | None = None

    def write(self, lease: Lease, deadline_ms: float) -> None:
        """Begin to replace the file."""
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
        """Begin to remove the file, after a write that is under way."""
        if self._path is not None:
            self._worker.submit(self._try_to_remove, self._path)

    async def is_current(self, timeout_s: float) -> bool:
        """Wait for the latest write or removal, and return whether it has ended in time.

        Raises:
            OSError: The file cannot be removed.
        """
        is_done = await self._worker.catch_up(timeout_s)
        if self._not_removed is not None:
            raise self._not_removed
        return is_done

    def remove(self) -> None:
        """Remove the file in the calling thread."""
        if self._path is not None:
            self._path.unlink(missing_ok=True)

    def _try_to_remove(self) -> None:
        try:
            self.remove()
        except OSError as error:
            self._not_removed = error

    def _replace(self, path: Path, content: dict[str, Any]) -> None:
        """Replace the file. If that fails, remove it: it may name an earlier term, even one without a deadline."""
        fresh = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            fresh.write_text(json.dumps(content) + "\n")
            fresh.replace(path)
            self._is_failing = False
        except OSError as error:
            for one in (path, fresh):
                with contextlib.suppress(OSError):
                    one.unlink()
            if not self._is_failing:
                self._complain(f"--status-file {path}: cannot be written: {error.strerror}")
            self._is_failing = True
