"""Helpers for building, merging and comparing Kubernetes status conditions."""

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
SEALED: Final = "Sealed"
"""Appears only on a LeaderLease with ``replaces``."""
MIRROR_TAKEN: Final = "MirrorTaken"
"""Appears only while the Lease with the name of a LeaderLease is used for another election."""
FULLY_OWNED: Final = "FullyOwned"
"""Appears only on a LeaderLease with ``shards``. A set has no ``LeaderElected``."""
WRITE_FAILED: Final = "WriteFailed"
"""``Reconciling``, ``Stalled``, ``LeaderNotReady`` and ``WriteFailed`` appear in a status only while they are true."""
OWN_TYPES: Final = frozenset(
    (
        READY,
        LEADER_ELECTED,
        QUORUM_AVAILABLE,
        RECONCILING,
        STALLED,
        LEADER_NOT_READY,
        WRITE_FAILED,
        SEALED,
        MIRROR_TAKEN,
        FULLY_OWNED,
        "Available",
        "Impaired",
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
"""The condition types that the operator writes on LeaderLeases and LeaderQuorums. Other controllers may add more."""


class Condition(msgspec.Struct, frozen=True):
    """The desired state of a Kubernetes status condition."""

    type: str
    status: str
    reason: str
    message: str
    cause: str = ""
    """For ``LeaderElected``, the value of ``status.cause``, which is more exact than the reason."""


def merge(old: Sequence[Json], wanted: Iterable[Condition], generation: int, now: str) -> list[Json]:
    """Build a status's condition list, updating ``lastTransitionTime`` only for conditions whose status changed.

    Args:
        old: The current conditions. Types that are not in ``wanted`` are dropped.
        wanted: The new conditions, in display order.
        generation: The value for ``observedGeneration``.
        now: The current timestamp.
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
    """Return the condition of type ``kind`` from ``status``, or an empty dict if it is absent."""
    found: Json = next((c for c in status.get("conditions") or () if c["type"] == kind), {})
    return found


def is_same_status(status: Json, old: Json, ignored: str = "") -> bool:
    """Return whether two statuses are equal, apart from the ``ignored`` field and other controllers' conditions."""

    def ours(one: Json) -> Json:
        conditions = {c["type"]: c for c in one.get("conditions") or () if c["type"] in OWN_TYPES}
        return {**one, "conditions": conditions, ignored: None}

    return ours(status) == ours(old)


def status_patch(status: Json, old: Json) -> Json:
    """Return the merge patch from an old status to a new one, preserving other controllers' conditions."""
    others = [one for one in old.get("conditions") or () if one["type"] not in OWN_TYPES]
    return _replacement_patch({**status, "conditions": [*status["conditions"], *others]}, old)


def _replacement_patch(new: Json, old: Json) -> Json:
    nested = {
        key: _replacement_patch(new[key], old[key]) for key in new.keys() & old.keys() if isinstance(new[key], dict)
    }
    return {**dict.fromkeys(old), **new, **nested}
