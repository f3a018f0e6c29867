"""Reports that a quorum grants terms again, as it does after a restore of its disks. Performs no I/O.

The nodes cannot notice that, but the status of a LeaderLease outlasts their disks. This only reports: the holder, its
traffic and ``Ready`` stay as they are.

The report lasts until somebody has raised the terms of the whole quorum. A busy lease soon counts past its old terms,
but the leases that have no LeaderLease may still be behind.
"""

from leaderlease.controller.actions import Post
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.events import event
from leaderlease.controller.leases.history import regranted
from leaderlease.controller.leases.observed import Observed


def repeated_term(seen: Observed) -> int | None:
    """Return ``status.repeatedTerm``: the highest term from before the quorum went back, until that is repaired."""
    old = seen.status
    if not seen.is_quorum_available:
        return old.repeated_term
    highest = old.term if regranted(seen.history, old) else old.repeated_term
    if highest is None:
        return None
    is_holder_behind = seen.history.holder is not None and seen.history.term <= highest
    return highest if seen.floor < highest or is_holder_behind else None


def repeat_condition(seen: Observed) -> Condition | None:
    """Return the condition ``TermsRepeat``, or None if they do not."""
    if (highest := repeated_term(seen)) is None:
        return None
    message = (
        f"quorum {seen.spec.quorum!r} repeats terms, those of this lease up to {highest}, so they no longer fence "
        "former leaders: its disks were restored, or it was created again. "
        "Next: leaderlease help LeaderLeaseTermsRepeat"
    )
    return Condition(ConditionType.TERMS_REPEAT, TRUE, Reason.QUORUM_WENT_BACK, message)


def repeat_events(seen: Observed) -> list[Post]:
    """Return a warning Event if the condition is new."""
    found = repeat_condition(seen)
    if found is None or seen.status.condition(ConditionType.TERMS_REPEAT):
        return []
    note, key = found.message, f"{seen.status.term}.repeat"
    body = event(seen.body, reason="TermsRepeat", action="Elect", note=note, key=key, now=seen.now, kind="Warning")
    return [Post(body)]
