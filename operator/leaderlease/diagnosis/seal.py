"""Explains a lease that replaces a Kubernetes Lease, while the quorum does not elect for it (L21 to L24)."""

from typing import Final

from msgspec.structs import replace

from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import Term
from leaderlease.diagnosis.facts import Facts

DELETING: Final = "the LeaderLease is being deleted, which waits until no pod has its endpoint and the seal is removed"
_CHECK_OPERATOR: Final = "If this lasts, check that the operator is running, and read the conditions"
ADVICE: Final = {
    causes.WAITING_FOR_HOLDER: (
        "This is normal while that holder runs, and until its Lease expires. If it lasts longer, check that the "
        "operator is running, because nobody leads until it has sealed the Lease. To see the pods"
    ),
    causes.DURATION_UNFIT: (
        "Correct that; until then, the condition Sealed has the reason DurationTooShort, and a rollout of the endpoint "
        "stops. To see the conditions"
    ),
    causes.SEAL_NOT_ALLOWED: "Ask the administrator of the chart for that value. To see the conditions",
    causes.POLICY_MISSING: "Tell the cluster's administrator, and give no pod the endpoint yet. To see the conditions",
    causes.LEASE_TAKEN: "Keep only one LeaderLease for this Lease. To see the conditions",
    causes.NOT_SEALED: _CHECK_OPERATOR,
}
"""What to do about each reason. The operator's own message, which comes first, has the details."""


def seal_cause(facts: Facts) -> Cause:
    """Return why the declaration is closed, so that every endpoint refuses its program."""
    replacement = facts.replacement
    if replacement is None:
        message = "the operator has not opened the lease for endpoints, and only the LeaderLease says why"
        return Cause(causes.NOT_SEALED, message, "Read its condition Sealed", _describe(facts))
    reason = replacement.reason
    pods = [pod for pod in facts.pods or () if pod.serves == replacement.lease and facts.is_named_by(pod)]
    if replacement.is_deleting:
        message = f"{DELETING}; {replacement.message}" if reason else DELETING
        return Cause(causes.DELETING, message, _CHECK_OPERATOR, _describe(facts))
    if reason in ADVICE:
        command = _list_pods(facts) if reason == causes.WAITING_FOR_HOLDER else _describe(facts)
        return Cause(reason, replacement.message, ADVICE[reason], command)
    if reason == causes.API_SERVER_ELECTS and all(pod.not_running or pod.running_ms is None for pod in pods):
        return Cause(reason, replacement.message, "Check the pods and their labels", _list_pods(facts))
    message = f"the quorum does not elect for the Lease {replacement.lease}, and the operator has not reported why"
    return Cause(causes.NOT_SEALED, message, _CHECK_OPERATOR, _describe(facts))


def seal_warning(facts: Facts) -> Cause | None:
    """Return what the reader should know about the seal while somebody leads, as a part of a sentence."""
    replacement = facts.replacement
    if replacement is None:
        return None
    if replacement.reason:
        message = f"the condition Sealed says: {replacement.message}"
        return Cause(causes.HELD, message, _CHECK_OPERATOR, _describe(facts))
    if replacement.is_deleting:
        advice = "Roll the pods back to a template without the label and the annotation, or delete them. To see them"
        return Cause(causes.HELD, DELETING, advice, _list_pods(facts))
    return None


def serving(lease: str) -> str:
    """Return what follows the name and the term of a leader that holds the lease through an endpoint."""
    return f", through its endpoint for the Lease {lease} (`transfer` is ignored; delete the pod instead)"


def is_unsealing(facts: Facts) -> bool:
    """Return whether the declaration admits only the operator, which wins a term to remove a seal (L23)."""
    return facts.is_managed and facts.spec is not None and facts.spec.identities == (UNSEALER,)


def without_unsealer(facts: Facts) -> Facts:
    """Return the facts with a vacant lease, if the operator holds it. After that term, the API server elects."""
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


def _describe(facts: Facts) -> str:
    return commands.kubectl(facts, "describe", "leaderlease", facts.short_name)


def _list_pods(facts: Facts) -> str:
    return commands.kubectl(facts, "get", "pods", "-L", "leaderlease.dev/inject")
