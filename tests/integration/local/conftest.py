"""Fixtures that run commands such as ``dev`` and ``demo`` as subprocesses, and detect leftover processes and files."""

import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease.errors import ConfigError
from leaderlease.local.quorum import LocalQuorum  # noqa: TID251
from support.program import Program
from support.waiting import until


class Command(Program):
    """A ``leaderlease`` subprocess. The process and its children create their temporary files under ``folder``."""

    def __init__(self, folder: Path, *arguments: str, **variables: str) -> None:
        super().__init__(arguments[0], folder / f"output-{len(list(folder.glob('output-*')))}")
        self.scratch = folder / "tmp"
        self.scratch.mkdir(exist_ok=True)
        # Descendants inherit this variable, so they can be found after their parent exits.
        self.mark = f"LL_TEST_MARK={folder}"
        environment = {**os.environ, "TMPDIR": str(self.scratch), "LL_TEST_MARK": str(folder), **variables}
        self.launch([sys.executable, "-m", "leaderlease", *arguments], environment)

    def processes(self) -> list[int]:
        """Return the PIDs of the command and its descendants that are still running."""
        found = []
        for entry in Path("/proc").iterdir():
            try:
                if entry.name.isdigit() and self.mark.encode() in (entry / "environ").read_bytes().split(b"\0"):
                    found.append(int(entry.name))
            except OSError:
                continue
        return found

    def said(self, text: str) -> None:
        """Wait until the command has printed the text."""
        until(f"it prints {text!r}", lambda: text in self.output or not self.is_running)
        assert text in self.output

    def end(self, number: int = signal.SIGTERM) -> int:
        """Send a signal and return the exit code."""
        self.signal(number)
        return self.exit_code()

    def leaves_nothing(self) -> None:
        """Assert that no processes or temporary files remain."""
        until("its processes are gone", lambda: not self.processes())
        assert list(self.scratch.iterdir()) == []


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Callable[..., Command]]:
    """A function that starts commands. Their remaining processes are killed after the test."""
    started: list[Command] = []

    def start(*arguments: str, **variables: str) -> Command:
        started.append(Command(tmp_path, *arguments, **variables))
        return started[-1]

    yield start
    for one in started:
        for pid in one.processes():
            os.kill(pid, signal.SIGKILL)
        one.exit_code()


@pytest.fixture
def first_port(tmp_path: Path) -> int:
    """Return a base port for which all the ports that ``dev`` needs are free."""
    for _ in range(100):
        port = LocalQuorum(tmp_path / "unused", 1).nodes[0].client_port
        try:
            LocalQuorum(tmp_path / "unused", 3, first_port=port).check_ports()
        except ConfigError:
            continue
        return port
    raise AssertionError("no free ports")
