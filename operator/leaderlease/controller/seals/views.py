"""Converts a LeaderLease to the view of the steps. Performs no I/O.

A terminating or completed pod does not count as a pod with the endpoint. It needs no new term, and Out waits for the
term that it holds. So a pod on a lost host cannot delay a rollback. A pending or crash-looping pod keeps a seal in
place, but is no reason to end a working election.
"""

from collections.abc import Container, Iterable, Sequence

from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.specs import LeaseSpec, declaration
from leaderlease.controller.seals.values import EndpointState, View


def view_of(body: Json, spec: LeaseSpec, *, pods: Sequence[Pod], allowed: Container[tuple[str, str]]) -> View:
    """Return the view of a LeaderLease with ``replaces``.

    Args:
        pods: The pods that name it, or that its selector matches.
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


def endpoints_of(pods: Iterable[Pod], lease: str, replaces: str) -> EndpointState:
    """Return the state of the endpoints that serve the Lease ``replaces`` for the LeaderLease named ``lease``."""
    serving = [pod for pod in pods if not (pod.is_terminating or pod.is_over) and _serves(pod, lease, replaces)]
    if not serving:
        return EndpointState.NONE
    is_running = any(not (pod.is_pending or pod.has_exited or pod.container.not_running) for pod in serving)
    return EndpointState.RUNNING if is_running else EndpointState.NOT_RUNNING


def served_lease(pod: Pod) -> str:
    """Return the ``NAMESPACE/NAME`` of the Lease that a pod's endpoint serves, or an empty string without one."""
    namespace, _, name = pod.container.serves.rpartition("/")
    if not namespace or "$" in namespace:  # the endpoint defaults to the pod's namespace; a variable usually holds it
        namespace = pod.namespace
    return f"{namespace}/{name}" if name else ""


def _serves(pod: Pod, lease: str, replaces: str) -> bool:
    return served_lease(pod) == replaces and lease in (pod.container.leases or pod.injected)
