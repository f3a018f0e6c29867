"""Encodes answers as the API server does: a Lease, or a ``Status`` (L9, L10, L13).

Answers are JSON whatever the request accepts. client-go chooses its decoder by the answer's Content-Type.
"""

from datetime import UTC, datetime
from typing import Final

from leaderlease.base.http.messages import Response, json_response
from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api.fields import API_VERSION, GROUP, KIND
from leaderlease.endpoint.messages import STATUS, Record, Refusal

ANNOTATION_TERM: Final = "leaderlease.dev/term"
LONG_AGO: Final = datetime(2000, 1, 1, tzinfo=UTC)
"""The times of a vacant Lease. Some clients ignore an empty holder until the record has expired."""
JAVA_AGENT: Final = "Kubernetes Java Client"
"""This client's elector waits for its own lease duration at a vacant Lease, unless a field is missing.

Other clients need every field: without one, C#'s elector tries to create the Lease.
"""
METHODS: Final = ("GET", "PUT", "PATCH")
REASONS: Final = {
    400: "BadRequest",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    409: "Conflict",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    422: "Invalid",
}
"""The ``reason`` by which clients classify each HTTP status."""


def lease_response(record: Record, serve_as: str, now: datetime, *, agent: str = "") -> Response:
    """Return ``record`` as the Lease ``serve_as``. ``now`` is the time in UTC, and ``agent`` the User-Agent."""
    namespace, _, name = serve_as.partition("/")
    renewed = _moment(record.renewed_unix_ms, now) if record.holder else LONG_AGO
    acquired = _moment(record.acquired_unix_ms, now) if record.holder else LONG_AGO
    is_incomplete = not record.holder and JAVA_AGENT in agent
    lease = {
        "kind": KIND,
        "apiVersion": API_VERSION,
        "metadata": {
            "name": name,
            "namespace": namespace,
            "resourceVersion": str(record.term),
            "annotations": {ANNOTATION_TERM: str(record.term)},
        },
        "spec": {
            "holderIdentity": record.holder,
            "leaseDurationSeconds": record.duration_s,
            **({} if is_incomplete else {"acquireTime": _micro_time(acquired)}),
            "renewTime": _micro_time(renewed),
            # A term does not fit in these 32 bits (L10).
            "leaseTransitions": 0,
        },
    }
    return json_response(200, lease)


def status_response(refusal: Refusal, serve_as: str) -> Response:
    """Return ``refusal`` as a ``Status``. Its code is in the message for people, and in the cause for programs."""
    status = STATUS[refusal.code]
    reason = "AlreadyExists" if refusal.code is Code.ALREADY_EXISTS else REASONS[status]
    cause = {"reason": refusal.code.value, "message": refusal.message}
    if reason == "Invalid":
        # For this reason, kubectl prints each cause with its field, and not the message.
        cause["field"] = "spec.holderIdentity" if refusal.code is Code.INVALID_IDENTITY else "spec.leaseDurationSeconds"
    details: dict[str, object] = {"causes": [cause]}
    if refusal.code not in (Code.UNKNOWN_PATH, Code.FOREIGN_ORIGIN):
        details |= {"name": serve_as.partition("/")[2], "group": GROUP, "kind": KIND}
    content = {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": f"the LeaderLease endpoint refused the request ({refusal.code}): {refusal.message}",
        "reason": reason,
        "details": details,
        "code": status,
    }
    response = json_response(status, content)
    if refusal.code is Code.METHOD_NOT_ALLOWED:
        response.headers.append((b"allow", ", ".join(METHODS).encode()))
    return response


def _moment(unix_ms: float | None, now: datetime) -> datetime:
    return now if unix_ms is None else datetime.fromtimestamp(unix_ms / 1_000, UTC)


def _micro_time(moment: datetime) -> str:
    """Format a time in UTC with exactly six decimals, which is all that client-go can parse."""
    return moment.isoformat(timespec="microseconds").replace("+00:00", "Z")
