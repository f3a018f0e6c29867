"""Checks that the chosen values reported by nodes agree with each other and with the responses to candidates."""

from collections.abc import Iterable, Sequence

from support.checkers.history import Event, Kind, Violation, by_lease, require_events


def check_agreement(history: Sequence[Event]) -> None:
    """Check that nodes report only one holder as chosen for each (lease, term).

    Raises:
        Violation: Two different holders were reported.
    """
    require_events(history, "agreement", Kind.CHOSEN)
    for lease, events in by_lease(history, Kind.CHOSEN).items():
        first: dict[int, Event] = {}
        for event in events:
            before = first.setdefault(event.term, event)
            if before.nonce != event.nonce:
                raise Violation(
                    f"agreement: {before.node} reports {before.nonce} as chosen for term {event.term} of {lease}, "
                    f"{event.node} reports {event.nonce}"
                )


def late_grants(history: Iterable[Event]) -> list[Event]:
    """Find cases in which the quorum granted a lease again to a client that had held it under an earlier term.

    Return one ``CHOSEN`` event from ``history`` for each such grant.
    """
    believed: dict[tuple[str, str], int] = {}
    late: dict[tuple[str, str, int], Event] = {}
    for event in sorted(history, key=lambda event: event.kind is Kind.CHOSEN):
        if event.kind is Kind.BELIEVE:
            believed.setdefault((event.lease, event.nonce), event.term)
        elif event.kind is Kind.CHOSEN and event.term > believed.get((event.lease, event.nonce), event.term):
            late.setdefault((event.lease, event.nonce, event.term), event)
    return list(late.values())


def check_honesty(history: Sequence[Event], *, may_be_late: bool = False) -> None:
    """Check that grants match the chosen values, and that each client receives consistent outcomes.

    A client, identified by its nonce, holds at most one term and is not chosen for a later term. It may have been
    chosen for an earlier term if that grant did not arrive in time. A denial is wrong if the client holds the lease, or
    was reported as chosen both before and after the denial. After an unknown outcome, the only requirement is that the
    client does not hold a second term.

    Args:
        may_be_late: Allow a client to be chosen for a later term. A node that was disconnected from a candidate does
            not know that another node has since served it. No client uses such a grant, and it expires.

    Raises:
        Violation: One of these rules is broken.
    """
    require_events(history, "honesty", Kind.BELIEVE, Kind.CHOSEN)
    for event in [] if may_be_late else late_grants(history):
        raise Violation(f"honesty: {event.nonce} is chosen for {event.term} of {event.lease} after it believed")
    for lease, events in by_lease(history, Kind.BELIEVE, Kind.CHOSEN, Kind.DENIED, Kind.UNBELIEVE).items():
        owners = {event.term: event for event in events if event.kind is Kind.CHOSEN}
        believed: dict[str, int] = {}
        for event in (event for event in events if event.kind is Kind.BELIEVE):
            owner = owners.get(event.term, event)
            if owner.nonce != event.nonce:
                raise Violation(
                    f"honesty: term {event.term} of {lease} was granted to {event.nonce}, and {owner.node} reports "
                    f"{owner.nonce} as chosen"
                )
            if believed.setdefault(event.nonce, event.term) != event.term:
                raise Violation(f"honesty: {event.nonce} believes terms {believed[event.nonce]} and {event.term}")
        _check_denials(lease, events)


def _check_denials(lease: str, events: Iterable[Event]) -> None:
    seen: dict[tuple[str, int], Event] = {}
    believing: set[str] = set()
    denied: dict[str, float] = {}
    for event in events:
        if event.kind is Kind.BELIEVE:
            believing.add(event.nonce)
        elif event.kind is Kind.UNBELIEVE:
            believing.discard(event.nonce)
        elif event.kind is Kind.DENIED:
            denied[event.nonce] = event.at_ms
            if event.nonce in believing:
                raise Violation(f"honesty: {event.nonce} was denied {lease}, which it holds")
        else:
            first = seen.setdefault((event.nonce, event.term), event)
            if first.at_ms < denied.get(event.nonce, first.at_ms):
                raise Violation(f"honesty: {event.nonce} was denied {lease} while it was held for it")
