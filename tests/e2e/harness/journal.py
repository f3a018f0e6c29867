"""Reads the journals in which ``programs/app.py`` logs each response of its sidecar."""

import json
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from e2e.harness.reigns import Reign, boottime_ms, check_reigns, new_lines
from leaderlease.client.core.campaign import LATE
from leaderlease.sidecar.candidate import PAUSE_AFTER_YIELD_S

POLL_S = 0.02
TIMEOUT_S = 180.0
"""Long enough for the nodes to be installed again. It is not a limit for speed."""


@dataclass(frozen=True, slots=True)
class Line:
    """One line of an application's journal.

    Attributes:
        at: CLOCK_BOOTTIME in milliseconds, read after the sidecar's response.
        asked: The same clock, read before the request.
        kind: ``start``, ``answer`` or ``end``.
        until: The time until which the response guaranteed leadership, or 0 if it did not.
    """

    at: float
    pod: str
    uid: str
    node: str
    kind: str
    asked: float = 0.0
    status: int = 0
    believes: bool = False
    until: float = 0.0
    lease: str = ""
    term: int = 0
    leader: str = ""
    state: str = ""
    reason: str = ""
    is_stale: bool = False


@dataclass(slots=True)
class Journal:
    """Reads the journal files in one directory incrementally.

    Attributes:
        lines: All lines read so far. The lines of each file keep their order.
    """

    folder: Path
    lines: list[Line] = field(default_factory=list)
    latest: dict[str, Line] = field(default_factory=dict)
    _read: dict[Path, int] = field(default_factory=dict)

    def read(self) -> list[Line]:
        """Read and return the lines written since the last call."""
        new = [_line(text) for _, text in new_lines(self.folder, self._read)]
        new.sort(key=lambda line: line.at)
        self.lines += new
        self.latest.update((line.uid, line) for line in new)
        return new

    def leader(self) -> Line | None:
        """Return the latest journal line of the pod that currently considers itself the leader, or None."""
        self.read()
        now = boottime_ms()
        return next((line for line in self.latest.values() if line.believes and line.until > now), None)

    def wait(self, what: str, is_it: Callable[[Line], bool]) -> Line:
        """Wait for the first unread line that satisfies ``is_it``, and return it.

        Raises:
            AssertionError: No such line arrived in time. The message shows the latest line of every pod.
        """
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            for line in self.read():
                if is_it(line):
                    return line
            if time.monotonic() > deadline:
                shown = "\n".join(map(str, self.latest.values()))
                raise AssertionError(f"timed out after {TIMEOUT_S:g} s: {what}; latest entry of each pod:\n{shown}")
            time.sleep(POLL_S)

    def next_reign(self, term: int) -> Line:
        """Wait for the first journal line from a leader whose term is higher than ``term``."""
        return self.wait(f"a leader of a term after {term}", lambda line: line.believes and line.term > term)

    def reigns(self) -> list[Reign]:
        """Return all periods of leadership, sorted by start time."""
        self.read()
        by_pod: dict[str, list[Line]] = {}
        for line in self.lines:
            by_pod.setdefault(line.uid, []).append(line)
        return sorted((one for lines in by_pod.values() for one in _reigns(lines)), key=lambda one: one.since_ms)

    def check(self) -> list[Reign]:
        """Check overlap and terms, and return the reigns."""
        return check_reigns(self.reigns)

    def leaderless_ms(self, since_ms: float, until_ms: float) -> list[tuple[float, float]]:
        """Return the periods without a leader in a time range, as (start, length)."""
        gaps, covered = [], since_ms
        for reign in self.reigns():
            if reign.until_ms <= since_ms:
                continue
            start = min(reign.since_ms, until_ms)
            if start > covered:
                gaps.append((covered, start - covered))
            covered = max(covered, reign.until_ms)
        if covered < until_ms:
            gaps.append((covered, until_ms - covered))
        return gaps

    def terms(self, since_ms: float = 0.0) -> list[int]:
        """Return the distinct terms that were held after ``since_ms``, in chronological order."""
        found = [r.term for r in self.reigns() if r.until_ms > since_ms]
        return list(dict.fromkeys(found))


def _reigns(lines: Sequence[Line]) -> list[Reign]:
    """Return the reigns in the journal of one pod."""
    found: list[Reign] = []
    last_of_term: dict[int, tuple[Reign, int]] = {}
    for place, line in enumerate(lines):
        if found and not (line.believes and line.term == found[-1].term):
            # This includes a start line: the previous process is dead, so it no longer acts as the leader.
            found[-1].until_ms = min(found[-1].until_ms, line.at)
        if line.believes and line.until > line.at:  # ignore a response that had expired on arrival
            if not found or line.at >= found[-1].until_ms:
                found.append(Reign(line.lease, line.pod, line.uid, line.term, line.at, line.until))
            found[-1].until_ms = max(found[-1].until_ms, line.until)
            last_of_term[line.term] = (found[-1], place)
    for reign, place in last_of_term.values():
        reign.is_lost = _is_lost(lines[place], lines[place + 1 :])
    return found


def _is_lost(last: Line, later: Sequence[Line]) -> bool:
    """Return whether the sidecar's later responses show that it lost the lease instead of stepping down.

    After losing the lease, a sidecar reports the reason only briefly before it campaigns again. After stepping down, it
    waits longer.
    """
    for line in later:
        if not line.status or line.state == "starting":
            return False
        if line.reason == LATE:
            return True
        if line.at > last.asked + PAUSE_AFTER_YIELD_S * 1000:
            return False
        if (line.believes and line.term != last.term) or line.state == "waiting":
            return True
    return False


def _line(text: bytes) -> Line:
    fields = json.loads(text)
    known = {name: fields[name] for name in Line.__dataclass_fields__ if fields.get(name) is not None}
    if fields.get("believes") and fields.get("until") is None:
        known["until"] = float("inf")
    return Line(**known)
