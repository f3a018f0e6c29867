"""The actions that make up a reconciliation plan. Actions are plain data, and are executed by the ``apply`` module."""

from typing import Any, Final

import msgspec

from leaderlease.controller.kube.conditions import is_same_status
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import LABEL_ROLE, LEADER_QUORUM, Json, Kind
from leaderlease.wire.session import Spec


class Declare(msgspec.Struct, frozen=True):
    """Write a lease's declaration to its quorum."""

    quorum: str
    name: str
    spec: Spec


class Withdraw(msgspec.Struct, frozen=True):
    """Remove a lease's declaration from its quorum."""

    quorum: str
    name: str


class Apply(msgspec.Struct, frozen=True):
    """Write an object with server-side apply, which takes its fields from other writers.

    Attributes:
        is_new: If True, create the object instead. That fails if somebody else has just taken its name.
    """

    kind: Kind
    body: Json
    is_new: bool = False


class Merge(msgspec.Struct, frozen=True):
    """Apply a merge patch to an existing object.

    A merge patch replaces lists entirely, whereas ``Apply`` preserves entries owned by other field managers.
    """

    kind: Kind
    namespace: str
    name: str
    body: Json


class Delete(msgspec.Struct, frozen=True):
    """Delete an object, provided that it still has this UID and, unless ``version`` is empty, this resourceVersion."""

    kind: Kind
    namespace: str
    name: str
    uid: str
    version: str = ""


class Evict(msgspec.Struct, frozen=True):
    """Evict a pod so that its controller recreates it, provided that its UID still matches ``uid``.

    Attributes:
        is_free: If True, delete the pod directly, bypassing its PodDisruptionBudget.
    """

    namespace: str
    name: str
    uid: str
    is_free: bool = False


class Scale(msgspec.Struct, frozen=True):
    """Set a StatefulSet's replica count."""

    namespace: str
    name: str
    replicas: int


class ChangeMembers(msgspec.Struct, frozen=True):
    """Add and remove quorum members by UUID. Repeating the request resumes the change that is in progress."""

    quorum: str
    add: tuple[str, ...]
    remove: tuple[str, ...]


class Compact(msgspec.Struct, frozen=True):
    """Compact a quorum's storage by removing leases that have no holder."""

    quorum: str


class Label(msgspec.Struct, frozen=True):
    """Set a pod's role label, or remove the label if ``role`` is None."""

    pod: Pod
    role: str | None


class Annotate(msgspec.Struct, frozen=True):
    """Set an annotation on a pod."""

    pod: Pod
    name: str
    value: str


class Post(msgspec.Struct, frozen=True):
    """Create a Kubernetes Event unless it already exists. The Event's name uniquely identifies the reported change."""

    body: Json


class PatchStatus(msgspec.Struct, frozen=True):
    """Write an object's status with server-side apply.

    Attributes:
        version: The resourceVersion that the object must have, or an empty string to skip the check. This precondition
            is needed because the API server does not check the UID when it applies a status.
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
"""Paths of list fields to which other writers may add entries."""


def covers(observed: Any, wanted: Any) -> bool:
    """Return whether ``observed`` matches every field in ``wanted``. Extra fields in ``observed`` are ignored."""
    return difference(observed, wanted) is None


def difference(observed: Any, wanted: Any, path: str = "") -> str | None:
    """Return the path of the first field in ``wanted`` that ``observed`` does not match, or None if all fields match.

    Observed maps may have extra entries. Observed lists may not, unless they are in ``SHARED_LISTS``. An empty list
    matches a missing list, because the API server omits empty lists or returns them as null. An empty map does not
    match a missing map, because the mere presence of some fields is significant.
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
        return None if len(found) == len(wanted) and all(map(covers, found, wanted, strict=True)) else path
    return None if observed == wanted else path


def changed_field(action: Action, answer: Json | None) -> str | None:
    """Return the path of a field that the API server stored with a different value than requested, or None."""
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
    """Return a copy of ``fields`` without the key ``name``."""
    return {key: value for key, value in fields.items() if key != name}
