"""Checks that terms only increase, that each is granted to one client, and that no acknowledged term is lost."""

from collections.abc import Mapping, Sequence

from support.checkers.history import Event, Kind, Violation, by_lease, require_events


def check_tokens(history: Sequence[Event]) -> None:
    """Check that terms strictly increase in grant order, and that each term is granted to only one client.

    Raises:
        Violation: A term is out of order or was granted twice.
    """
    require_events(history, "tokens", Kind.BELIEVE)
    for lease, events in by_lease(history, Kind.BELIEVE).items():
        owners: dict[int, str] = {}
        highest = 0
        for event in events:
            owner = owners.setdefault(event.term, event.nonce)
            if owner != event.nonce:
                raise Violation(f"tokens: term {event.term} of {lease} was given to {owner} and to {event.nonce}")
            if event.term <= highest:
                raise Violation(f"tokens: term {event.term} of {lease} was granted after term {highest}")
            highest = event.term


def check_fence(history: Sequence[Event]) -> None:
    """Check that the fenced resource accepted writes in term order, and from only one client per term.

    Raises:
        Violation: A write is out of order, or two clients wrote under one term.
    """
    require_events(history, "tokens", Kind.WRITE)
    for lease, events in by_lease(history, Kind.WRITE).items():
        writers: dict[int, str] = {}
        highest = 0
        for event in events:
            if event.term < highest:
                raise Violation(f"tokens: {lease} accepted a write of term {event.term} after one of term {highest}")
            writer = writers.setdefault(event.term, event.nonce)
            if writer != event.nonce:
                raise Violation(
                    f"tokens: {lease} accepted writes from {writer} and {event.nonce} under term {event.term}"
                )
            highest = event.term


def check_durability(history: Sequence[Event], disks: Sequence[Mapping[str, int]]) -> None:
    """Check that every term acknowledged to a holder, or a later term, is stored on a majority of disks.

    Args:
        history: The events of the run.
        disks: The contents of each member's disk after the run: lease -> term.

    Raises:
        Violation: Too few disks have the term.
    """
    require_events(history, "durability", Kind.BELIEVE)
    majority = len(disks) // 2 + 1
    for lease, events in by_lease(history, Kind.BELIEVE).items():
        acknowledged = max(event.term for event in events)
        count = sum(disk.get(lease, 0) >= acknowledged for disk in disks)
        if count < majority:
            where = f"{count} of {len(disks)} disks have it"
            raise Violation(f"durability: term {acknowledged} of {lease} was acknowledged, and {where}")
