"""Checks the linearizability of replies to clients: grants, denials and reports of chosen values."""

from collections.abc import Iterable, Sequence

from simulation.sim.linearizability import Op, is_linearizable
from support.checkers.history import Event, Kind, Violation, by_lease, require_events, show


def operations(events: Iterable[Event]) -> list[Op]:
    """Convert the events of one lease into operations for the linearizability checker.

    Only two reads that returned the same term and nonce are kept: the last to start and the first to complete. A term
    that has ended never becomes current again, so if these two reads are linearizable, the others are too.
    """
    asked: dict[str, float] = {}
    answered: set[str] = set()
    last: dict[tuple[int, str], Op] = {}
    first: dict[tuple[int, str], Op] = {}
    ops: list[Op] = []
    for event in events:
        if event.kind is Kind.ASKED:
            asked.setdefault(event.nonce, event.at_ms)
        elif event.kind is Kind.BELIEVE:
            answered.add(event.nonce)
            ops.append(Op("acquire", event.nonce, asked.get(event.nonce, 0.0), event.at_ms, event.term))
        elif event.kind is Kind.DENIED:
            ops.append(Op("denied", event.nonce, asked.get(event.nonce, 0.0), event.at_ms))
        elif event.kind is Kind.CHOSEN:
            key = (event.term, event.nonce)
            read = Op("read", event.nonce, event.began_ms, event.at_ms, event.term)
            last[key] = max(last.get(key, read), read, key=lambda op: op.invoked)
            first[key] = min(first.get(key, read), read, key=lambda op: op.returned)
    ops += [Op("acquire", nonce, at_ms) for nonce, at_ms in asked.items() if nonce not in answered]
    return [*ops, *first.values(), *(op for key, op in last.items() if op is not first[key])]


def check_linearizable(history: Sequence[Event]) -> None:
    """Check that the operations on each lease are linearizable.

    Raises:
        Violation: No order that respects real time explains the replies.
    """
    require_events(history, "linearizability", Kind.BELIEVE, Kind.DENIED, Kind.CHOSEN)
    for lease, events in by_lease(history, Kind.ASKED, Kind.BELIEVE, Kind.DENIED, Kind.CHOSEN).items():
        if not is_linearizable(operations(events)):
            raise Violation(f"linearizability: no order explains the responses to clients of {lease}\n{show(events)}")
