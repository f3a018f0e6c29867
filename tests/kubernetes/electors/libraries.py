"""The election libraries, and the program around each of them.

All programs take ``--lease NAMESPACE/NAME``, ``--identity`` and the three times in whole seconds. They connect with
``$KUBECONFIG`` if it is set, and as a pod otherwise. They release on SIGTERM if the library can, and exit when they
stop leading, as controllers do. ``beliefs.py`` reads what they print.
"""

import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from electors.beliefs import Entry, read_entries
from support.manual import ROOT
from support.prerequisites import require
from support.program import Program
from support.waiting import PATIENCE_S, until

ALL = ("client-go", "controller-runtime", "python", "fabric8", "java", "rust")
CLIENT_GO, RUNTIME, PYTHON, FABRIC8, JAVA, RUST = ALL
GO_AND_PYTHON = (CLIENT_GO, RUNTIME, PYTHON)
FABRIC8_7 = "fabric8-7"
"""Not in ``ALL``. Unlike fabric8 8, it leads as soon as it reads its identity."""
CAMEL = "camel"
"""Not in ``ALL``, because it needs a list of pods and a longer lease."""


def command_of(library: str) -> list[str]:
    """Return the command of the library's program. Fail the test if it has not been built."""
    if library == PYTHON:
        return [sys.executable, str(Path(__file__).parent / "programs" / "elector.py")]
    path = ROOT / "build" / "electors" / library
    require(path.exists(), f"no build/electors/{library}")
    return [str(path)]


def each(*libraries: str, short: Sequence[str] = ()) -> Any:
    """Run a test with each of ``libraries``, by default all. Those in ``short`` are in the short selection."""
    cases = [pytest.param(one, marks=() if one in short else pytest.mark.slow) for one in libraries or ALL]
    return pytest.mark.parametrize("library", cases)


@dataclass(frozen=True)
class Times:
    """The times of an elector, and the duration of the lease at the quorum, in seconds."""

    lease: int
    renew: int
    retry: int
    granted: int

    @property
    def flags(self) -> list[str]:
        """The elector's flags."""
        return f"--lease-duration {self.lease} --renew-deadline {self.renew} --retry-period {self.retry}".split()


DEFAULT = Times(lease=15, renew=10, retry=2, granted=16)
SHORT = Times(lease=8, renew=5, retry=1, granted=9)
ENDLESS = Times(lease=15, renew=10, retry=1, granted=600)
"""The lease outlasts the test, so that only a release can explain a successor."""


class Elector(Program):
    """One run of an elector's program."""

    def __init__(self, name: str, log: Path, command: Sequence[str], environment: Mapping[str, str]) -> None:
        super().__init__(name, log)
        self._dead_at_s: float | None = None
        self.launch(command, environment)

    def kill(self) -> None:
        super().kill()
        self._dead_at_s = self._dead_at_s or time.monotonic()

    @property
    def entries(self) -> list[Entry]:
        """The log. A program that was killed has stopped believing when it was found dead, and no earlier."""
        return read_entries(self.output) + ([Entry("stopped", self._dead_at_s)] if self._dead_at_s else [])

    def logged(self, event: str, detail: str | None = None) -> Entry | None:
        """Return the first such entry, if any."""
        return next((one for one in self.entries if one.event == event and detail in (None, one.detail)), None)

    @property
    def believes(self) -> bool:
        """Whether the program has started to lead, and still runs and leads."""
        return self.is_running and bool(self.logged("started")) and not self.logged("stopped")

    def until(self, event: str, detail: str | None = None, timeout_s: float = PATIENCE_S) -> Entry:
        """Wait for an entry, and return it. Fail if the program exits without it."""

        def look() -> Entry | None:
            was_running, found = self.is_running, self.logged(event, detail)
            assert found or was_running, f"{self.name} exited before it logged {event}"
            return found

        found = until(f"{self.name} logs {event}", look, timeout_s, poll_s=0.05)
        assert found is not None
        return found
