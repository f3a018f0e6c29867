"""Tracks the operator's write attempts and decides when to retry. Performs no I/O.

- A failed write is retried with exponential backoff. A write with different content skips the backoff, so that earlier
  failures do not delay the updates for a new leader.
- If the same write is needed repeatedly, another writer is reverting it. The write is then treated as failed, so that
  the two writers do not overwrite each other in a tight loop.
- A conflict only means that the cached object was stale. Conflicts are reported only if they keep recurring.
"""

from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from leaderlease.base.backoff import doubled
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
from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.resource import EVENT, LEADER_QUORUM, POD

PAUSE_FIRST_S: Final = 0.25
PAUSE_MAX_S: Final = 15.0
"""Bounds of the backoff after a failed write."""
REPEATS_MAX: Final = 3
"""How many times a write may be repeated, or may conflict, before it is treated as failed."""
CALM_S: Final = 15.0
"""How long a successful write must stay in effect before its attempt history is discarded."""
DECLARATION: Final = "declaration"
"""The pseudo-kind for a lease declaration stored in a quorum."""
READ: Final = "Read"
"""The ``Target.verb`` value for a read that must succeed before a write."""


class Target(msgspec.Struct, frozen=True):
    """Identifies an operation and the object that it modifies.

    Attributes:
        verb: The action's class name.
    """

    verb: str
    kind: str
    namespace: str
    name: str


class Failure(msgspec.Struct, frozen=True):
    """A failed write.

    Attributes:
        reason: A machine-readable, one-word reason.
        message: The error message from the API server or the quorum.
    """

    target: Target
    reason: Reason
    message: str


class Attempts(msgspec.Struct, frozen=True):
    """The recent history of attempts to write one object. Times are in seconds on the monotonic clock.

    Attributes:
        action: The most recently attempted action.
        at_s: When the last attempt finished.
        due_s: The earliest time at which the same action may be retried.
        failed: The number of consecutive failures.
        written: The number of consecutive successful writes with the same content.
        reason: The failure reason, or an empty string if there is no failure to report.
    """

    action: Action
    at_s: float
    due_s: float = 0.0
    failed: int = 0
    written: int = 0
    reason: Reason | Literal[""] = ""
    message: str = ""


def target_of(action: Action) -> Target:
    """Return the ``Target`` that identifies the action's type and the object that it modifies."""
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
    """Return the data that an action writes, for comparison with earlier attempts.

    Resource versions and timestamps are omitted, because they vary between reconciliations.
    """
    match action:
        case Apply() | Merge():
            return {**action.body, "metadata": without(action.body.get("metadata") or {}, "resourceVersion")}
        case PatchStatus():
            conditions = [without(one, "lastTransitionTime") for one in action.status.get("conditions") or ()]
            # The transition count derives from the stored status, so it changes if another writer edits the status.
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
    """Return whether ``action`` may be attempted now, given the previous attempts in ``known``."""
    if known is None or _content(known.action) != _content(action):
        return True
    # The Event exists, or the plan has not seen the written version of the pod yet.
    is_done = isinstance(action, Post) or (isinstance(action, Label | Annotate) and action == known.action)
    return now_s >= known.due_s and not (is_done and not known.failed)


def after_success(known: Attempts | None, action: Action, now_s: float) -> Attempts:
    """Return the updated attempt history after a successful write."""
    # Other actions are requests, which may be repeated until they take effect.
    is_kept = isinstance(action, Apply | Merge | Delete | Scale | Label | Annotate | PatchStatus)
    if known is None or not is_kept or is_forgotten(known, now_s):
        return Attempts(action, now_s, written=1)
    is_again = known.reason == Reason.CHANGED_BY_ANOTHER or _content(known.action) == _content(action)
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
        reason=Reason.CHANGED_BY_ANOTHER,
        message=message,
    )


def after_failure(
    known: Attempts | None, action: Action, now_s: float, reason: Reason | Literal[""], message: str
) -> Attempts:
    """Return the updated attempt history, including the next retry time, after a failed write."""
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
    """Return the updated attempt history after a write conflict caused by a stale cached object."""
    if known is not None and known.failed >= REPEATS_MAX:
        return after_failure(known, action, now_s, Reason.CHANGED_BY_ANOTHER, message)
    known = known or Attempts(action, now_s)
    return replace(known, action=action, at_s=now_s, due_s=now_s, failed=known.failed + 1)


def is_forgotten(known: Attempts, now_s: float) -> bool:
    """Return whether the last write succeeded and is old enough for its attempt history to be discarded."""
    return not known.failed and now_s >= calm_at_s(known)


def calm_at_s(known: Attempts) -> float:
    """Return the time at which the attempt history of a successful write can be discarded."""
    return max(known.at_s, known.due_s) + CALM_S


def _pause_s(failures: int) -> float:
    return doubled(failures - 1, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
