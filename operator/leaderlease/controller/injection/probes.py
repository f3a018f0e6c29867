"""What the probes of a pod say about the ports of its application.

``leaderlease inject`` does not validate probes, so a malformed one counts as none.
"""

from collections.abc import Collection, Iterator
from typing import Final

import msgspec

from leaderlease.controller.injection.istio import original_probe
from leaderlease.controller.kube.resource import Json, application_container, containers_of
from leaderlease.parsing.hosts import PORT_MAX
from leaderlease.parsing.workloads import value_at

LEASE_PATHS: Final = ("/leader", "/v1/leases", "/v1/events")
OTHER_PATHS: Final = ("/", "/livez", "/readyz", "/metrics")
"""The paths of the sidecar that an application may have, too."""
LOG_SHIPPERS: Final = frozenset(
    ("fluent-bit", "fluentbit", "fluentd", "filebeat", "promtail", "vector", "alloy", "otel-collector", "log-shipper")
)
"""Usual names of their containers. One that comes first in a pod would otherwise pass for the application."""


class Probe(msgspec.Struct, frozen=True):
    """A probe of a port of the pod.

    Attributes:
        action: ``httpGet``, ``tcpSocket`` or ``grpc``.
        is_tls: It is an ``httpGet`` with the scheme HTTPS.
        path: The path of an ``httpGet``, without its query.
    """

    port: int
    action: str
    is_tls: bool
    path: str

    @property
    def asks_for_lease(self) -> bool:
        """Whether it has a path that only a sidecar is likely to serve."""
        return self.suits_sidecar and self.path.startswith(LEASE_PATHS)

    @property
    def suits_sidecar(self) -> bool:
        """Whether it can succeed at a sidecar's read-only API."""
        is_served = self.path in OTHER_PATHS or self.path.startswith(LEASE_PATHS)
        return self.action == "tcpSocket" or (self.action == "httpGet" and not self.is_tls and is_served)


def probes(spec: Json, container: Json) -> Iterator[Probe]:
    """Yield the probes of a container: readiness, liveness, startup. One with a ``host`` does not ask the pod."""
    named = {one["name"]: one.get("containerPort") for one in container.get("ports") or () if one.get("name")}
    for kind in ("readinessProbe", "livenessProbe", "startupProbe"):
        probe = original_probe(spec, container.get(kind))
        for action in ("httpGet", "tcpSocket", "grpc"):
            port = value_at(probe, (action, "port"))
            port = named.get(port) if isinstance(port, str) else port
            if type(port) is int and 1 <= port <= PORT_MAX and not value_at(probe, (action, "host")):
                path = str(value_at(probe, (action, "path")) or "").partition("?")[0]
                is_tls = value_at(probe, (action, "scheme")) == "HTTPS"
                yield Probe(port=port, action=action, is_tls=is_tls, path="/" + path.removeprefix("/"))


def default_app_port(pod: Json, ours: Collection[int]) -> int | None:
    """Return the port of the application's first probe, except ``ours`` and the ports of other containers."""
    spec = pod.get("spec") or {}
    name = application_container(pod)
    # On the host network, the listener may belong to another pod.
    if not name or spec.get("hostNetwork") or (name in LOG_SHIPPERS and len(spec["containers"]) > 1):
        return None
    application = next(one for one in spec["containers"] if one.get("name") == name)
    foreign = {port for one in containers_of(spec) for port in declared_ports(one)} - declared_ports(application)
    return next((one.port for one in probes(spec, application) if one.port not in {*ours, *foreign}), None)


def declared_ports(container: Json) -> set[int]:
    """Return the ports that a container lists."""
    return {one["containerPort"] for one in container.get("ports") or ()}
