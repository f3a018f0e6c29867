"""Compares how a pod uses a LeaderLease with its kind: a single lease, keys or shards. Performs no I/O."""

from leaderlease.controller.injection.parameters import PREFIX
from leaderlease.controller.kube.specs import LeaseSpec
from leaderlease.conventions.sidecar import set_option


def wrong_option(name: str, spec: LeaseSpec, option: str) -> str:
    """Return what to change in a pod that names a LeaderLease in ``option``, or an empty string if that fits."""
    right = set_option(keys=spec.keys, shards=spec.shards)
    if option == right:
        return ""
    kind = {"shards": "has shards", "locks": "has keys", "": "has neither keys nor shards"}[right]
    instead = f", not in {PREFIX}{option}" if option else ""
    return f"LeaderLease {name!r} {kind}: name it in the annotation {PREFIX}{right or 'lease'}{instead}"
