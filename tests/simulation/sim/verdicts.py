"""Says whether an answer was true at some moment of its call. The functions return why it was not, or an empty string.

Between "certainly current" and "certainly over", a lease with a duration has a time in which both answers are true: its
holder has stopped believing, and the timers of some members still run.
"""

from typing import NamedTuple

from leaderlease.wire import session as wire


class Grant(NamedTuple):
    """A term and its holder."""

    term: int
    nonce: str
    is_permanent: bool = False

    def __str__(self) -> str:
        return f"term {self.term} of {self.nonce[:8]}"


class Span(NamedTuple):
    """What was true of one lease during a call.

    Attributes:
        held: The grant that was current throughout: its holder's validity ran, or it is a chosen permanent lock.
        possible: The chosen grants that no later value had replaced when the call began, and for which a timer ran.
        guarded: All grants for which a member's timer ran at some moment, chosen or not.
    """

    held: Grant | None = None
    possible: frozenset[Grant] = frozenset()
    guarded: frozenset[Grant] = frozenset()


def of_verification(span: Span, term: int, *, is_current: bool) -> str:
    """Judge the answer to ``verify``."""
    if not is_current:
        return of_not_held(span, term=term)
    return "" if any(grant.term == term for grant in span.possible) else f"term {term} was never current"


def of_read(span: Span, info: wire.LeaseInfo | None) -> str:
    """Judge the answer to ``get``. A lease that is in transition may name a holder that is never chosen.

    That includes the successor of a permanent lock. If the transfer is half written, the members that answer cannot
    tell whether a silent one has completed it.
    """
    named = (info.term, info.holder.nonce) if info is not None and info.holder is not None else None
    if (held := span.held) is not None and named != held[:2]:
        is_in_transition = info is not None and info.state == "in transition"
        if not is_in_transition or named not in _successors(span, held):
            return _throughout(held)
    if info is not None and info.state == "held" and named not in {grant[:2] for grant in span.possible}:
        return f"term {info.term} was never current with that holder"
    return ""


def of_denial(span: Span, nonce: str, denied: wire.Denied) -> str:
    """Judge the denial of the candidate with this nonce.

    Like a read in transition, it may name the half written successor of a permanent lock. The "no" is true whether or
    not a silent member has completed that successor.
    """
    if all(grant.nonce == nonce for grant in span.guarded):
        return "no timer ran for anybody else"
    held = span.held
    named_nonce = denied.holder.nonce if denied.holder is not None else ""
    named = (denied.term, named_nonce)
    if held is None or named == held[:2]:
        return ""
    return "" if named_nonce != nonce and named in _successors(span, held) else _throughout(held)


def of_not_held(span: Span, *, term: int = 0, nonce: str = "") -> str:
    """Judge an answer that says that a term, or the term of a nonce, is over. Without either, it says so of all."""
    held = span.held
    return _throughout(held) if held is not None and term in (0, held.term) and nonce in ("", held.nonce) else ""


def of_refused_revocation(span: Span, term: int) -> str:
    """Judge the answer that a term cannot be revoked, because it expires."""
    held = span.held
    return f"{held} is a permanent lock" if held is not None and held.term == term and held.is_permanent else ""


def of_generation(first: int, last: int, generation: int) -> str:
    """Judge an exact read of a declaration, during which the generations from ``first`` to ``last`` were chosen."""
    return "" if first <= generation <= last else f"the generations {first} to {last} were declared"


def of_refused_declaration(first: int, last: int, after: int | None) -> str:
    """Judge the answer that another generation than ``after`` is declared."""
    return f"generation {after} was declared throughout" if first == last == after else ""


def _successors(span: Span, held: Grant) -> set[tuple[int, str]]:
    """Return the term and nonce of each later grant that a member has guarded, if ``held`` is a permanent lock."""
    return {(grant.term, grant.nonce) for grant in span.guarded if held.is_permanent and grant.term > held.term}


def _throughout(held: Grant) -> str:
    return f"{held} was current throughout"
