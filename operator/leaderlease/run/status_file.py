"""``--status-file``: publishes CMD's current deadline in a file."""

import contextlib
import json
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from leaderlease.client.lease import Lease


class StatusFile:
    """Writes the status file. Without a path, it does nothing.

    Args:
        complain: Called once with the reason if the file cannot be written, and again after a success in between.
    """

    def __init__(self, path: Path | None, complain: Callable[[str], None]) -> None:
        self._path = path
        self._complain = complain
        self._is_failing = False

    def write(self, lease: Lease, deadline_ms: float) -> None:
        """Replace the file. If that fails, remove it: it may name an earlier term, even one without a deadline."""
        if self._path is None:
            return
        content: dict[str, Any] = {
            "name": lease.name,
            "term": lease.term,
            "identity": lease.identity,
            "deadline_ms": None if deadline_ms == math.inf else math.floor(deadline_ms),
        }
        fresh = self._path.with_name(f".{self._path.name}.{os.getpid()}")
        try:
            fresh.write_text(json.dumps(content) + "\n")
            fresh.replace(self._path)
            self._is_failing = False
        except OSError as error:
            for path in (self._path, fresh):
                with contextlib.suppress(OSError):
                    path.unlink()
            if not self._is_failing:
                self._complain(f"--status-file {self._path}: cannot be written: {error.strerror}")
            self._is_failing = True

    def remove(self) -> None:
        """Remove the file: CMD has ended."""
        if self._path is not None:
            self._path.unlink(missing_ok=True)
