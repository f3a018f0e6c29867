"""Converts a LeaderLease to the view of the steps. Performs no I/O."""

from collections.abc import Container, Sequence

from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL
from leaderlease.controller.kube.resource import Json, LeaseSpec, Pod, declaration
from leaderlease.controller.seals.pods import endpoints_of
from leaderlease.controller.seals.values import View


def view_of(body: Json, spec: LeaseSpec, *, pods: Sequence[Pod], allowed: Container[tuple[str, str]]) -> View:
    """Return the view of a LeaderLease with ``replaces``.

    Args:
        pods: The known pods in its namespace.
        allowed: The pairs of a LeaderLease and a Lease in another namespace that it may replace (L24).
    """
    metadata = body["metadata"]
    namespace, name = metadata["namespace"], metadata["name"]
    return View(
        name=f"{namespace}/{name}",
        replaces=spec.replaces,
        wanted=declaration(spec, pods),
        endpoints=endpoints_of(pods, name, spec.replaces),
        is_allowed=spec.replaces.startswith(f"{namespace}/") or (f"{namespace}/{name}", spec.replaces) in allowed,
        is_deleted="deletionTimestamp" in metadata,
        has_finalizer=FINALIZER_UNSEAL in (metadata.get("finalizers") or ()),
    )
