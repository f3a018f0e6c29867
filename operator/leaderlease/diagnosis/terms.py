"""Builds the recent terms of a lease from the transitions that nodes remember."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from leaderlease.diagnosis.explanation import Term
from leaderlease.wire.session import LeaseInfo, Transition
from leaderlease.wire.session.queries import ASKED

TERMS_MAX: Final = 10
UNKNOWN_END: Final = "unknown"
_STARTS: Final = ("acquired", "transferred")
_ENDS: Final = ("released", "expired", "revoked")


def terms_in(transitions: Iterable[Transition]) -> Iterator[Term]:
    """Yield what each transition says about a term. ``combined`` joins these parts."""
    for one in transitions:
        if one.kind == ASKED:
            continue
        holder = one.holder.name if one.holder is not None else ""
        if one.kind in _STARTS:
            yield Term(one.term, holder, acquired_at_ms=one.at_ms, leaderless_ms=one.leaderless_ms)
        elif one.kind in _ENDS:
            ended_at_ms = one.at_ms if one.is_on_time else None
            yield Term(one.term, holder, ended_at_ms=ended_at_ms, ended_by=one.kind, renewed_at_ms=last_renewal(one))
        else:
            yield Term(one.term, holder)
        if one.kind == "transferred":
            yield Term(one.term - 1, "", ended_at_ms=one.at_ms, ended_by=one.kind)


def last_renewal(state: Transition | LeaseInfo, *, now_ms: int = 0) -> int | None:
    """Return when a holder whose time has run out last renewed, on the wall clock, or None.

    Args:
        state: An expiry, or a lease in its lock delay that was read at ``now_ms``.
    """
    at_ms = state.at_ms if isinstance(state, Transition) else now_ms
    return None if state.silent_ms is None else at_ms - state.silent_ms


def combined(parts: Iterable[Term], current: int | None) -> tuple[Term, ...]:
    """Join the parts of each term, and return the latest terms, newest first.

    Args:
        parts: If two parts disagree, the earlier one counts, unless only the later one knows when the term ended.
        current: The term that has a leader now, if any. All other terms have ended.
    """
    terms: dict[int, Term] = {}
    for part in parts:
        terms[part.term] = _joined(terms.get(part.term, part), part)
    return tuple(
        # One node may have seen the current term expire, although a majority still renews it.
        replace(term, ended_at_ms=None, ended_by="", renewed_at_ms=None)
        if number == current
        else replace(term, ended_by=term.ended_by or UNKNOWN_END)
        for number, term in sorted(terms.items(), reverse=True)[:TERMS_MAX]
    )


def _joined(known: Term, other: Term) -> Term:
    end = max(known, other, key=lambda one: (bool(one.ended_by), one.ended_at_ms is not None))
    return Term(
        term=known.term,
        holder=known.holder or other.holder,
        acquired_at_ms=known.acquired_at_ms or other.acquired_at_ms,
        ended_at_ms=end.ended_at_ms,
        ended_by=end.ended_by,
        leaderless_ms=other.leaderless_ms if known.leaderless_ms is None else known.leaderless_ms,
        renewed_at_ms=known.renewed_at_ms or other.renewed_at_ms,
    )
