"""The endpoint's read-only port, for probes, Prometheus and ``why``.

Every answer comes from memory. The endpoint is ready without a quorum: a standby is a healthy pod, and with
pass-through the program needs the endpoint for all of its requests.
"""

from collections.abc import Callable
from typing import Final

from leaderlease.base.http import probes
from leaderlease.base.http.messages import HttpError, Request, Response, json_response
from leaderlease.base.http.router import GET, Route, Router, split_path
from leaderlease.endpoint.api import metrics
from leaderlease.endpoint.api.fields import quoted
from leaderlease.endpoint.api.routes import LeaseApi
from leaderlease.endpoint.messages import STATUS, Election
from leaderlease.pod.exposition import CONTENT_TYPE

LEASES: Final = "/v1/leases/"
STATES: Final = {"claimed": "leading", "closing": "stepping_down"}
"""The sidecar's word for each phase in which the endpoint holds the lease. In the others it is ``waiting``."""


class StatusApi:
    """Handles the requests on ``--listen-pod``.

    Args:
        lease: The lease at the quorum, as ``namespace/name``.
        identity: The endpoint's holder name at the quorum.
        upstream_connections: With pass-through, returns the number of open connections to the API server.
        is_gated: Whether there is a write gate.
    """

    def __init__(
        self,
        api: LeaseApi,
        election: Election,
        *,
        lease: str,
        identity: str,
        upstream_connections: Callable[[], int] | None = None,
        is_gated: bool = False,
    ) -> None:
        self._is_gated = is_gated
        self._api = api
        self._election = election
        self._lease = lease
        self._identity = identity
        self._upstream_connections = upstream_connections
        routes: list[Route[Response]] = [
            Route(GET, f"{LEASES}NAME", self._document),
            Route(GET, "/livez", probes.ok_as_json),
            Route(GET, "/readyz", probes.ok_as_json),
            Route(GET, "/metrics", self._metrics),
        ]
        self._router = Router(routes, split=_split)

    def handle(self, request: Request) -> Response:
        """Answer a request.

        Raises:
            HttpError: The path or the lease is unknown, or the method is not GET or HEAD.
        """
        return self._router.handle(request)

    def _document(self, request: Request, name: str) -> Response:
        if name not in (self._lease, self._lease.partition("/")[2]):
            raise HttpError(404, f"lease {quoted(name)} is not managed by this endpoint; its lease is {self._lease}")
        election = self._election.status()
        activity = self._api.activity
        document = {
            "lease": self._lease,
            "identity": self._identity,
            "is_leader": metrics.is_leader(election),
            "leader": election.leader,
            "term": election.term,
            "state": STATES.get(election.phase, "waiting"),
            "reason": election.trouble,
            "cause": election.cause or (activity.refused.refusal.cause if activity.refused else ""),
            "endpoint": {
                "serve_as": self._api.serve_as,
                "phase": election.phase,
                "claimant": election.claimant,
                "requests": activity.requests,
                "last_request_ms": None if activity.requested_s is None else activity.age_ms(activity.requested_s),
                "refusal": self._refusal(),
                "other_leases": activity.other_leases,
                **({"refused_write": self._refused_write()} if self._is_gated else {}),
            },
        }
        return json_response(200, document)

    def _refusal(self) -> dict[str, object] | None:
        activity = self._api.activity
        if activity.refused is None:
            return None
        refusal, at_s = activity.refused
        return {
            "code": refusal.code.value,
            "status": STATUS[refusal.code],
            "message": refusal.message,
            "age_ms": activity.age_ms(at_s),
            "field": refusal.field,
            "least_duration_s": refusal.least_duration_s,
        }

    def _refused_write(self) -> dict[str, object] | None:
        activity = self._api.activity
        if activity.refused_write is None:
            return None
        return {"request": activity.refused_write.request, "age_ms": activity.age_ms(activity.refused_write.at_s)}

    def _metrics(self, request: Request) -> Response:
        connections = None if self._upstream_connections is None else self._upstream_connections()
        activity = self._api.activity
        body = metrics.render(
            self._lease,
            self._election.status(),
            answers=activity.answers,
            upstream_connections=connections,
            refused_writes=activity.refused_writes if self._is_gated else None,
        )
        return Response(200, body, CONTENT_TYPE)


def _split(path: str) -> list[str]:
    """Split a path into segments, of which a lease's ``namespace/name`` is one."""
    return path.split("/", LEASES.count("/")) if path.startswith(LEASES) else split_path(path)
