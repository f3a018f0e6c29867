"""Infers an application's ports from its pod's probes.

``leaderlease inject`` does not validate probes, so malformed ones are ignored.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final

import msgspec

from leaderlease.base.manifest.workloads import value_at
from leaderlease.base.parsing.hosts import PORT_MAX
from leaderlease.controller.injection.istio import original_probe, rewritten_probes
from leaderlease.controller.kube.pods import application_container, containers_of
from leaderlease.controller.kube.resource import Json

LEASE_PATHS: Final = ("/leader", "/v1/leases", "/v1/events")
OTHER_PATHS: Final = ("/", "/livez", "/readyz", "/metrics")
"""Sidecar paths that an application may also serve."""
PATH_CHARS_MAX: Final = 64
"""Enough to recognize these paths. With Istio, every container of a pod can refer to the same long path."""
LOG_SHIPPERS: Final = frozenset(
    ("fluent-bit", "fluentbit", "fluentd", "filebeat", "promtail", "vector", "alloy", "otel-collector", "log-shipper")
)
"""Common names of log shipper containers, which would be mistaken for the application if listed first in a pod."""


class Probe(msgspec.Struct, frozen=True):
    """A container probe that connects to one of the pod's ports.

    Attributes:
        action: ``httpGet``, ``tcpSocket`` or ``grpc``.
        is_tls: Whether this is an ``httpGet`` probe that uses HTTPS.
        path: The start of the path of an ``httpGet`` probe, without the query string.
    """

    port: int
    action: str
    is_tls: bool
    path: str

    @property
    def asks_for_lease(self) -> bool:
        """Whether the probe appears to target one of the sidecar's lease endpoints, judging by its URL path."""
        return self.suits_sidecar and self.path.startswith(LEASE_PATHS)

    @property
    def suits_sidecar(self) -> bool:
        """Whether the probe can succeed against a sidecar's read-only API."""
        is_served = self.path in OTHER_PATHS or self.path.startswith(LEASE_PATHS)
        return self.action == "tcpSocket" or (self.action == "httpGet" and not self.is_tls and is_served)


def probes(spec: Json, containers: Iterable[Json]) -> list[Probe]:
    """Return the containers' readiness, liveness and startup probes, except those that target another ``host``."""
    rewritten = rewritten_probes(spec)
    return [probe for container in containers for probe in _probes_of(container, rewritten)]


def _probes_of(container: Json, rewritten: Any) -> Iterator[Probe]:
    named = {one["name"]: one.get("containerPort") for one in container.get("ports") or () if one.get("name")}
    for kind in ("readinessProbe", "livenessProbe", "startupProbe"):
        probe = original_probe(rewritten, container.get(kind))
        for action in ("httpGet", "tcpSocket", "grpc"):
            port = value_at(probe, (action, "port"))
            port = named.get(port) if isinstance(port, str) else port
            if type(port) is int and 1 <= port <= PORT_MAX and not value_at(probe, (action, "host")):
                path = value_at(probe, (action, "path"))
                path = path[:PATH_CHARS_MAX].partition("?")[0] if isinstance(path, str) else ""
                is_tls = value_at(probe, (action, "scheme")) == "HTTPS"
                yield Probe(port=port, action=action, is_tls=is_tls, path="/" + path.removeprefix("/"))


def default_app_port(pod: Json, ours: Collection[int]) -> int | None:
    """Infer the application's port from its probes, or return None if no probe is suitable.

    The first probed port is used, ignoring the sidecar's ports (``ours``) and ports declared only by other containers.
    """
    spec = pod.get("spec") or {}
    name = application_container(pod)
    # On the host network, the listener may belong to another pod.
    if not name or spec.get("hostNetwork") or (name in LOG_SHIPPERS and len(spec["containers"]) > 1):
        return None
    application = next(one for one in spec["containers"] if one.get("name") == name)
    foreign = {port for one in containers_of(spec) for port in declared_ports(one)} - declared_ports(application)
    return next((one.port for one in probes(spec, [application]) if one.port not in {*ours, *foreign}), None)


def declared_ports(container: Json) -> set[int]:
    """Return the port numbers declared in a container spec."""
    return {one["containerPort"] for one in container.get("ports") or ()}
