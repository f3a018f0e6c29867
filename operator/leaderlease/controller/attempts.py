"""What the operator remembers of its attempts at one write, and when it tries again. Pure.

Rule 1: a write that failed is tried again after a pause, which doubles with each failure. A write with other content
        does not wait: a new leader must not pay for the refusals of the old one.
Rule 2: a write that is needed again and again is undone by somebody. It counts as failed, so that the two do not fight
        at full speed.
Rule 3: a conflict only means that our copy was stale. It is reported if it keeps happening.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.backoff import doubled
from leaderlease.controller.actions import (
    Action,
    Annotate,
    Apply,
    ChangeMembers,
    Compact,
    Declare,
    Delete,
    Evict,
    Label,
    Merge,
    PatchStatus,
    Post,
    Scale,
    Withdraw,
    without,
)
from leaderlease.controller.kube.resource import EVENT, LEADER_QUORUM, POD

PAUSE_FIRST_S: Final = 0.25
PAUSE_MAX_S: Final = 15.0
"""Bounds of the pause of rule 1."""
REPEATS_MAX: Final = 3
"""How often the same write, or the same conflict, may occur before it counts as failed."""
CALM_S: Final = 15.0
"""A write that has stayed for this long is forgotten."""
DECLARATION: Final = "declaration"
"""Stands for the kind of what a quorum stores about a lease."""
READ: Final = "Read"
"""The verb of a read that a write depends on."""

REFUSED: Final = "Refused"
CHANGED: Final = "ChangedByPolicy"
UNDONE: Final = "ChangedByAnother"
NO_ANSWER: Final = "NoAnswer"


class Target(msgspec.Struct, frozen=True):
    """What an action writes.

    Attributes:
        verb: The class of the action.
    """

    verb: str
    kind: str
    namespace: str
    name: str


class Failure(msgspec.Struct, frozen=True):
    """A write that has not succeeded.

    Attributes:
        reason: One word, for programs.
        message: What the API server or the quorum answered.
    """

    target: Target
    reason: str
    message: str


class Attempts(msgspec.Struct, frozen=True):
    """The latest attempts at one target. Times are monotonic seconds.

    Attributes:
        action: What was tried last.
        at_s: When that attempt ended.
        due_s: When the same may be tried again.
        failed: Consecutive failures.
        written: Consecutive successes with the same content.
        reason: Of the failure; empty if there is none to report.
    """

    action: Action
    at_s: float
    due_s: float = 0.0
    failed: int = 0
    written: int = 0
    reason: str = ""
    message: str = ""


def target_of(action: Action) -> Target:
    """Return what an action writes."""
    verb = type(action).__name__
    match action:
        case Declare() | Withdraw():
            return Target(verb=verb, kind=DECLARATION, namespace=action.quorum, name=action.name)
        case ChangeMembers() | Compact():
            return Target(verb=verb, kind=LEADER_QUORUM.name, namespace="", name=action.quorum)
        case Apply() | Post():
            kind = action.kind if isinstance(action, Apply) else EVENT
            metadata = action.body["metadata"]
            return Target(verb=verb, kind=kind.name, namespace=metadata.get("namespace", ""), name=metadata["name"])
        case Merge() | Delete() | PatchStatus():
            return Target(verb, action.kind.name, action.namespace, action.name)
        case Label() | Annotate():
            return Target(verb, POD.name, action.pod.namespace, action.pod.name)
        case Evict() | Scale():
            kind_name = POD.name if isinstance(action, Evict) else "StatefulSet"
            return Target(verb, kind_name, action.namespace, action.name)


def _content(action: Action) -> object:
    """Return what an action wants, without the versions and times that differ between two plans."""
    match action:
        case Apply() | Merge():
            return {**action.body, "metadata": without(action.body.get("metadata") or {}, "resourceVersion")}
        case PatchStatus():
            conditions = [without(one, "lastTransitionTime") for one in action.status.get("conditions") or ()]
            # The count of transitions is computed from the stored status, so it moves if somebody changes that.
            return action.uid, {**without(action.status, "transitions"), "conditions": conditions}
        case Label():
            return action.pod.uid, action.role
        case Annotate():
            return action.pod.uid, action.name, action.value
        case Post():
            return None  # its name identifies it
        case _:
            return action


def is_due(known: Attempts | None, action: Action, now_s: float) -> bool:
    """Return whether an action may be carried out now (rule 1)."""
    if known is None or _content(known.action) != _content(action):
        return True
    # The Event exists, or the plan has not seen the written version of the pod yet.
    is_done = isinstance(action, Post) or (isinstance(action, Label | Annotate) and action == known.action)
    return now_s >= known.due_s and not (is_done and not known.failed)


def after_success(known: Attempts | None, action: Action, now_s: float) -> Attempts:
    """Record a write that was accepted (rule 2)."""
    # The others are requests that may be repeated until they take effect.
    is_kept = isinstance(action, Apply | Merge | Delete | Scale | Label | Annotate | PatchStatus)
    if known is None or not is_kept or is_forgotten(known, now_s):
        return Attempts(action, now_s, written=1)
    is_again = known.reason == UNDONE or _content(known.action) == _content(action)
    written = known.written + 1 if is_again else 1
    if written <= REPEATS_MAX:
        return Attempts(action, now_s, written=written)
    message = "another client keeps overwriting the operator's changes; see metadata.managedFields, or the audit log"
    return Attempts(
        action=action,
        at_s=now_s,
        due_s=now_s + _pause_s(written - REPEATS_MAX),
        failed=0,
        written=written,
        reason=UNDONE,
        message=message,
    )


def after_failure(known: Attempts | None, action: Action, now_s: float, reason: str, message: str) -> Attempts:
    """Record a write that failed (rule 1)."""
    failed = known.failed + 1 if known is not None else 1
    return Attempts(
        action=action,
        at_s=now_s,
        due_s=now_s + _pause_s(failed),
        failed=failed,
        written=0,
        reason=reason,
        message=message,
    )


def after_conflict(known: Attempts | None, action: Action, now_s: float, message: str) -> Attempts:
    """Record a write that was planned from a stale copy (rule 3)."""
    if known is not None and known.failed >= REPEATS_MAX:
        return after_failure(known, action, now_s, UNDONE, message)
    known = known or Attempts(action, now_s)
    return replace(known, action=action, at_s=now_s, due_s=now_s, failed=known.failed + 1)


def is_forgotten(known: Attempts, now_s: float) -> bool:
    """Return whether a successful write has stayed long enough to be forgotten."""
    return not known.failed and now_s >= calm_at_s(known)


def calm_at_s(known: Attempts) -> float:
    """Return when a successful write is forgotten."""
    return max(known.at_s, known.due_s) + CALM_S


def _pause_s(failures: int) -> float:
    return doubled(failures - 1, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
