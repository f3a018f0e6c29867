"""Measures, from outside, what the promise depends on: which process got no CPU time, and when nodes were ready.

A pause is time in which the kernel kept a thread waiting for a processor, or the hypervisor took one away. A process
that blocks its own event loop, by work or by a system call, has no pause, so that excuses no loss.
"""

import contextlib
import math
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Self

from support.processes import boot_ms
from support.promise import Down, Pause, Stall

MACHINE = "the machine"
"""Its pauses are pauses of every process."""
PERIOD_S = 0.1
PAUSE_MIN_MS = 10.0
"""Shorter waits are added up until they reach this."""
READY_PERIOD_S = 0.2
NICE = -15
"""Of the measuring thread, where that is allowed."""
TICK_MS = 1000 / os.sysconf("SC_CLK_TCK")


class Repeating:
    """Calls ``look`` in a thread of its own during a ``with`` block, and once more at its end."""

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
    """A process, as troubles name it.

    Attributes:
        writes_journal: It is a program of the tests that writes files from its event loop; those waits are pauses.
    """

    name: str
    writes_journal: bool = False


@dataclass
class _Counters:
    """Counters of waiting time that run side by side, such as those of a process's threads."""

    last_ms: dict[str, float] = field(default_factory=dict)
    pending_ms: float = 0.0

    def take(self, now_ms: dict[str, float]) -> float:
        """Return the length of the pause that ends now, or 0. A counter's first reading is only its start."""
        self.pending_ms += max((now - self.last_ms.get(key, now) for key, now in now_ms.items()), default=0.0)
        self.last_ms = now_ms
        length_ms = self.pending_ms if self.pending_ms >= PAUSE_MIN_MS else 0.0
        self.pending_ms -= length_ms
        return length_ms


class Witness(Repeating):
    """Records pauses and disk stalls of processes, also of those that are killed later.

    Args:
        processes: Returns those to watch at present, by process id.

    Attributes:
        foreign: From when until when all other processes of the machine have used how many milliseconds of CPU time.
    """

    def __init__(self, processes: Callable[[], Mapping[int, Watched]]) -> None:
        super().__init__(PERIOD_S)
        self.troubles: list[Pause | Stall] = []
        self.foreign: list[tuple[float, float, float]] = []
        self._processes = processes
        self._ran_ms: dict[str, float] = {}
        self._busy_ms = _machine_ms()[0]
        self._waits: dict[int, _Counters] = {}
        self._stolen = _Counters()
        self._looked_ms = boot_ms()

    def look(self) -> None:
        """Record what has happened since the last sample. The kernel adds a wait to its counter when the wait ends."""
        before_ms, self._looked_ms = self._looked_ms, boot_ms()
        busy_ms, stolen_ms = _machine_ms()
        foreign_ms, self._busy_ms = busy_ms - self._busy_ms, busy_ms
        self._note(MACHINE, self._stolen.take(stolen_ms))
        for pid, watched in self._processes().items():
            threads = list(_threads(pid))
            # Any thread counts, because it may hold the interpreter's lock while it waits.
            waits_ms = {thread.id: thread.waited_ms for thread in threads}
            self._note(watched.name, self._waits.setdefault(pid, _Counters()).take(waits_ms))
            blocked = {thread.id for thread in threads if thread.is_blocked}
            if blocked - {str(pid)}:
                self.troubles.append(Stall(watched.name, before_ms, self._looked_ms))
            if watched.writes_journal and str(pid) in blocked:
                self.troubles.append(Pause(watched.name, before_ms, self._looked_ms))
            for thread in threads:
                foreign_ms -= thread.ran_ms - self._ran_ms.get(thread.id, thread.ran_ms)
                self._ran_ms[thread.id] = thread.ran_ms
        self.foreign.append((before_ms, self._looked_ms, foreign_ms))

    def caused_by_others(self) -> list[Pause | Stall]:
        """Return the troubles without the time for which the watched processes only kept each other waiting."""

        def shortened(pause: Pause) -> Pause:
            used_ms = sum(ms for since, until, ms in self.foreign if since < pause.until_ms and until > pause.since_ms)
            return replace(pause, since_ms=max(pause.since_ms, pause.until_ms - max(0.0, used_ms)))

        return [shortened(one) if isinstance(one, Pause) and one.who != MACHINE else one for one in self.troubles]

    def _note(self, name: str, length_ms: float) -> None:
        if length_ms:
            now_ms = boot_ms()
            self.troubles.append(Pause(name, now_ms - length_ms, now_ms))


class _Thread(NamedTuple):
    """Its total times on a processor and waiting for one, and whether a disk, or strace in place of one, holds it."""

    id: str
    ran_ms: float
    waited_ms: float
    is_blocked: bool


def _threads(pid: int) -> Iterator[_Thread]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208  (see _read)
            ran_ns, waited_ns, _ = _read(f"/proc/{pid}/task/{thread}/schedstat").split()
            state = _read(f"/proc/{pid}/task/{thread}/stat").rpartition(b")")[2][1:2]
            yield _Thread(thread, int(ran_ns) / 1e6, int(waited_ns) / 1e6, state in (b"D", b"t"))


def _read(path: str) -> bytes:
    """Read a short file. This runs a thousand times a second, and pathlib would take several times as long."""
    file = os.open(path, os.O_RDONLY)
    try:
        return os.read(file, 1024)
    finally:
        os.close(file)


def _machine_ms() -> tuple[float, dict[str, float]]:
    """Return the CPU time of all processes together, and the time for which the hypervisor took each processor."""
    total, *rows = (line.split() for line in Path("/proc/stat").read_text().splitlines() if line.startswith("cpu"))
    return sum(map(int, total[1:4])) * TICK_MS, {row[0]: int(row[8]) * TICK_MS for row in rows}


class Readiness(Repeating):
    """Records when each process of a node was ready for the first and for the last time.

    In between, the node counts as running, whatever it says about itself.

    Args:
        name: Of the node.
        ask: Returns the id of the node's process if that is ready now, else 0.
    """

    def __init__(self, name: str, ask: Callable[[], int], period_s: float = READY_PERIOD_S) -> None:
        super().__init__(period_s)
        self._name = name
        self._ask = ask
        self._lives: dict[int, tuple[float, float]] = {}

    def look(self) -> None:
        """Ask once."""
        asked_ms = boot_ms()
        if pid := self._ask():
            first_ms = self._lives[pid][0] if pid in self._lives else boot_ms()
            self._lives[pid] = (first_ms, max(first_ms, asked_ms))

    def downs(self) -> list[Down]:
        """Return the times before, between and after the node's lives."""
        edges = [-math.inf, *(edge for life in sorted(self._lives.values()) for edge in life), math.inf]
        return [Down(self._name, since, until) for since, until in zip(edges[::2], edges[1::2], strict=True)]
