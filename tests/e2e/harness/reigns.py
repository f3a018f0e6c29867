"""Who led when, and the check of overlap and terms that every scenario ends with.

Each kind of program logs in its own way. ``journal``, ``work``, ``many`` and ``pod_logs`` turn their logs into reigns.
"""

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from support.checkers.belief import check_belief
from support.checkers.history import Event, Kind, Violation
from support.checkers.terms import check_tokens


def boottime_ms() -> float:
    """Read the clock that this process shares with all pods."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


@dataclass(slots=True)
class Reign:
    """An uninterrupted period in which one holder acted as the leader, on the clock of ``boottime_ms``.

    Attributes:
        uid: The UID of the pod.
        term: 0 if the program does not know its term. A sidecar that restarts can have several reigns in one term.
        nonce: Distinguishes the holders of a pod that has several.
        is_lost: The holder reported that it lost the lease. It neither stepped down nor was killed.
    """

    lease: str
    pod: str
    uid: str
    term: int
    since_ms: float
    until_ms: float = math.inf
    nonce: str = ""
    is_lost: bool = False


def check_reigns(read: Callable[[], list[Reign]]) -> list[Reign]:
    """Check that no two reigns of a lease overlap, that terms increase, and that each term has one holder.

    Args:
        read: Returns all reigns so far, from logs that may still be written.

    Returns:
        The reigns that were checked, sorted by start time.

    Raises:
        Violation: One of these rules is broken, or there is no reign to check.
    """
    # The holder can change between the reads of two files. A second read completes the history up to this time.
    latest_ms = max((one.since_ms for one in read()), default=None)
    if latest_ms is None:
        raise Violation("nobody ever led, so there is nothing to check")
    reigns = sorted((one for one in read() if one.since_ms <= latest_ms), key=lambda one: one.since_ms)
    beliefs, grants, granted = [], [], {}
    for number, one in enumerate(reigns):
        holder = one.nonce or one.uid
        beliefs.append(Event(one.since_ms, Kind.BELIEVE, one.lease, f"{holder}/{number}", one.term, one.until_ms))
        if one.term and granted.get(one.lease) != (holder, one.term):
            granted[one.lease] = (holder, one.term)
            grants.append(Event(one.since_ms, Kind.BELIEVE, one.lease, holder, one.term))
    check_belief(beliefs)
    if grants:  # a stock controller knows no terms
        check_tokens(grants)
    return reigns


def new_lines(folder: Path, offsets: dict[Path, int], pattern: str = "*.jsonl") -> Iterator[tuple[Path, bytes]]:
    """Yield the complete lines of each log after its offset, and advance the offset.

    Each line is a JSON object that contains no other. SIGKILL can end a write halfway, and the restarted program then
    continues that line. The first part is dropped, because the killed program never acted on it.
    """
    for path in sorted(folder.glob(pattern)):
        with path.open("rb") as file:
            file.seek(offsets.get(path, 0))
            data = file.read()
        complete = data[: data.rfind(b"\n") + 1]
        offsets[path] = offsets.get(path, 0) + len(complete)
        for line in complete.splitlines():
            yield path, line[line.rindex(b'{"') :]
