"""Compares how a pod uses a LeaderLease with its kind: a single lease, keys or shards. Performs no I/O."""

from leaderlease.controller.injection.parameters import PREFIX
from leaderlease.controller.kube.resource import SOURCE
from leaderlease.controller.kube.specs import LeaseSpec, set_conflict
from leaderlease.conventions.sidecar import set_option
from leaderlease.diagnosis.sets import kind_of
from leaderlease.wire.session import Spec


def wrong_option(name: str, spec: LeaseSpec, option: str) -> str:
    """Return what to change in a pod that names a LeaderLease in ``option``, or an empty string if that fits."""
    right = set_option(keys=spec.keys, shards=spec.shards)
    if option == right:
        return ""
    kind = {"shards": "has shards", "locks": "has keys", "": "has neither keys nor shards"}[right]
    instead = f", not in {PREFIX}{option}" if option else ""
    return f"LeaderLease {name!r} {kind}: name it in the annotation {PREFIX}{right or 'lease'}{instead}"


def set_obstacle(name: str, declared: Spec, spec: LeaseSpec | None, option: str | None) -> str:
    """Return why a set at the quorum lets a new pod hold nothing under its name, or an empty string (P12).

    Args:
        name: The name, as ``namespace/name``.
        declared: Its declaration at the quorum.
        spec: Its LeaderLease, or None if there is none.
        option: The option in which the sidecar names it. None for a program that connects to the nodes itself.
    """
    is_managed = declared.source == SOURCE
    if not declared.is_set or (declared.keys and is_managed):
        return ""  # the operator can replace this declaration with any other
    right = set_option(keys=declared.keys, shards=declared.shards)
    fits = option in (None, right)
    if spec is not None and (conflict := set_conflict(name, declared, spec)):
        # The operator pauses a former set of its own, but leaves that of an administrator as it is.
        return "" if fits and not is_managed and declared.mode == "Active" else conflict
    if fits:
        return ""
    return (
        f"{name} has {kind_of(declared)} at the quorum: name it in the annotation {PREFIX}{right}, or use another name"
    )
