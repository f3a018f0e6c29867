"""Tells the Lease that mirrors a LeaderLease from a Lease on which a program elects. Performs no I/O.

Labels and owner references cannot tell them apart, because client-go keeps both when it takes over a mirror. But every
elector writes ``renewTime``, and the operator never writes it to a mirror.
"""

from typing import Final

from leaderlease.controller.kube.resource import (
    ANNOTATION_HINT,
    GROUP,
    LABEL_LEASE,
    LABEL_MANAGED,
    LEADER_LEASE,
    MANAGED_BY,
    Json,
)

ANNOTATION_TERM: Final = f"{GROUP}/term"


def is_election(lease: Json) -> bool:
    """Return whether a program has elected on a Lease, or the operator has sealed it."""
    return bool((lease.get("spec") or {}).get("renewTime"))


def mirrored_by(lease: Json) -> str:
    """Return the LeaderLease that a Lease mirrors, as ``namespace/name``, or an empty string if it is not a mirror."""
    metadata = lease["metadata"]
    name = (metadata.get("labels") or {}).get(LABEL_LEASE)
    return f"{metadata['namespace']}/{name}" if name and not is_election(lease) else ""


def disowning_patch(lease: Json) -> Json:
    """Return the merge patch that removes a mirror's own ``metadata``, or an empty dict if the Lease has none."""
    metadata = lease["metadata"]
    labels = metadata.get("labels") or {}
    owners = metadata.get("ownerReferences") or []
    others = [one for one in owners if one["kind"] != LEADER_LEASE.name]
    if LABEL_LEASE not in labels and others == owners:
        return {}
    return {
        "labels": {LABEL_LEASE: None, **({LABEL_MANAGED: None} if labels.get(LABEL_MANAGED) == MANAGED_BY else {})},
        "annotations": {ANNOTATION_HINT: None, ANNOTATION_TERM: None},
        "ownerReferences": others or None,
    }
