"""Traces with one altered step. Each violates one rule, and the model must reject exactly that step.

A forgery takes a real trace and returns the altered one, truncated after the invalid step. It returns None if the trace
has no suitable step.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

import msgspec

from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from simulation.model.traces import Event, Trace

STRANGER = "f" * 32
"""A nonce that does not occur in any recorded trace."""


class Seen(NamedTuple):
    """One step of a trace, and the state before that step.

    Attributes:
        at: The index of the step.
        prom, ab, av: The promised ballot, accepted ballot and accepted value of the acceptor that takes the step.
        top: The highest ballot that any acceptor has accepted.
        ended: The nonces that have stopped holding the lease.
    """

    at: int
    event: Event
    prom: Ballot
    ab: Ballot
    av: Value | None
    top: Ballot
    ended: frozenset[str]


def _steps(trace: Trace) -> Iterator[Seen]:
    known: dict[str, tuple[Ballot, Ballot, Value | None]] = {}
    top, ended = ZERO, frozenset[str]()
    for at, event in enumerate(trace.events):
        name = event.get("a", "")
        prom, ab, av = known.get(name, (ZERO, ZERO, None))
        yield Seen(at, event, prom, ab, av, top, ended)
        if "prom" in event:
            known[name] = (event["prom"], event["ab"], event["v"])
            top = max(top, event["ab"])
        if event["kind"] == "let go":
            ended |= {event["c"]}


def _forge(trace: Trace, at: int, *steps: Event) -> Trace:
    """Return the trace up to position ``at``, followed by ``steps``."""
    return replace(trace, events=[*trace.events[:at], *steps], owners=dict(trace.owners), values=dict(trace.values))


def _above(trace: Trace, owner: str) -> tuple[Trace, Ballot]:
    """Return a copy of the trace and a new ballot that belongs to ``owner`` and is higher than all other ballots."""
    every = [item for event in trace.events for item in event.values() if isinstance(item, Ballot)]
    ballot = Ballot(max(ballot.counter for ballot in every) + 1, "forged", 1)
    return replace(trace, owners={**trace.owners, ballot: owner}, values=dict(trace.values)), ballot


def guard_passed_over(trace: Trace) -> Trace | None:
    """Forge a step in which a member promises a rival candidate's ballot just after starting the lease timer."""
    for seen in _steps(trace):
        event = seen.event
        if event["kind"] == "accept" and event["v"].holder is not None and event["ab"] >= seen.top:
            forged, ballot = _above(trace, STRANGER)
            promise = {"kind": "promise", "a": event["a"], "prom": ballot, "ab": event["ab"], "v": event["v"]}
            if event["left"] and not _is_released_next(trace, seen.at):
                return _forge(forged, seen.at + 1, promise)
    return None


def _is_released_next(trace: Trace, at: int) -> bool:
    return at + 1 < len(trace.events) and trace.events[at + 1]["kind"] == "release"


def promise_given_twice(trace: Trace) -> Trace | None:
    """Forge a step in which a member promises the same ballot a second time."""
    for seen in _steps(trace):
        if seen.event["kind"] == "promise":
            return _forge(trace, seen.at + 1, seen.event)
    return None


def accepted_below_the_promise(trace: Trace) -> Trace | None:
    """Forge a step in which a member accepts a ballot lower than its promised ballot."""
    for seen in _steps(trace):
        event = seen.event
        if event["kind"] == "accept":
            forged, ballot = _above(trace, seen.av.nonce if seen.av is not None else STRANGER)
            promise = {"kind": "promise", "a": event["a"], "prom": ballot, "ab": seen.ab, "v": seen.av}
            return _forge(forged, seen.at, promise, event)
    return None


def another_value_accepted(trace: Trace) -> Trace | None:
    """Forge a step in which a member accepts a value other than the proposed value."""
    for seen in _steps(trace):
        if seen.event["kind"] == "accept":
            value = msgspec.structs.replace(seen.event["v"], term=seen.event["v"].term + 1)
            return _forge(trace, seen.at, {**seen.event, "v": value})
    return None


def two_values_under_one_ballot(trace: Trace) -> Trace | None:
    """Forge a step in which a second value is proposed with the same ballot."""
    for seen in _steps(trace):
        if seen.event["kind"] == "propose":
            value = msgspec.structs.replace(seen.event["v"], term=seen.event["v"].term + 1)
            return _forge(trace, seen.at + 1, {**seen.event, "v": value})
    return None


def proposed_without_promises(trace: Trace) -> Trace | None:
    """Forge a step in which a value is proposed without promises from a majority."""
    for seen in _steps(trace):
        ballot = seen.event.get("b")
        if seen.event["kind"] == "propose":
            given = [event for event in trace.events[: seen.at] if event.get("prom") == ballot]
            majority = len(trace.members[ballot.epoch - 1]) // 2 + 1
            if len(given) == majority and all(event["kind"] == "promise" for event in given):
                last = max(at for at, event in enumerate(trace.events[: seen.at]) if event is given[-1])
                forged = replace(trace, events=trace.events[:last] + trace.events[last + 1 :])
                return _forge(forged, seen.at - 1, seen.event)
    return None


def term_not_counted_up(trace: Trace) -> Trace | None:
    """Forge a step in which a new holder gets the same term as its predecessor."""
    holders: dict[int, str] = {}
    for seen in _steps(trace):
        value = seen.event.get("v")
        if seen.event["kind"] == "propose" and value.holder is not None:
            # The model lets a ballot overlook a value that only a minority has, so the predecessor must have held.
            if holders.get(value.term - 1, value.nonce) != value.nonce:
                return _forge(trace, seen.at, {**seen.event, "v": msgspec.structs.replace(value, term=value.term - 1)})
        elif seen.event["kind"] == "believe":
            holders[seen.event["t"]] = seen.event["c"]
    return None


def restarted_without_its_promise(trace: Trace) -> Trace | None:
    """Forge a step in which a member restarts and forgets its promised ballot."""
    for seen in _steps(trace):
        if seen.event["kind"] == "restart" and seen.prom > ZERO:
            return _forge(trace, seen.at, {**seen.event, "prom": ZERO})
    return None


def restarted_without_its_timer(trace: Trace) -> Trace | None:
    """Forge a step in which a member restarts without starting the lease timer for the current holder."""
    for seen in _steps(trace):
        value = seen.event.get("v")
        if seen.event["kind"] == "restart" and value is not None and value.holder is not None:
            return _forge(trace, seen.at, {**seen.event, "left": 0})
    return None


def waits_too_short(trace: Trace) -> Trace | None:
    """Forge a step in which a member sets its lease timer to only half of the lease duration."""
    for seen in _steps(trace):
        value = seen.event.get("v")
        if seen.event["kind"] == "accept" and value.holder is not None and value.duration_ms is not None:
            return _forge(trace, seen.at, {**seen.event, "left": value.duration_ms // 2})
    return None


def renewed_under_a_broken_promise(trace: Trace) -> Trace | None:
    """Forge a step in which a member acknowledges a renewal after promising a higher ballot to another candidate."""
    for seen in _steps(trace):
        if seen.event["kind"] == "promise" and seen.event["v"] is not None and seen.event["v"].holder is not None:
            ballot, nonce = seen.event["ab"], seen.event["v"].nonce
            is_for_holder = trace.owners.get(seen.event["prom"]) == nonce or seen.event["prom"] in trace.brought_by
            if nonce not in seen.ended and ballot in trace.values and not is_for_holder:
                send = {"kind": "send renew", "e": 1, "c": nonce, "b": ballot}
                answer = {"kind": "renewed", "a": seen.event["a"], "b": ballot, "age": 0, "left": 1_000_000}
                return _forge(trace, seen.at + 1, send, answer)
    return None


def believed_without_a_majority(trace: Trace) -> Trace | None:
    """Forge a step in which a client acts as the holder before any member has accepted the proposal."""
    for seen in _steps(trace):
        value = seen.event.get("v")
        is_first = seen.event["kind"] == "propose" and value not in [e.get("v") for e in trace.events[: seen.at]]
        if is_first and value.holder is not None and value.nonce not in seen.ended:
            return _forge(trace, seen.at + 1, {"kind": "believe", "c": value.nonce, "t": value.term, "left": 0})
    return None


def believed_for_too_long(trace: Trace) -> Trace | None:
    """Forge a step in which a client considers its lease valid for too long.

    This could happen if the client measured the validity period from the reply instead of the request.
    """
    for seen in _steps(trace):
        nonce = seen.event.get("c", "")
        if seen.event["kind"] == "believe" and (span_ms := trace.believes_ms(nonce)):
            return _forge(trace, seen.at, {**seen.event, "left": span_ms + 1})
    return None


def believed_after_its_end(trace: Trace) -> Trace | None:
    """Forge a step in which a client acts as the holder again after giving up the lease."""
    for seen in _steps(trace):
        if seen.event["kind"] == "let go":
            nonce = seen.event["c"]
            term = max(value.term for value in trace.values.values() if value.nonce == nonce)
            return _forge(trace, seen.at + 1, {"kind": "believe", "c": nonce, "t": term, "left": 0})
    return None


def released_while_it_holds(trace: Trace) -> Trace | None:
    """Forge a step in which a member stops its lease timer although the holder has not released the lease."""
    for seen in _steps(trace):
        value = seen.event.get("v")
        if seen.event["kind"] == "accept" and value.holder is not None and value.nonce not in seen.ended:
            return _forge(trace, seen.at + 1, {"kind": "release", "a": seen.event["a"]})
    return None


def opened_without_closing(trace: Trace) -> Trace | None:
    """Forge a step in which a member starts the next epoch before any member has stopped voting in the old epoch."""
    for seen in _steps(trace):
        if seen.event["kind"] == "open":
            kept = [event for event in trace.events[: seen.at] if event["kind"] not in ("close", "page", "interrupt")]
            return _forge(trace, 0, *kept, seen.event)
    return None


def _opened_otherwise(trace: Trace, **fields: object) -> Trace | None:
    """Alter the first step that starts a new epoch, unless it is a compaction or its holder has stopped."""
    nonce, left_ms = "", 0
    for seen in _steps(trace):
        if seen.event["kind"] == "believe":
            nonce, left_ms = seen.event["c"], seen.event["left"]
        elif seen.event["kind"] == "time":
            left_ms -= seen.event["ms"]
        elif seen.event["kind"] == "open":
            is_held = left_ms > 0 and nonce not in seen.ended and seen.event["v"].nonce == nonce
            fits = is_held and trace.members[0] != trace.members[1]
            return _forge(trace, seen.at, {**seen.event, **fields}) if fits else None
    return None


def opened_without_the_value(trace: Trace) -> Trace | None:
    """Forge a step in which a member starts a new epoch with an empty register although a value was chosen."""
    return _opened_otherwise(trace, prom=ZERO, ab=ZERO, v=None)


def opened_without_a_timer(trace: Trace) -> Trace | None:
    """Forge a step in which a member starts a new epoch without a lease timer for the current holder."""
    return _opened_otherwise(trace, left=0)


def renewed_after_the_closing(trace: Trace) -> Trace | None:
    """Forge a step in which a member acknowledges a renewal in an epoch in which it has stopped voting."""
    for seen in _steps(trace) if len(trace.members) > 1 else ():
        if seen.event["kind"] == "close":
            break
        if seen.event["kind"] == "renewed":
            return _forge(trace, seen.at, {"kind": "close", "a": seen.event["a"]}, seen.event)
    return None


def dropped_after_its_use(trace: Trace) -> Trace | None:
    """Forge a step in which a member deletes a value that it accepted after the compaction."""
    for seen in _steps(trace):
        if seen.event["kind"] == "accept" and trace.floors[seen.event["ab"].epoch - 1]:
            return _forge(trace, seen.at + 1, {"kind": "drop", "a": seen.event["a"]})
    return None


def undropped_after_the_closing(trace: Trace) -> Trace | None:
    """Forge a step in which a deleted register reappears although a later write by the same member is durable."""
    dropped: dict[str, Event] = {}
    for seen in _steps(trace):
        name = seen.event.get("a", "")
        if seen.event["kind"] == "drop" and seen.av is not None:
            dropped[name] = {"kind": "undrop", "a": name, "ab": seen.ab, "v": seen.av}
        elif seen.event["kind"] == "close" and name in dropped and seen.ab == dropped[name]["ab"]:
            return _forge(trace, seen.at + 1, dropped[name])
    return None


Forgery = Callable[[Trace], Trace | None]

FORGERIES: dict[str, tuple[str, Forgery]] = {
    forge.__name__: (kind, forge)
    for kind, forge in (
        ("promise", guard_passed_over),
        ("promise", promise_given_twice),
        ("accept", accepted_below_the_promise),
        ("accept", another_value_accepted),
        ("propose", two_values_under_one_ballot),
        ("propose", proposed_without_promises),
        ("propose", term_not_counted_up),
        ("restart", restarted_without_its_promise),
        ("restart", restarted_without_its_timer),
        ("accept", waits_too_short),
        ("renewed", renewed_under_a_broken_promise),
        ("believe", believed_without_a_majority),
        ("believe", believed_for_too_long),
        ("believe", believed_after_its_end),
        ("release", released_while_it_holds),
        ("open", opened_without_closing),
        ("open", opened_without_the_value),
        ("open", opened_without_a_timer),
        ("renewed", renewed_after_the_closing),
        ("drop", dropped_after_its_use),
        ("undrop", undropped_after_the_closing),
    )
}
"""Maps each name to (the kind of step that must be rejected, the forgery function)."""
