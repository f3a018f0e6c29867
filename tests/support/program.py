"""A program that a test starts: its log, its lives one after the other, and the end of each."""

import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from leaderlease.local import ports
from leaderlease.local.quorum import die_with_parent

STOP_S = 20.0
"""For an orderly end; nothing is measured by it."""


def free_ports(count: int) -> list[int]:
    """Return different ports of 127.0.0.1 on which nobody listens, and which no other test run will choose."""
    return [ports.free_ports() for _ in range(count)]


class Program:
    """One program. The kernel ends it with the thread that started it, however that ends.

    Attributes:
        name: For messages.
        log: Where the output of all lives goes.
        process: The latest life; None before the first.
    """

    def __init__(self, name: str, log: Path) -> None:
        self.name = name
        self.log = log
        self.process: subprocess.Popen[bytes] | None = None

    def launch(
        self, command: Sequence[str], environment: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> None:
        """Start it, and do not wait; without ``environment`` it has that of the test."""
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                list(command),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=cwd,
                env=environment,
                start_new_session=True,
                preexec_fn=die_with_parent(),
            )

    @property
    def is_running(self) -> bool:
        """Tell whether it lives, also while it is stopped by a signal."""
        return self.process is not None and self.process.poll() is None

    @property
    def output(self) -> str:
        """All that it has printed in all lives."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def tail(self, lines: int = 15) -> str:
        """Return the end of its output."""
        return "\n".join(self.output.splitlines()[-lines:])

    def signal(self, number: int) -> None:
        """Send a signal."""
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        """End it as a power loss would."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def exit_code(self) -> int:
        """Wait for its end; one that does not come is forced, and fails the test."""
        assert self.process is not None
        try:
            return self.process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.name} did not exit:\n{self.tail(30)}") from None

    def stop(self) -> int:
        """Ask it to end, as Kubernetes does, and return its exit code; 0 where it was never started."""
        if self.process is None:
            return 0
        if self.is_running:
            self.signal(signal.SIGTERM)
        return self.exit_code()

    terminate = stop
