"""Starts, restarts and stops a program for a test, and collects its output."""

import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from leaderlease.local import ports
from leaderlease.local.quorum import die_with_parent

STOP_S = 20.0
"""The timeout for a clean shutdown. It is not a performance limit."""


def free_ports(count: int) -> list[int]:
    """Return distinct free ports on 127.0.0.1 that no other test run will choose."""
    return [ports.free_ports() for _ in range(count)]


class Program:
    """A restartable child process. The kernel kills it when the thread that started it exits for any reason.

    Attributes:
        name: The name to use in messages.
        log: The file that collects the output of all runs.
        process: The most recent process, or None before the first start.
    """

    def __init__(self, name: str, log: Path) -> None:
        self.name = name
        self.log = log
        self.process: subprocess.Popen[bytes] | None = None

    def launch(
        self, command: Sequence[str], environment: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> None:
        """Start the program without waiting. By default, it inherits the test's environment."""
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
        """Whether the process is alive, even if a signal has paused it."""
        return self.process is not None and self.process.poll() is None

    @property
    def output(self) -> str:
        """The output of all runs of the program."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def tail(self, lines: int = 15) -> str:
        """Return the last ``lines`` lines of the program's output."""
        return "\n".join(self.output.splitlines()[-lines:])

    def signal(self, number: int) -> None:
        """Send a signal to the process."""
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        """Kill the process with SIGKILL, and wait for it to exit."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def exit_code(self) -> int:
        """Wait for the process to exit, and return its exit code. On timeout, kill it and fail the test."""
        assert self.process is not None
        try:
            return self.process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.name} did not exit:\n{self.tail(30)}") from None

    def stop(self) -> int:
        """Send SIGTERM, as Kubernetes does, and return the exit code, or 0 if the program was never started."""
        if self.process is None:
            return 0
        if self.is_running:
            self.signal(signal.SIGTERM)
        return self.exit_code()

    terminate = stop
