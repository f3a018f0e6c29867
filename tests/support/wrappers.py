"""Starts `leaderlease run` with a real child process, and observes both from outside."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import leaderlease
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.vanishing import GONE, of_threads
from support.waiting import PATIENCE_S

WORKER = Path(__file__).with_name("working_command.py")
SHELL = ("bash", "-c")
"""The shell for scripts with traps. dash loses signals while a program that it is starting shares its memory."""
WIDE_MARGIN = ("--duration", "40s")
"""Options under which SIGKILL is due 2 s before the validity ends. docs/run.md advises this for a busy machine."""


def worked(path: Path, term: int | None = None) -> list[tuple[int, float]]:
    """Return the (term, time) pairs that worker processes have logged, optionally filtered by ``term``."""
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    found = [(int(a), float(b)) for a, b in (line.split() for line in lines if line.count(" ") == 1)]
    return [line for line in found if term in (None, line[0])]


def children(pid: int) -> list[int]:
    """Return the PIDs of a process's children that have not been reaped."""
    return [int(child) for listed in of_threads(pid, "children").values() for child in listed.split()]


def descendants(pid: int) -> list[int]:
    """Return the PIDs of all descendants of a process."""
    return [found for child in children(pid) for found in (child, *descendants(child))]


def is_alive(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except GONE:
        return False


class Runs:
    """Starts the `leaderlease run` processes of one test, and cleans them up."""

    def __init__(self, quorum: Quorum, lease: str, directory: Path) -> None:
        self.quorum = quorum
        self.lease = lease
        self.directory = directory
        self.processes: list[subprocess.Popen[str]] = []
        self.program: tuple[str, ...] = ("-m", "leaderlease")

    def start(self, *command: object, options: tuple[str, ...] = (), **attributes: Any) -> subprocess.Popen[str]:
        """Start ``leaderlease run`` with the given command, and return the process.

        The lease is long, unless ``options`` or a declaration give it another duration.
        """
        lease = ("--lease", self.lease, "--duration", LONG_LEASE)
        process = subprocess.Popen(
            [sys.executable, *self.program, "run", *lease, *options, "--", *map(str, command)],
            env={**os.environ, "LEADERLEASE_ENDPOINTS": ",".join(self.quorum.endpoints)},
            text=True,
            **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **attributes},
        )
        self.processes.append(process)
        return process

    def worker(self, path: Path, *words: str, options: tuple[str, ...] = ()) -> subprocess.Popen[str]:
        """Start a wrapper whose CMD logs the times at which it runs."""
        return self.start(sys.executable, "-S", WORKER, path, *words, options=options)

    def ask(self, work: Callable[[leaderlease.Client], Any]) -> Any:
        """Run ``work`` with a new SDK client, and return the result."""

        async def asked() -> Any:
            async with leaderlease.connect(self.quorum.endpoints) as client:
                return await work(client)

        return asyncio.run(asked())

    def declare(self, **fields: Any) -> None:
        """Declare the test's lease, by default as a long one."""
        self.ask(lambda client: client.declare(self.lease, **{"duration": LONG_LEASE, **fields}))

    def holder(self) -> str:
        """Return the name of the holder of the test's lease, or an empty string."""
        info = self.ask(lambda client: client.get(self.lease))
        return info.holder.name if info is not None and info.holder is not None and info.state == "held" else ""

    def close(self) -> None:
        """Kill all remaining wrappers, including paused ones."""
        for process in self.processes:
            if process.poll() is None:
                process.send_signal(signal.SIGCONT)
                process.kill()
            process.communicate(timeout=PATIENCE_S)


def end(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Wait for a wrapper to exit, and return its exit code, stdout and stderr."""
    out, err = process.communicate(timeout=PATIENCE_S)
    return process.returncode, out, err


def next_line(process: subprocess.Popen[str]) -> str:
    """Return CMD's next output line. On timeout, kill the wrapper and fail with its stderr."""
    assert process.stdout is not None
    timer = threading.Timer(PATIENCE_S, process.kill)
    timer.start()
    try:
        line = process.stdout.readline()
    finally:
        timer.cancel()
    assert line, f"no line; standard error: {process.stderr.read() if process.stderr is not None else ''}"
    return line.rstrip("\n")


def signal_nodes(quorum: Quorum, number: int) -> None:
    """Send a signal to every node."""
    for node in quorum.nodes:
        node.signal(number)
