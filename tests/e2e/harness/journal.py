"""Reads the journals that the applications of a scenario write, and runs the checkers on them.

``support.checkers`` works with nonces, but applications do not see them. So each uninterrupted period of a pod's
leadership counts as one nonce. The token check uses the pod instead, because a sidecar may resume its term after a
restart.
"""

import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from leaderlease.client.core.campaign import LATE
from leaderlease.sidecar.candidate import PAUSE_AFTER_YIELD_S
from support.checkers.belief import belief_intervals, check_belief
from support.checkers.history import Event, Kind
from support.checkers.terms import check_tokens

POLL_S = 0.02


def boottime_ms() -> float:
    """Read the clock that this process shares with all pods."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


def new_lines(folder: Path, offsets: dict[Path, int]) -> Iterator[tuple[Path, bytes]]:
    """Yield the complete lines of each JSONL file after its offset, and advance the offset."""
    for path in sorted(folder.glob("*.jsonl")):
        with path.open("rb") as file:
            file.seek(offsets.get(path, 0))
            data = file.read()
        complete = data[: data.rfind(b"\n") + 1]
        offsets[path] = offsets.get(path, 0) + len(complete)
        for line in complete.splitlines():
            yield path, line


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
class Reign:
    """An uninterrupted period in which one pod considered itself the leader."""

    lease: str
    pod: str
    uid: str
    node: str
    term: int
    since_ms: float
    until_ms: float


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

    def wait(self, what: str, is_it: Callable[[Line], bool], timeout_s: float) -> Line:
        """Wait for the first unread line that satisfies ``is_it``, and return it.

        Raises:
            AssertionError: No such line arrived in time. The message shows the latest line of every pod.
        """
        deadline = time.monotonic() + timeout_s
        while True:
            for line in self.read():
                if is_it(line):
                    return line
            if time.monotonic() > deadline:
                shown = "\n".join(map(str, self.latest.values()))
                raise AssertionError(f"timed out after {timeout_s:g} s: {what}; latest entry of each pod:\n{shown}")
            time.sleep(POLL_S)

    def next_reign(self, term: int, timeout_s: float) -> Line:
        """Wait for the first journal line from a leader whose term is higher than ``term``."""
        return self.wait(f"a leader of a term after {term}", lambda line: line.believes and line.term > term, timeout_s)

    # --- judgement -------------------------------------------------------------------------------------------

    def reigns(self) -> list[Reign]:
        """Return all periods of leadership, sorted by start time."""
        self.read()
        events, who = self._events()
        found = []
        for interval in belief_intervals(events):
            line = who[interval.nonce]
            found.append(
                Reign(
                    interval.lease, line.pod, line.uid, line.node, interval.term, interval.since_ms, interval.until_ms
                )
            )
        return sorted(found, key=lambda reign: reign.since_ms)

    def tenures(self) -> Iterator[tuple[Line, Line, Line | None]]:
        """Yield the first and last journal line that each pod wrote as the leader of each term.

        The third item of each tuple is the pod's next line if it lost the lease, and None otherwise.
        """
        self.read()
        by_pod: dict[str, list[Line]] = {}
        for line in self.lines:
            by_pod.setdefault(line.uid, []).append(line)
        for lines in by_pod.values():
            places: dict[int, list[int]] = {}
            for place, line in enumerate(lines):
                if line.believes:
                    places.setdefault(line.term, []).append(place)
            for found in places.values():
                last, *later = lines[found[-1] :]
                yield lines[found[0]], last, later[0] if _is_lost(last, later) else None

    def check(self) -> None:
        """Check that no two leaders overlapped and that terms increased.

        Raises:
            Violation: Two pods considered themselves the leader at the same time, or terms did not increase.
        """
        self.read()
        # The holder can change between the reads of two files. A second read completes the history up to this time.
        until_ms = max((line.at for line in self.lines), default=0.0)
        self.read()
        events = [event for event in self._events()[0] if event.at_ms <= until_ms]
        check_belief(events)
        seen: set[tuple[str, str, int]] = set()
        grants = []
        for event in events:
            key = (event.lease, event.nonce.split("/")[0], event.term)
            if event.kind is Kind.BELIEVE and key not in seen:
                seen.add(key)
                grants.append(Event(event.at_ms, Kind.BELIEVE, event.lease, f"{key[1]}/{event.term}", event.term))
        check_tokens(grants)

    def leaderless_ms(self, since_ms: float, until_ms: float, lease: str | None = None) -> list[tuple[float, float]]:
        """Return the periods without a leader in a time range, as (start, length)."""
        gaps, covered = [], since_ms
        for reign in self.reigns():
            if (lease is not None and reign.lease != lease) or reign.until_ms <= since_ms:
                continue
            start = min(reign.since_ms, until_ms)
            if start > covered:
                gaps.append((covered, start - covered))
            covered = max(covered, reign.until_ms)
        if covered < until_ms:
            gaps.append((covered, until_ms - covered))
        return gaps

    def terms(self, since_ms: float = 0.0, lease: str | None = None) -> list[int]:
        """Return the distinct terms that were held after ``since_ms``, in chronological order."""
        found = [r.term for r in self.reigns() if r.until_ms > since_ms and lease in (None, r.lease)]
        return list(dict.fromkeys(found))

    def _events(self) -> tuple[list[Event], dict[str, Line]]:
        events: list[Event] = []
        who: dict[str, Line] = {}
        by_pod: dict[tuple[str, str], list[Line]] = {}
        for line in self.lines:
            by_pod.setdefault((line.uid, line.lease if line.kind == "answer" else ""), []).append(line)
        for (uid, lease), lines in by_pod.items():
            if lease:
                marks = by_pod.get((uid, ""), [])
                events += _beliefs(sorted([*lines, *marks], key=lambda line: line.at), who, lease)
        return sorted(events, key=lambda event: event.at_ms), who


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
        if line.believes or line.state == "waiting":
            return True
    return False


def _beliefs(lines: Iterable[Line], who: dict[str, Line], lease: str) -> list[Event]:
    events: list[Event] = []
    stint, nonce, until, term = 0, "", 0.0, 0
    for line in lines:
        if not line.believes:
            # This includes a start line: the previous process is dead, so it no longer acts as the leader.
            if nonce:
                events.append(Event(line.at, Kind.UNBELIEVE, lease, nonce, term))
            nonce = ""
        elif line.until > line.at:  # ignore a response that had expired on arrival
            if nonce and (line.at >= until or line.term != term):
                nonce = ""
            if nonce:
                if line.until > until:
                    events.append(Event(line.at, Kind.RENEWED, lease, nonce, term, line.until))
            else:
                stint, term = stint + 1, line.term
                nonce = f"{line.uid}/{lease}/{term}/{stint}"
                who[nonce] = line
                events.append(Event(line.at, Kind.BELIEVE, lease, nonce, term, line.until))
            until = max(until, line.until)
    return events


def _line(text: bytes) -> Line:
    fields = json.loads(text)
    known = {name: fields[name] for name in Line.__dataclass_fields__ if fields.get(name) is not None}
    if fields.get("believes") and fields.get("until") is None:
        known["until"] = float("inf")
    return Line(**known)
