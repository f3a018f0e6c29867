"""Pods that Istio has changed before they get our sidecar. Its webhook is usually called first, and only once."""

from typing import Any, Final

import msgspec

from leaderlease.controller.kube.resource import Json, containers_of
from leaderlease.parsing.values import split_list
from leaderlease.parsing.workloads import value_at

PROXY: Final = "istio-proxy"
REWRITTEN: Final = "/app-health/"
"""How the path of a probe begins that Istio has pointed at its proxy."""
VARIABLE_PROBES: Final = "ISTIO_KUBE_APP_PROBERS"
"""Of the proxy: a JSON object of rewritten path -> original probe."""
ANNOTATION_EXCLUDED: Final = "traffic.sidecar.istio.io/excludeInboundPorts"
REDIRECTORS: Final = ("istio-init", "istio-validation")
"""Init containers that get the excluded inbound ports as their argument ``-d``."""


def original_probe(spec: Json, probe: Any) -> Any:
    """Return a probe as it was before Istio rewrote it; None if that is unknown."""
    path = value_at(probe, ("httpGet", "path"))
    proxy = next((one for one in containers_of(spec) if one.get("name") == PROXY), None)
    if proxy is None or not isinstance(path, str) or not path.startswith(REWRITTEN):
        return probe
    text = next((one.get("value") for one in proxy.get("env") or () if one.get("name") == VARIABLE_PROBES), None)
    try:
        return value_at(msgspec.json.decode(str(text)), (path,))
    except (ValueError, RecursionError):
        return None


def exclude_inbound(annotations: Json, spec: Json, port: int) -> None:
    """Change a pod's annotations and containers so that connections to a port bypass the proxy.

    A pod without the proxy gets no new annotation, which would replace the exclusions of the whole mesh. If Istio
    injects it later, Istio rewrites the probes of our sidecar.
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
