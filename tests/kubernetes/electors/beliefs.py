"""What the electors have logged about leading, and the check that no two of them led at the same time."""

import json
import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from support.checkers.belief import check_belief
from support.checkers.history import Event, Kind

_ENTRY = re.compile(r'\{[^{}\n]*"event"[^{}\n]*\}')
"""The libraries write their own messages to the same file."""


@dataclass(frozen=True)
class Entry:
    """A line of an elector's log. ``at_s`` is on the clock of ``time.monotonic``."""

    event: str
    at_s: float
    detail: str = ""


def read_entries(output: str) -> list[Entry]:
    """Return the entries in an elector's output, oldest first."""
    lines = [json.loads(text) for text in _ENTRY.findall(output)]
    return sorted((Entry(one["event"], one["ns"] / 1e9, one["detail"]) for one in lines), key=lambda one: one.at_s)


def check_no_overlap(logs: Mapping[str, Sequence[Entry]]) -> None:
    """Check the logs of the processes that competed for one lease. A belief lasts until ``stopped`` is logged.

    Raises:
        Violation: Two of them believed at the same time.
    """
    history = []
    for name, entries in logs.items():
        starts = 0
        for entry in entries:
            if entry.event == "started":
                starts += 1
                history.append(Event(entry.at_s * 1e3, Kind.BELIEVE, "the Lease", f"{name}#{starts}", 0, math.inf))
            elif entry.event == "stopped":
                history.append(Event(entry.at_s * 1e3, Kind.UNBELIEVE, "the Lease", f"{name}#{starts}"))
    check_belief(history)
