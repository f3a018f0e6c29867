"""Decides which pods count as pods with the endpoint. Performs no I/O.

Rule 1: a terminating or completed pod does not count. It needs no new term, and Out waits for the term that it holds.
        So a pod on a lost host cannot delay a rollback.
Rule 2: a pending or crash-looping pod keeps a seal in place, but is no reason to end a working election.
"""

from collections.abc import Iterable

from leaderlease.controller.kube.resource import Pod
from leaderlease.controller.seals.values import Endpoints


def endpoints_of(pods: Iterable[Pod], lease: str, replaces: str) -> Endpoints:
    """Return the state of the endpoints that serve the Lease ``replaces`` for the LeaderLease named ``lease``."""
    serving = [pod for pod in pods if not (pod.is_terminating or pod.is_over) and _serves(pod, lease, replaces)]
    if not serving:
        return Endpoints.NONE
    is_running = any(not (pod.is_pending or pod.has_exited or pod.container.not_running) for pod in serving)
    return Endpoints.RUNNING if is_running else Endpoints.NOT_RUNNING


def served_lease(pod: Pod) -> str:
    """Return the ``NAMESPACE/NAME`` of the Lease that a pod's endpoint serves, or an empty string without one."""
    namespace, _, name = pod.container.serves.rpartition("/")
    if not namespace or "$" in namespace:  # the endpoint defaults to the pod's namespace; a variable usually holds it
        namespace = pod.namespace
    return f"{namespace}/{name}" if name else ""


def _serves(pod: Pod, lease: str, replaces: str) -> bool:
    return served_lease(pod) == replaces and lease in (pod.container.leases or pod.injected)
