"""Checks that no two clients consider themselves the holder of the same lease at the same time."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from support.checkers.history import Event, Kind, Violation, by_lease, require_events


@dataclass(slots=True)
class Interval:
    """A period in which a client considers itself the holder, from ``since_ms`` to ``until_ms`` (exclusive)."""

    lease: str
    nonce: str
    term: int
    since_ms: float
    until_ms: float
    is_over: bool = False


def belief_intervals(history: Iterable[Event]) -> list[Interval]:
    """Return the periods in which each client, identified by its nonce, considered itself the holder of a lease.

    A period lasts until the lease's validity expires, even if the process is not running, unless the holder recorded
    that it stopped earlier.

    Raises:
        Violation: A client resumed holding a lease after it had stopped, or after the lease had expired (H18).
    """
    intervals: list[Interval] = []
    for events in by_lease(history, Kind.BELIEVE, Kind.RENEWED, Kind.UNBELIEVE).values():
        open_: dict[str, Interval] = {}
        for event in events:
            mine = open_.get(event.nonce)
            if mine is None:
                if event.kind is Kind.BELIEVE:
                    mine = Interval(event.lease, event.nonce, event.term, event.at_ms, event.until_ms)
                    open_[event.nonce] = mine
                    intervals.append(mine)
                continue
            if event.kind is Kind.UNBELIEVE:
                mine.until_ms = min(mine.until_ms, event.at_ms)
                mine.is_over = True
            elif event.until_ms > mine.until_ms:
                if mine.is_over or event.at_ms >= mine.until_ms:
                    raise Violation(f"belief: {event.nonce} believes {event.lease} again at {event.at_ms}")
                mine.until_ms = event.until_ms
    return intervals


def check_belief(history: Sequence[Event]) -> None:
    """Check that no two clients consider themselves the holder of the same lease at the same time.

    Raises:
        Violation: Two clients held a lease during overlapping periods.
    """
    require_events(history, "belief", Kind.BELIEVE)
    last: dict[str, Interval] = {}
    for interval in sorted(belief_intervals(history), key=lambda one: one.since_ms):
        before = last.get(interval.lease)
        if before is not None and interval.since_ms < before.until_ms:
            raise Violation(
                f"belief: at {interval.since_ms} both {before.nonce} (term {before.term}, until {before.until_ms}) "
                f"and {interval.nonce} (term {interval.term}) believe that they hold {interval.lease}"
            )
        if before is None or interval.until_ms >= before.until_ms:
            last[interval.lease] = interval
