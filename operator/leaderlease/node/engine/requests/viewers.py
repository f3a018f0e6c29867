"""Authorizes requests from viewers, who may read everything except nonces, and change nothing.

``Sessions.routes`` names one of these functions for each request type, beside the permission of pods.
"""

from leaderlease.node.engine.requests.auth import Principal
from leaderlease.node.engine.requests.permissions import Permission
from leaderlease.wire.session import ResumeRequest, StatusRequest
from leaderlease.wire.session.members import MembersRequest


def allowed(viewer: Principal, message: object) -> str:
    """Allow a request that only reads, or that affects only the session that sends it."""
    return ""


def denied(action: str) -> Permission:
    """Return a permission that denies every request, with a reason that names ``action``."""
    return lambda viewer, message: _refusal(viewer, action)


def without_leases(viewer: Principal, message: ResumeRequest) -> str:
    """Allow a resume request only if it renews nothing, and so only asks whether this node reaches a majority."""
    return _refusal(viewer, "renew a lease") if message.leases else ""


def status_only(viewer: Principal, message: StatusRequest) -> str:
    """Allow a status request only if it sets no field, so that a field added later is denied, too."""
    return "" if message == StatusRequest(message.request) else _refusal(viewer, "report unready pods")


def list_only(viewer: Principal, message: MembersRequest) -> str:
    """Allow a request for the members only if it sets no field, so that a field added later is denied, too."""
    return "" if message == MembersRequest(message.request) else _refusal(viewer, "change or compact the quorum")


def _refusal(viewer: Principal, action: str) -> str:
    return f"{viewer} is a viewer and may not {action}; use the token of an administrator"
