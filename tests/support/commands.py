"""Helpers for the CLI tests: the result of a command, and a program that holds leases."""

import contextlib
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from leaderlease import blocking
from leaderlease.errors import ConnectionFailed
from support.durations import LONG_LEASE
from support.waiting import PATIENCE_S

PLUGIN = str(Path(sys.executable).with_name("kubectl-leaderlease"))


class Ran(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


Cli = Callable[..., Ran]


def is_one_sentence(err: str) -> bool:
    """Return whether stderr is a single error line, apart from warnings, and has no traceback."""
    lines = [line for line in err.splitlines() if not line.startswith("leaderlease: warning: ")]
    return len(lines) == 1 and lines[0].startswith("leaderlease: ") and "Traceback" not in err


class Candidate:
    """A client in a thread that acquires a lease and holds it until it is asked to step down or the block exits."""

    def __init__(self, endpoints: str, name: str, identity: str, duration: str = LONG_LEASE) -> None:
        self._client = blocking.connect(endpoints)
        self._ended = threading.Event()
        self.has_lease = threading.Event()
        self._what = (name, identity, duration)
        self._thread = threading.Thread(target=self._work)

    def __enter__(self) -> Candidate:
        self._client.__enter__()
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ended.set()
        self._client.close()
        self._thread.join(PATIENCE_S)
        assert not self._thread.is_alive()

    def wait(self) -> None:
        """Wait until the candidate holds the lease."""
        assert self.has_lease.wait(PATIENCE_S)

    def _work(self) -> None:
        name, identity, duration = self._what
        # Closing the client ends the wait of a candidate that was never elected.
        with contextlib.suppress(ConnectionFailed):
            lease = self._client.acquire(name, identity, duration=duration)
            self.has_lease.set()
            while not self._ended.wait(0.01):
                if lease.step_down_requested.is_set():
                    lease.release(lease.successor)
                    return
            lease.release()
