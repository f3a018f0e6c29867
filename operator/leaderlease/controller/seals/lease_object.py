"""Reads a replaced Lease, and builds the writes that seal and unseal it (L20). Performs no I/O.

An admission policy enforces the seal, so it holds without a running operator, which renewing the Lease would need. A
long duration would not do either, because Python's elector ignores it.
"""

from typing import Final

from leaderlease.controller.kube.endpoint_names import ANNOTATION_SEALED_BY, LABEL_SEALED
from leaderlease.controller.kube.mirror import disowning_patch, mirrored_by
from leaderlease.controller.kube.resource import LEASE, Json
from leaderlease.controller.seals.values import DURATION_UNKNOWN_S, LeaseRecord

LONG_AGO: Final = "2000-01-01T00:00:00.000000Z"
"""The times of a sealed Lease. Some electors ignore an empty holder until the record has expired."""
PROBE_HOLDER: Final = "leaderlease/dry-run"


def record_of(body: Json | None, quiet_s: float = 0.0) -> LeaseRecord:
    """Return what the steps need to know of a Lease, or of its absence."""
    if body is None:
        return LeaseRecord(quiet_s=quiet_s)
    metadata = body["metadata"]
    spec = body.get("spec") or {}
    duration_s = spec.get("leaseDurationSeconds") or 0
    is_sealed = LABEL_SEALED in (metadata.get("labels") or {})
    return LeaseRecord(
        version=metadata["resourceVersion"],
        holder=spec.get("holderIdentity") or "",
        duration_s=duration_s if duration_s > 0 else DURATION_UNKNOWN_S,
        asked_s=duration_s if duration_s > 0 and spec.get("holderIdentity") and not mirrored_by(body) else None,
        sealed_by=(metadata.get("annotations") or {}).get(ANNOTATION_SEALED_BY, "") if is_sealed else None,
        mirrored_by=mirrored_by(body),
        quiet_s=quiet_s,
    )


def sealed_lease(replaces: str, owner: str, token: str, holder: str = "") -> Json:
    """Return a new sealed Lease.

    Args:
        owner: The LeaderLease, as ``namespace/name``.
        token: The label's value. It must be new, or the write would not change the resourceVersion of a sealed Lease.
        holder: For the dry run that the policy must deny.
    """
    namespace, _, name = replaces.partition("/")
    seal = {"labels": {LABEL_SEALED: token}, "annotations": {ANNOTATION_SEALED_BY: owner}}
    times = {"leaseDurationSeconds": 1, "acquireTime": LONG_AGO, "renewTime": LONG_AGO}
    return {
        "apiVersion": LEASE.api_version,
        "kind": LEASE.name,
        "metadata": {"namespace": namespace, "name": name, **seal},
        "spec": {"holderIdentity": holder, **times, "leaseTransitions": 0},
    }


def sealing_patch(found: Json, sealed: Json) -> Json:
    """Return the merge patch that turns ``found`` into ``sealed``, and keeps its other labels and annotations."""
    disowned = disowning_patch(found)
    metadata = {key: disowned.get(key, {}) | sealed["metadata"][key] for key in ("labels", "annotations")}
    transitions = (found.get("spec") or {}).get("leaseTransitions") or 0
    # The deletion of an owner would delete the seal.
    return {
        "metadata": {**metadata, "ownerReferences": None},
        "spec": {**sealed["spec"], "leaseTransitions": transitions},
    }


def unsealing_patch() -> Json:
    """Return the merge patch that removes the seal. It leaves a holder from a time without the policy."""
    return {"metadata": {"labels": {LABEL_SEALED: None}, "annotations": {ANNOTATION_SEALED_BY: None}}}


def if_unchanged(patch: Json, version: str) -> Json:
    """Return a merge patch that fails unless the object still has this resourceVersion."""
    return {**patch, "metadata": {**patch["metadata"], "resourceVersion": version}}
