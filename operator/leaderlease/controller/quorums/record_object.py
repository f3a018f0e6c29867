"""Pure functions for storing the cluster record in a dedicated LeaderQuorum object (F7).

- The object has no namespace, owner or release label, so it survives until the CRD is deleted. The operator needs no
  additional permissions to manage it.
- The object's operator label names a namespace that cannot exist, so no operator version reconciles it.
- The object is created empty, and the record is then written with compare-and-swap.
- The object is keyed by both cluster UID and StatefulSet, because all static manifests use the same UID.

The real LeaderQuorum is not kept instead, because its status and annotations would mislead the next installation. A
ConfigMap in another namespace could be refused by a policy, and the nodes would then never start.
"""

import zlib
from collections.abc import Iterable
from typing import Final

import msgspec

from leaderlease.controller.actions import Action, Apply, Merge
from leaderlease.controller.kube.resource import (
    ANNOTATION_HINT,
    API_VERSION,
    GROUP,
    LABEL_OPERATOR,
    LEADER_QUORUM,
    Json,
)
from leaderlease.controller.quorums.record import Record
from leaderlease.errors import LeaderLeaseError

LABEL_RECORD_OF: Final = f"{GROUP}/record-of"
"""Label that names the LeaderQuorum described by a cluster record."""
ANNOTATION_RECORD: Final = f"{GROUP}/record"
ANNOTATION_NODES: Final = f"{GROUP}/nodes"
"""Annotation that holds the namespace and name of the quorum's StatefulSet."""
NO_OPERATOR: Final = "no.operator"
NO_ENDPOINT: Final = "record.invalid:7400"
HINT: Final = "Not a quorum, but the operator's record of one. Without it, a new installation may repeat terms."


def record_name(origin: str, nodes: str) -> str:
    """Return the name of the object that stores the record for a given cluster UID and StatefulSet."""
    return f"record-{origin}-{zlib.crc32(nodes.encode()):08x}"


def read_record(body: Json | None) -> Record | None:
    """Decode the cluster record from an object's annotation, or return None if no record is stored yet.

    Raises:
        LeaderLeaseError: The record is corrupt. Ignoring it could cause lease terms to be reused.
    """
    text = _annotation(body or {}, ANNOTATION_RECORD)
    if body is None or not text:
        return None
    try:
        return msgspec.json.decode(text, type=Record)
    except msgspec.MsgspecError as error:
        raise LeaderLeaseError(
            f"could not parse annotation {ANNOTATION_RECORD} of LeaderQuorum {body['metadata']['name']}: {error}. "
            "Restore the annotation, or delete the LeaderQuorum while the quorum is healthy"
        ) from error


def predecessor_among(bodies: Iterable[Json], quorum: str, nodes: str) -> Record | None:
    """Return the latest cluster record left by another StatefulSet that used the same quorum name, or None.

    Raises:
        LeaderLeaseError: A record is corrupt.
    """
    records = [
        record
        for body in bodies
        if (body["metadata"].get("labels") or {}).get(LABEL_RECORD_OF) == quorum
        if _annotation(body, ANNOTATION_NODES) != nodes and (record := read_record(body)) and record.has_begun
    ]
    return max(records, key=lambda one: one.highest, default=None)


def plan_store(found: Json | None, record: Record, *, origin: str, quorum: str, nodes: str) -> Action:
    """Return the action that writes the cluster record.

    If the object that stores the record does not exist yet, the action creates that object instead.
    """
    name = record_name(origin, nodes)
    labels = {LABEL_OPERATOR: NO_OPERATOR, LABEL_RECORD_OF: quorum}
    if found is None:
        metadata = {"name": name, "labels": labels, "annotations": {ANNOTATION_HINT: HINT, ANNOTATION_NODES: nodes}}
        spec = {"clusterUID": origin, "endpoints": [NO_ENDPOINT]}
        body = {"apiVersion": API_VERSION, "kind": LEADER_QUORUM.name, "metadata": metadata, "spec": spec}
        return Apply(LEADER_QUORUM, body)
    annotations = {ANNOTATION_RECORD: msgspec.json.encode(record).decode()}
    version = found["metadata"]["resourceVersion"]
    changes = {"resourceVersion": version, "labels": labels, "annotations": annotations}
    return Merge(kind=LEADER_QUORUM, namespace="", name=name, body={"metadata": changes})


def _annotation(body: Json, name: str) -> str:
    return str((body.get("metadata", {}).get("annotations") or {}).get(name, ""))
