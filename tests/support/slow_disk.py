"""A disk that stops responding while virtual time goes on."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from leaderlease.base.background.worker import Worker


class SlowDisk(Worker):
    """A real background thread for file operations, which a test can block to simulate a stalled disk."""

    def __init__(self) -> None:
        super().__init__("disk", 0)
        self._is_stalled = False

    @contextmanager
    def stalled(self) -> Iterator[None]:
        """Hold back all new jobs until the context exits. The stall counts as one job of the backlog."""
        resumed = threading.Event()
        self._is_stalled = True
        self.submit(resumed.wait)
        try:
            yield
        finally:
            self._is_stalled = False
            resumed.set()

    def join(self, timeout_s: float) -> bool:
        """Wait for the queued jobs, unless the disk is stalled: virtual time cannot advance while this call blocks."""
        return self._is_stalled or super().join(timeout_s)
