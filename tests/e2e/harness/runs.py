"""When each process of a sample program ran, according to its own log.

A run lasts from the first line of a process to its last. Redis logs nothing while it works, so a run also lasts as long
as its process was seen alive. Both can only be too short, so a busy machine causes no false overlap.
"""

import contextlib
import os
import re
import select
import time
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from e2e.harness import kube
from e2e.harness.pod_logs import PodLogs, pod_of
from e2e.harness.reigns import Reign, boottime_ms, check_reigns
from support import pidfd

OWN = re.compile(r"\S+ stdout F (\d+) (\d+) (.*)")
REDIS = re.compile(r"\S+ stdout F (\d+):M (\d+ \w+ \d+ [\d:.]+) . (.*)")
"""Lines of the container runtime's log. The groups are the process, its own time, and its text."""
WORKS = "works"
"""What ledger and tally log every 20 ms."""
READY = "Ready to accept connections"


@dataclass(slots=True)
class Run:
    """One process of a program. Times are those of ``boottime_ms``.

    Attributes:
        name: The name of its workload.
        pid: Its number on this machine, or 0 if it had ended when its first line was read.
        said: The time at which it first logged each text.
    """

    name: str
    pod: str
    uid: str
    pid: int
    since_ms: float
    until_ms: float
    said: dict[str, float] = field(default_factory=dict)

    @property
    def ready_ms(self) -> float:
        """When it began to listen, or 0."""
        return next((at_ms for text, at_ms in list(self.said.items()) if text.startswith(READY)), 0.0)


def parse(line: str) -> tuple[int, float, str] | None:
    """Return the process, the Unix time in milliseconds and the text of a program's line. Containers log in UTC."""
    if found := OWN.match(line):
        return int(found[1]), float(found[2]), found[3]
    if found := REDIS.match(line):
        return int(found[1]), datetime.strptime(f"{found[2]}Z", "%d %b %Y %H:%M:%S.%f%z").timestamp() * 1000, found[3]
    return None


def _on_this_machine(uid: str, inner_pid: int) -> int:
    for pid in kube.processes_of(uid):
        with contextlib.suppress(OSError):
            is_it = re.search(rf"^NSpid:.*\s{inner_pid}$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
            if is_it and Path(f"/proc/{pid}/comm").read_text() != "catatonit\n":  # the sandbox is also a process 1
                return pid
    return 0


class Runs(PodLogs):
    """Follows the runs in a namespace. The name of a workload has no hyphen."""

    def __init__(self, namespace: str) -> None:
        super().__init__(namespace, "*")
        self._runs: dict[tuple[Path, int], Run] = {}
        self._alive: dict[int, Run] = {}
        self._boot_unix_ms = time.time() * 1000 - boottime_ms()

    def of(self, name: str) -> list[Run]:
        """Return the runs of a workload, sorted by start time."""
        return sorted((run for run in list(self._runs.values()) if run.name == name), key=lambda run: run.since_ms)

    def poll(self, timeout_s: float) -> None:
        """Wait for an exit or the timeout, then note who is alive, and read the new lines."""
        select.select(list(self._alive), [], [], timeout_s)
        before_ms = boottime_ms()
        for ended in select.select(list(self._alive), [], [], 0)[0]:
            del self._alive[ended]
            os.close(ended)
        for run in self._alive.values():
            run.until_ms = max(run.until_ms, before_ms)
        for path, line in self.read():
            if found := parse(line.decode(errors="replace")):
                self._note(path, *found)

    def _note(self, path: Path, inner_pid: int, unix_ms: float, text: str) -> None:
        at_ms = unix_ms - self._boot_unix_ms
        if (path, inner_pid) not in self._runs:
            pod, uid = pod_of(path)
            pid = _on_this_machine(uid, inner_pid)
            run = self._runs[path, inner_pid] = Run(pod.partition("-")[0], pod, uid, pid, at_ms, at_ms)
            if pid:
                with contextlib.suppress(ProcessLookupError):
                    self._alive[pidfd.of(pid)] = run
        run = self._runs[path, inner_pid]
        run.until_ms = max(run.until_ms, at_ms)
        run.said.setdefault(text, at_ms)

    def check(self) -> None:
        """Check that a program ran, and that no two runs of a workload overlap."""
        runs = list(self._runs.values())
        check_reigns(lambda: [Reign(run.name, run.pod, run.uid, 0, run.since_ms, run.until_ms) for run in runs])

    def summary(self) -> str:
        """Return the logs without their repeated lines, and the runs."""
        lines = [line for line in self.log().splitlines() if not re.search(rf" \d+ ({WORKS}$|has )", line)]
        runs = (f"{run.pod} ran from {run.since_ms:.0f} to {run.until_ms:.0f} ms" for run in list(self._runs.values()))
        return "\n".join((*lines, *runs))

    def close(self) -> None:
        """Close the logs, and stop watching processes."""
        super().close()
        for alive in self._alive:
            os.close(alive)
