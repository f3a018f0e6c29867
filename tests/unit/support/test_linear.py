"""The linearizability checker, including how it reduces many reads of the same term to two operations."""

import pytest

from support.checkers.history import Event, Kind, Violation
from support.checkers.linear import check_linearizable, operations

LEASE = "shop/billing"


def asked(at_ms: float, nonce: str) -> Event:
    return Event(at_ms, Kind.ASKED, LEASE, nonce)


def believe(at_ms: float, nonce: str, term: int) -> Event:
    return Event(at_ms, Kind.BELIEVE, LEASE, nonce, term, at_ms + 1000)


def chosen(began_ms: float, at_ms: float, nonce: str, term: int) -> Event:
    return Event(at_ms, Kind.CHOSEN, LEASE, nonce, term, node="node-0", began_ms=began_ms)


def denied(at_ms: float, nonce: str) -> Event:
    return Event(at_ms, Kind.DENIED, LEASE, nonce)


GOOD = [
    asked(0, "a"),
    asked(10, "b"),
    chosen(80, 95, "a", 1),
    believe(100, "a", 1),
    chosen(150, 160, "a", 1),
    denied(200, "c"),
    believe(900, "b", 2),
    chosen(850, 910, "a", 1),
    chosen(890, 911, "b", 2),
    asked(920, "d"),
    chosen(950, 960, "d", 3),
]


def test_concurrent_grants_and_reads_are_linearizable() -> None:
    """A read that started before a grant may return the previous holder, and a grant may never reach its client."""
    check_linearizable(GOOD)


@pytest.mark.parametrize(
    "late",
    [
        chosen(905, 915, "a", 1),
        chosen(970, 980, "b", 2),
        chosen(970, 980, "z", 4),
        believe(990, "e", 2),
        chosen(5, 6, "b", 2),
    ],
    ids=[
        "older after newer",
        "older after an unanswered request",
        "never requested",
        "repeated term",
        "before it asked",
    ],
)
def test_non_linearizable_history_is_rejected(late: Event) -> None:
    """Each case adds one impossible event to a valid history."""
    with pytest.raises(Violation, match="linearizability"):
        check_linearizable([*GOOD, late])


def test_many_reads_of_one_term_are_reduced_to_two_operations() -> None:
    """The first read to return and the last read to start imply the constraints of all the others."""
    many = [chosen(200 + i, 201 + i, "a", 1) for i in range(500)]
    reads = [op for op in operations(sorted([*GOOD, *many], key=lambda event: event.at_ms)) if op.kind == "read"]
    assert [(op.invoked, op.returned) for op in reads if op.term == 1] == [(80, 95), (850, 910)]
    with pytest.raises(Violation, match="linearizability"):
        check_linearizable([*GOOD, *many, chosen(905, 915, "a", 1)])
