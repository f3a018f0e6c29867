"""The term that the operator wins to remove a seal (L23). Nobody leads in it, and after it the API server elects."""

from msgspec.structs import replace

from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.diagnosis.explanation import Term
from leaderlease.diagnosis.facts import Facts


def is_unsealing(facts: Facts) -> bool:
    """Return whether the declaration admits only the operator."""
    return facts.is_managed and facts.spec is not None and facts.spec.identities == (UNSEALER,)


def without_unsealer(facts: Facts) -> Facts:
    """Return the facts with a vacant lease, if the operator holds it."""
    lease = facts.lease
    if lease is None or lease.holder is None or lease.holder.name != UNSEALER or not facts.is_managed:
        return facts
    return replace(facts, lease=replace(lease, holder=None))


def without_api_server_time(facts: Facts, terms: tuple[Term, ...]) -> tuple[Term, ...]:
    """Return the terms, without a time before those that follow the operator's term, or may follow it."""
    holders = {term.term: term.holder for term in terms}
    doubtful = (UNSEALER, "") if facts.replaces else (UNSEALER,)
    return tuple(
        replace(one, leaderless_ms=None) if holders.get(one.term - 1, "") in doubtful else one for one in terms
    )
