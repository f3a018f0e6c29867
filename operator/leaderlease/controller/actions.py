"""The actions of a plan. They are values: ``apply`` does the I/O."""

from typing import Any, Final

import msgspec

from leaderlease.controller.kube.conditions import is_same_status
from leaderlease.controller.kube.resource import LABEL_ROLE, LEADER_QUORUM, Json, Kind, Pod
from leaderlease.wire.session import Spec


class Declare(msgspec.Struct, frozen=True):
    """Write a lease's declaration to its quorum."""

    quorum: str
    name: str
    spec: Spec


class Withdraw(msgspec.Struct, frozen=True):
    """Withdraw a declaration."""

    quorum: str
    name: str


class Apply(msgspec.Struct, frozen=True):
    """Write an object with server-side apply."""

    kind: Kind
    body: Json


class Merge(msgspec.Struct, frozen=True):
    """Merge a patch into an existing object. It replaces whole lists, while ``Apply`` keeps others' entries."""

    kind: Kind
    namespace: str
    name: str
    body: Json


class Delete(msgspec.Struct, frozen=True):
    """Delete an object, if it is still the one with this uid."""

    kind: Kind
    namespace: str
    name: str
    uid: str


class Evict(msgspec.Struct, frozen=True):
    """Delete a pod, so that its StatefulSet recreates it, if it is still the one with this uid.

    Attributes:
        is_free: Delete the pod directly, without regard to its disruption budget.
    """

    namespace: str
    name: str
    uid: str
    is_free: bool = False


class Scale(msgspec.Struct, frozen=True):
    """Set the replicas of a StatefulSet."""

    namespace: str
    name: str
    replicas: int


class ChangeMembers(msgspec.Struct, frozen=True):
    """Add and remove members of a quorum, by uuid. A repeated request continues the same change."""

    quorum: str
    add: tuple[str, ...]
    remove: tuple[str, ...]


class Compact(msgspec.Struct, frozen=True):
    """Drop the vacant leases of a quorum."""

    quorum: str


class Label(msgspec.Struct, frozen=True):
    """Set a pod's role label; None removes it."""

    pod: Pod
    role: str | None


class Annotate(msgspec.Struct, frozen=True):
    """Set an annotation of a pod."""

    pod: Pod
    name: str
    value: str


class Post(msgspec.Struct, frozen=True):
    """Create an Event, unless it exists: its name identifies the change that it reports."""

    body: Json


class PatchStatus(msgspec.Struct, frozen=True):
    """Apply a status.

    Attributes:
        version: The resourceVersion that the object must have; empty for any. It is needed because the API server does
            not compare the uid when it applies a status.
    """

    kind: Kind
    namespace: str
    name: str
    uid: str
    status: Json
    version: str = ""


QuorumAction = Declare | Withdraw | ChangeMembers | Compact
Action = QuorumAction | Apply | Merge | Delete | Evict | Scale | Label | Annotate | Post | PatchStatus


SHARED_LISTS: Final = ("metadata.ownerReferences", "spec.ports")
"""Lists to which others may add entries."""


def covers(observed: Any, wanted: Any) -> bool:
    """Return whether an object already has the wanted fields. Fields that the server or others added are ignored."""
    return difference(observed, wanted) is None


def difference(observed: Any, wanted: Any, path: str = "") -> str | None:
    """Return the path of the first wanted field that an object lacks; None if it has all.

    Maps may have extra entries, and lists other than ``SHARED_LISTS`` may not. An empty list equals a missing one,
    because the server returns it as null or omits it. An empty map does not, because the presence of some fields has a
    meaning.
    """
    if isinstance(wanted, dict) and isinstance(observed, dict):
        paths = (difference(observed.get(key), value, f"{path}.{key}".lstrip(".")) for key, value in wanted.items())
        return next((one for one in paths if one is not None), None)
    if isinstance(wanted, list):
        found = [] if observed is None else observed
        if not isinstance(found, list):
            return path
        if path in SHARED_LISTS:
            return None if all(any(covers(one, entry) for one in found) for entry in wanted) else path
        return None if len(found) == len(wanted) and all(map(covers, found, wanted)) else path
    return None if observed == wanted else path


def changed_field(action: Action, answer: Json | None) -> str | None:
    """Return a field that the API server has stored differently than it was written."""
    match action:
        case Apply(kind, body) if answer is not None:
            wanted = {**body, "metadata": without(body["metadata"], "resourceVersion")}
            if kind is LEADER_QUORUM:  # the endpoints of others stay until a ``Merge`` replaces the list
                wanted["spec"] = without(body["spec"], "endpoints")
            return difference(answer, wanted)
        case Merge(kind, _, _, body) if answer is not None and kind is LEADER_QUORUM:
            return difference(answer, {**body, "metadata": without(body.get("metadata", {}), "resourceVersion")})
        case Label(_, role) if answer is not None:
            return difference(answer["metadata"].get("labels") or {}, {LABEL_ROLE: role}, "metadata.labels")
        case Annotate(_, name, value) if answer is not None:
            return difference(answer["metadata"].get("annotations") or {}, {name: value}, "metadata.annotations")
        case PatchStatus() if answer is not None:
            return None if is_same_status(action.status, answer.get("status") or {}) else "status"
    return None


def without(fields: Json, name: str) -> Json:
    """Return a map without one of its keys."""
    return {key: value for key, value in fields.items() if key != name}
