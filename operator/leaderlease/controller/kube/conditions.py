"""Kubernetes status conditions: a status, a machine-readable reason, and a message."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from leaderlease.controller.kube.resource import Json

TRUE = "True"
FALSE = "False"
UNKNOWN = "Unknown"

READY: Final = "Ready"
LEADER_ELECTED: Final = "LeaderElected"
QUORUM_AVAILABLE: Final = "QuorumAvailable"
RECONCILING: Final = "Reconciling"
STALLED: Final = "Stalled"
LEADER_NOT_READY: Final = "LeaderNotReady"
WRITE_FAILED: Final = "WriteFailed"
"""This condition and the previous three are present only while they are true."""
OWN_TYPES: Final = frozenset(
    (
        READY,
        LEADER_ELECTED,
        QUORUM_AVAILABLE,
        RECONCILING,
        STALLED,
        LEADER_NOT_READY,
        WRITE_FAILED,
        "Available",
        "MembershipSettled",
        "UnknownMember",
        "AcceptorAmnesia",
        "Spread",
        "NodesUpdated",
        "NodeFailing",
        "TokenKeysStale",
        "NamespacesUnreadable",
        "WatchesRefused",
        "CertificateExpiresSoon",
        "GiveUpRefused",
        "LocksWaiting",
    )
)
"""The conditions that the operator writes, of LeaderLeases and LeaderQuorums. Others may add further ones."""


class Condition(msgspec.Struct, frozen=True):
    """The desired content of a condition."""

    type: str
    status: str
    reason: str
    message: str


def merge(old: Sequence[Json], wanted: Iterable[Condition], generation: int, now: str) -> list[Json]:
    """Return conditions for a status; ``lastTransitionTime`` moves only where the status changes.

    Args:
        old: Conditions of the present status. Types that are not wanted disappear.
        wanted: The new conditions, in display order.
        generation: The generation of the spec that they are based on.
        now: A timestamp.
    """
    known = {condition["type"]: condition for condition in old}
    merged = []
    for condition in wanted:
        before = known.get(condition.type)
        is_same = before is not None and before.get("status") == condition.status
        since = before["lastTransitionTime"] if before is not None and is_same else now
        merged.append(
            {
                "type": condition.type,
                "status": condition.status,
                "observedGeneration": generation,
                "lastTransitionTime": since,
                "reason": condition.reason,
                "message": condition.message,
            }
        )
    return merged


def find(status: Json, kind: str) -> Json:
    """Return one condition of a status; empty if it has none."""
    found: Json = next((c for c in status.get("conditions") or () if c["type"] == kind), {})
    return found


def is_same_status(status: Json, old: Json, ignored: str = "") -> bool:
    """Return whether two statuses are equal, except for one field and for the conditions of others."""

    def ours(one: Json) -> Json:
        conditions = {c["type"]: c for c in one.get("conditions") or () if c["type"] in OWN_TYPES}
        return {**one, "conditions": conditions, ignored: None}

    return ours(status) == ours(old)


def status_patch(status: Json, old: Json) -> Json:
    """Return the merge patch that turns an old status into a new one, and keeps the conditions of others."""
    others = [one for one in old.get("conditions") or () if one["type"] not in OWN_TYPES]
    return _replacement_patch({**status, "conditions": [*status["conditions"], *others]}, old)


def _replacement_patch(new: Json, old: Json) -> Json:
    nested = {
        key: _replacement_patch(new[key], old[key]) for key in new.keys() & old.keys() if isinstance(new[key], dict)
    }
    return {**dict.fromkeys(old), **new, **nested}
