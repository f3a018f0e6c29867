"""Measures CPU starvation and node readiness from outside the processes, to check the availability guarantee.

A pause is a period in which a thread waited for a CPU, or in which the hypervisor withheld a CPU. A process that blocks
its own event loop, by computation or in a system call, is not paused, so the guarantee still applies.
"""

import contextlib
import math
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Self

from support.processes import boot_ms
from support.promise import Down, Pause, Stall
from support.vanishing import GONE

MACHINE = "the machine"
"""The name for pauses of the whole machine, which affect every process."""
PERIOD_S = 0.1
PAUSE_MIN_MS = 10.0
"""The shortest pause that is recorded. Shorter waits accumulate until they reach this length."""
READY_PERIOD_S = 0.2
NICE = -15
"""The nice value of the measuring thread, if it has permission to set it."""
TICK_MS = 1000 / os.sysconf("SC_CLK_TCK")


class Repeating:
    """Calls ``look`` repeatedly in a background thread during a ``with`` block, and once more when the block exits."""

    def __init__(self, period_s: float) -> None:
        self._period_s = period_s
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()

    def look(self) -> None:
        """Take one sample."""
        raise NotImplementedError

    def _run(self) -> None:
        with contextlib.suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICE)
        self.look()
        while not self._stop.wait(self._period_s):
            self.look()
        self.look()


@dataclass(frozen=True)
class Watched:
    """A monitored process, with the name that ``Trouble`` records use for it.

    Attributes:
        writes_journal: The process is a test program that writes files from its event loop. Its disk waits count as
            pauses.
    """

    name: str
    writes_journal: bool = False


@dataclass
class _Counters:
    """A set of wait-time counters that advance concurrently, such as one for each thread of a process."""

    last_ms: dict[str, float] = field(default_factory=dict)
    pending_ms: float = 0.0

    def take(self, now_ms: dict[str, float]) -> float:
        """Record new readings of the CPU wait counters, and return the largest increase of any counter in milliseconds.

        An increase below ``PAUSE_MIN_MS`` is carried over to the next call, and 0 is returned. A counter that is read
        for the first time has no increase.
        """
        self.pending_ms += max((now - self.last_ms.get(key, now) for key, now in now_ms.items()), default=0.0)
        self.last_ms = now_ms
        length_ms = self.pending_ms if self.pending_ms >= PAUSE_MIN_MS else 0.0
        self.pending_ms -= length_ms
        return length_ms


class _Thread(NamedTuple):
    """A thread's total CPU time and CPU wait time, and whether it is runnable, or blocked on a disk or by strace."""

    id: str
    ran_ms: float
    waited_ms: float
    is_runnable: bool
    is_blocked: bool


class Witness(Repeating):
    """Records pauses and disk stalls of processes, including those that are killed later.

    Args:
        processes: Returns the processes to monitor now, by PID.
    """

    def __init__(self, processes: Callable[[], Mapping[int, Watched]]) -> None:
        super().__init__(PERIOD_S)
        self.troubles: list[Pause | Stall] = []
        self._processes = processes
        self._ran_ms: dict[str, float] = {}
        self._waits: dict[int, _Counters] = {}
        self._runnable: dict[int, dict[str, float]] = {}
        """For each PID, the threads that were runnable at the last sample, and since when each has not run."""
        self._stolen = _Counters()
        self._looked_ms = boot_ms()

    def look(self) -> None:
        """Record the pauses and disk stalls since the last sample. The kernel counts a wait only after it ends."""
        before_ms, self._looked_ms = self._looked_ms, boot_ms()
        self._note(MACHINE, self._stolen.take(_stolen_ms()))
        for pid, watched in self._processes().items():
            threads = list(_threads(pid))
            # Every thread counts, because it may hold the GIL while it waits.
            waits_ms = {thread.id: thread.waited_ms for thread in threads}
            self._note(watched.name, self._waits.setdefault(pid, _Counters()).take(waits_ms))
            self._follow_runnable(pid, watched.name, threads)
            blocked = {thread.id for thread in threads if thread.is_blocked}
            if blocked - {str(pid)}:
                self.troubles.append(Stall(watched.name, before_ms, self._looked_ms))
            if watched.writes_journal and str(pid) in blocked:
                self.troubles.append(Pause(watched.name, before_ms, self._looked_ms))
            self._ran_ms |= {thread.id: thread.ran_ms for thread in threads}

    def _follow_runnable(self, pid: int, name: str, threads: list[_Thread]) -> None:
        """Remember the runnable threads, and record the last wait of those that ended, whose counters are gone."""
        before = self._runnable.get(pid, {})
        for ended in before.keys() - {thread.id for thread in threads}:
            self.troubles.append(Pause(name, before[ended], self._looked_ms))
        self._runnable[pid] = {}
        for thread in threads:
            if thread.is_runnable:
                still_waits = thread.id in before and thread.ran_ms == self._ran_ms[thread.id]
                self._runnable[pid][thread.id] = before[thread.id] if still_waits else self._looked_ms

    def _note(self, name: str, length_ms: float) -> None:
        if length_ms:
            now_ms = boot_ms()
            self.troubles.append(Pause(name, now_ms - length_ms, now_ms))


def _threads(pid: int) -> Iterator[_Thread]:
    threads = []
    with contextlib.suppress(*GONE):
        threads = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208  (see _read)
    for thread in threads:
        with contextlib.suppress(*GONE):
            ran_ns, waited_ns, _ = _read(f"/proc/{pid}/task/{thread}/schedstat").split()
            state = _read(f"/proc/{pid}/task/{thread}/stat").rpartition(b")")[2][1:2]
            yield _Thread(thread, int(ran_ns) / 1e6, int(waited_ns) / 1e6, state == b"R", state in (b"D", b"t"))


def _read(path: str) -> bytes:
    """Read a short file without pathlib, which is several times slower. This runs a thousand times per second."""
    file = os.open(path, os.O_RDONLY)
    try:
        return os.read(file, 1024)
    finally:
        os.close(file)


def _stolen_ms() -> dict[str, float]:
    """Return the steal time of each CPU."""
    _, *rows = (line.split() for line in Path("/proc/stat").read_text().splitlines() if line.startswith("cpu"))
    return {row[0]: int(row[8]) * TICK_MS for row in rows}


class Readiness(Repeating):
    """Records the first and last time at which each process of a node was ready.

    In between, the node counts as running, even if it reports that it is not ready.

    Args:
        name: The name of the node.
        ask: Returns the node's PID if it is ready now, or 0.
    """

    def __init__(self, name: str, ask: Callable[[], int]) -> None:
        super().__init__(READY_PERIOD_S)
        self._name = name
        self._ask = ask
        self._lives: dict[int, tuple[float, float]] = {}

    def look(self) -> None:
        """Check the node's readiness once."""
        asked_ms = boot_ms()
        if pid := self._ask():
            first_ms = self._lives[pid][0] if pid in self._lives else boot_ms()
            self._lives[pid] = (first_ms, max(first_ms, asked_ms))

    def downs(self) -> list[Down]:
        """Return the periods in which the node was not running."""
        edges = [-math.inf, *(edge for life in sorted(self._lives.values()) for edge in life), math.inf]
        return [Down(self._name, since, until) for since, until in zip(edges[::2], edges[1::2], strict=True)]
