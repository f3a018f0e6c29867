"""Stores the record of a cluster in a LeaderQuorum of its own (F7). Pure.

Rule 1: that object has no namespace, no owner and no label of a release, so only the deletion of the CRD removes it.
        The operator needs no further right for it.
Rule 2: it is labelled for a namespace that cannot exist, so operators of all releases leave it alone.
Rule 3: it is created empty, and the record is written with compare-and-swap.
Rule 4: it belongs to one cluster UID and one StatefulSet, because all static manifests have the same UID.
"""

import zlib
from collections.abc import Iterable
from typing import Final

import msgspec

from leaderlease.controller.actions import Action, Apply, Merge
from leaderlease.controller.kube.resource import ANNOTATION_HINT, API_VERSION, GROUP, LEADER_QUORUM, Json
from leaderlease.controller.quorums.own_quorum import LABEL_OPERATOR
from leaderlease.controller.quorums.record import Record
from leaderlease.errors import LeaderLeaseError

LABEL_RECORD_OF: Final = f"{GROUP}/record-of"
"""The name of the LeaderQuorum that the record is about."""
ANNOTATION_RECORD: Final = f"{GROUP}/record"
ANNOTATION_NODES: Final = f"{GROUP}/nodes"
"""Namespace and name of the StatefulSet."""
NO_OPERATOR: Final = "no.operator"
NO_ENDPOINT: Final = "record.invalid:7400"
HINT: Final = "Not a quorum, but the operator's record of one. Without it, a new installation may repeat terms."


def record_name(origin: str, nodes: str) -> str:
    """Return the name of the object for a cluster UID and a StatefulSet (rule 4)."""
    return f"record-{origin}-{zlib.crc32(nodes.encode()):08x}"


def read_record(body: Json | None) -> Record | None:
    """Return the record in an object; None if it has none yet.

    Raises:
        LeaderLeaseError: Somebody has damaged it. To begin without it could repeat terms.
    """
    text = _annotation(body or {}, ANNOTATION_RECORD)
    if body is None or not text:
        return None
    try:
        return msgspec.json.decode(text, type=Record)
    except msgspec.MsgspecError as error:
        raise LeaderLeaseError(
            f"the annotation {ANNOTATION_RECORD} of LeaderQuorum {body['metadata']['name']} cannot be read: {error}. "
            "Restore it, or delete that object while the quorum works"
        ) from error


def predecessor_among(bodies: Iterable[Json], quorum: str, nodes: str) -> Record | None:
    """Return the latest record of another StatefulSet that has served a quorum of this name; raises as above."""
    records = [
        record
        for body in bodies
        if (body["metadata"].get("labels") or {}).get(LABEL_RECORD_OF) == quorum
        if _annotation(body, ANNOTATION_NODES) != nodes and (record := read_record(body)) and record.has_begun
    ]
    return max(records, key=lambda one: one.highest, default=None)


def plan_store(found: Json | None, record: Record, *, origin: str, quorum: str, nodes: str) -> Action:
    """Return the next write towards a stored record (rule 3)."""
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
