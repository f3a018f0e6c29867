"""Istio compatibility for sidecar injection. Istio's webhook usually runs first and is not invoked again."""

from typing import Any, Final

import msgspec

from leaderlease.base.manifest.workloads import value_at
from leaderlease.base.parsing.values import split_list
from leaderlease.controller.kube.pods import MESH_PROXIES, containers_of
from leaderlease.controller.kube.resource import Json

PROXY: Final = "istio-proxy"
REWRITTEN: Final = "/app-health/"
"""The path prefix of probes that Istio has redirected to its proxy."""
VARIABLE_PROBES: Final = "ISTIO_KUBE_APP_PROBERS"
"""The proxy's environment variable that maps rewritten paths to the original probes, as JSON."""
ANNOTATION_EXCLUDED: Final = "traffic.sidecar.istio.io/excludeInboundPorts"
REDIRECTORS: Final = ("istio-init", "istio-validation")
"""Names of the Istio init containers that take the excluded inbound ports in their ``-d`` argument."""


def outside_mesh(spec: Json) -> list[Json]:
    """Return the containers that are not a part of a service mesh, whether Istio or another."""
    return [one for one in containers_of(spec) if one.get("name") not in (*MESH_PROXIES, *REDIRECTORS)]


def rewritten_probes(spec: Json) -> Any:
    """Return the original probes by their rewritten paths, or None if the pod has no Istio proxy."""
    proxy = next((one for one in containers_of(spec) if one.get("name") == PROXY), None)
    if proxy is None:
        return None
    text = next((one.get("value") for one in proxy.get("env") or () if one.get("name") == VARIABLE_PROBES), None)
    try:
        return msgspec.json.decode(str(text)) or {}
    except ValueError, RecursionError:
        return {}


def original_probe(rewritten: Any, probe: Any) -> Any:
    """Return a probe as it was before Istio rewrote it, or None if ``rewritten_probes`` does not have the original."""
    path = value_at(probe, ("httpGet", "path"))
    if rewritten is None or not isinstance(path, str) or not path.startswith(REWRITTEN):
        return probe
    return value_at(rewritten, (path,))


def exclude_inbound(annotations: Json, spec: Json, port: int) -> None:
    """Modify a pod's annotations and containers so that inbound connections to ``port`` bypass the Istio proxy.

    The annotation is not added to a pod without the proxy, because it would override the mesh-wide exclusions. If Istio
    injects such a pod later, Istio rewrites the LeaderLease sidecar's readiness probe itself.
    """
    if ANNOTATION_EXCLUDED in annotations or any(one.get("name") == PROXY for one in containers_of(spec)):
        annotations[ANNOTATION_EXCLUDED] = _with_port(annotations.get(ANNOTATION_EXCLUDED, ""), port)
    for container in spec.get("initContainers") or ():
        args = container.get("args")
        if container.get("name") in REDIRECTORS and isinstance(args, list) and "-d" in args[:-1]:
            place = args.index("-d") + 1
            container["args"] = [*args[:place], _with_port(str(args[place]), port), *args[place + 1 :]]


def _with_port(ports: str, port: int) -> str:
    return ports if str(port) in split_list(ports) else ",".join([*split_list(ports), str(port)])
