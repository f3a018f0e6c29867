"""What a pod may ask of a node. Administrators may send every request.

Each function is a permission: it returns why the pod may not send the request, or an empty string if it may.
``Sessions.routes`` names the permission of each kind of request. A kind that it does not list is denied to everybody.
"""

from collections.abc import Callable
from typing import Any

from leaderlease.node.engine.grants.carried_values import CARRIED_NONCE
from leaderlease.node.engine.requests.auth import Principal
from leaderlease.wire import session as wire

Permission = Callable[[Principal, Any], str]


def own_session(pod: Principal, message: wire.KeepAlive | wire.CancelRequest | wire.UnwatchRequest) -> str:
    """Allow a request that can affect only the session that sends it."""
    return ""


def administrators(pod: Principal, message: object) -> str:
    """Allow no pod."""
    return f"only an administrator may do this, and {pod} is not one"


def status_without_report(pod: Principal, message: wire.StatusRequest) -> str:
    """Allow reading the status. Only administrators report which pods are not ready."""
    return "" if message.unready is None else administrators(pod, message)


def own_release(pod: Principal, message: wire.ReleaseRequest) -> str:
    """Allow a release in the pod's namespace. The nonce of carried locks is public, so it proves nothing (F8)."""
    return administrators(pod, message) if message.nonce == CARRIED_NONCE else _check_namespace(pod, message.name)


def own_lease(pod: Principal, message: wire.StepDownRequest | wire.GetRequest | wire.VerifyRequest) -> str:
    """Allow a request about a lease of the pod's namespace."""
    return _check_namespace(pod, message.name)


def own_prefix(pod: Principal, message: wire.ListRequest | wire.WatchRequest) -> str:
    """Allow a request whose prefix matches only leases of the pod's namespace."""
    return _check_namespace(pod, message.prefix)


def own_pod(pod: Principal, message: wire.AcquireRequest) -> str:
    """Allow a pod to ask, under its own uid, for a lease of its namespace. The declaration must admit it, too."""
    if text := _check_namespace(pod, message.name):
        return text
    if message.holder.pod_uid != pod.pod_uid:
        return f"{message.name}: pod uid {message.holder.pod_uid!r} does not belong to {pod}"
    return ""


def own_leases(pod: Principal, message: wire.ResumeRequest) -> str:
    """Allow a request about leases of the pod's namespace. Only those that this pod holds are renewed."""
    return next(filter(None, (_check_namespace(pod, name) for name, _, _ in message.leases)), "")


def _check_namespace(pod: Principal, wanted: str) -> str:
    if wanted.startswith(f"{pod.namespace}/"):
        return ""
    return f"{wanted or 'all leases'}: {pod} may use only leases of its own namespace"
