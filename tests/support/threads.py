"""Simulates a process that has reached its limit of process IDs."""

import contextlib
import threading
from collections.abc import Iterator

import pytest


@contextlib.contextmanager
def no_new_threads() -> Iterator[list[str]]:
    """Make every start of a thread fail. Yield a list that collects the names of these threads."""
    refused: list[str] = []

    def fail(thread: threading.Thread) -> None:
        refused.append(thread.name)
        raise RuntimeError("can't start new thread")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(threading.Thread, "start", fail)
        yield refused
