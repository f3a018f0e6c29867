"""The event history of a test run, merged from the log files of all processes and ordered by a common clock."""

import json
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path


class Violation(AssertionError):
    """A history that the protocol forbids, or that has nothing to check. The message names the property."""


class Kind(StrEnum):
    """The type of an event.

    - ASKED: a candidate started to request the lease with this nonce.
    - DENIED, UNKNOWN: the outcome that the candidate received.
    - BELIEVE, RENEWED: a holder considers its lease valid until ``until_ms``.
    - UNBELIEVE: the holder stopped on its own.
    - WOKE: a holder's process resumed after a pause. ``until_ms`` is ``at_ms`` plus the remaining validity.
    - WRITE: the fenced resource accepted a write.
    - CHOSEN: a node reported this holder as chosen.
    """

    ASKED = "asked"
    BELIEVE = "believe"
    RENEWED = "renewed"
    UNBELIEVE = "unbelieve"
    WRITE = "write"
    CHOSEN = "chosen"
    DENIED = "denied"
    UNKNOWN = "unknown"
    WOKE = "woke"


@dataclass(frozen=True, slots=True)
class Event:
    """One event in a history.

    Attributes:
        at_ms: CLOCK_BOOTTIME of the machine on which all processes ran.
        until_ms: The end of the validity, on the same clock. Set for BELIEVE, RENEWED and WOKE.
        node: The reporting node. Set for CHOSEN.
        began_ms: When the node was asked who holds the lease. Set for CHOSEN.
    """

    at_ms: float
    kind: Kind
    lease: str
    nonce: str = ""
    term: int = 0
    until_ms: float = 0.0
    node: str = ""
    began_ms: float = 0.0


def read_history(files: Iterable[Path]) -> list[Event]:
    """Merge JSON Lines files into one history, sorted by time.

    An incomplete last line, left by a process that was killed while writing, is ignored. A lease can get a new holder
    between the reads of two files, so each file is read again for new UNBELIEVE events.
    """
    lines = {path: _whole_lines(path) for path in files}
    added = [line for path, known in lines.items() for line in _whole_lines(path)[len(known) :]]
    events = [parse_event(line) for known in lines.values() for line in known]
    events += [event for event in map(parse_event, added) if event.kind is Kind.UNBELIEVE]
    return sorted(events, key=lambda event: event.at_ms)


def _whole_lines(path: Path) -> list[str]:
    return path.read_text().split("\n")[:-1]


def parse_event(line: str | bytes) -> Event:
    """Parse one JSON line into an event."""
    fields = json.loads(line)
    names = {name: sys.intern(fields[name]) for name in ("lease", "nonce") if name in fields}  # repeated in many lines
    return Event(**{**fields, **names, "kind": Kind(fields["kind"])})


def by_lease(history: Iterable[Event], *kinds: Kind) -> dict[str, list[Event]]:
    """Return the events of the given kinds, grouped by lease and sorted by time."""
    found: dict[str, list[Event]] = {}
    for event in sorted(history, key=lambda event: event.at_ms):
        if event.kind in kinds:
            found.setdefault(event.lease, []).append(event)
    return found


def require_events(history: Sequence[Event], check: str, *kinds: Kind) -> None:
    """Keep ``check`` from passing on a history in which it has nothing to look at.

    Raises:
        Violation: No event is of one of these kinds.
    """
    if not any(event.kind in kinds for event in history):
        raise Violation(f"{check}: nothing to check, because the history has no {' or '.join(kinds)} event")


def show(history: Iterable[Event], last: int = 60) -> str:
    """Format the last events of a history, one per line, omitting writes and repeated reports."""
    told: set[tuple[Kind, str, str, int, str]] = set()
    kept = []
    for event in sorted(history, key=lambda event: event.at_ms):
        report = (event.kind, event.lease, event.nonce, event.term, event.node)
        if event.kind is not Kind.WRITE and (event.kind is not Kind.CHOSEN or report not in told):
            kept.append(event)
        told.add(report)
    return "\n".join(
        f"{e.at_ms:14.3f} {e.kind:9} {e.lease} term {e.term} {e.nonce[:8]}"
        + (f" until {e.until_ms:.3f}" if e.until_ms else "")
        + (f" by {e.node}" if e.node else "")
        for e in kept[-last:]
    )
