"""Builds the Service and the EndpointSlice of a ``leaderService``. Performs no I/O.

Other writers may add ports and annotations to the Service, or change its type. Backups do not preserve field ownership.
So annotations of the Service record what the operator has set, and the operator removes only that.
"""

from typing import Final

from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, GROUP, SERVICE, Json
from leaderlease.controller.kube.specs import LeaderService, Port
from leaderlease.controller.leases.observed import Child, Observed, child_metadata, slice_name

ANNOTATION_PORTS: Final = f"{GROUP}/ports"
"""Lists the names of the operator's ports."""
ANNOTATION_KEYS: Final = f"{GROUP}/annotations"
"""Lists the keys of the annotations from the spec. Absent if there are none."""
ANNOTATION_TYPE: Final = f"{GROUP}/type"
"""The type from the spec. Absent if the spec names none."""


def build_service(seen: Observed, service: LeaderService) -> Json:
    """Return the fields of the Service that the operator manages."""
    ports = [
        {"name": p.name, "port": p.port, "targetPort": p.target_port or p.port, "protocol": p.protocol}
        for p in service.ports
    ]
    records = {
        ANNOTATION_PORTS: ",".join(sorted(port.name for port in service.ports)),
        ANNOTATION_KEYS: ",".join(sorted(service.annotations)),
        ANNOTATION_TYPE: service.type,
    }
    annotations = service.annotations | {key: text for key, text in records.items() if text}
    return {
        "apiVersion": SERVICE.api_version,
        "kind": SERVICE.name,
        "metadata": {**child_metadata(seen, service.name, {}), "annotations": annotations},
        "spec": {"ports": ports, **({"type": service.type} if service.type else {})},
    }


def build_service_patch(found: Json, wanted: Json) -> Json:
    """Return a merge patch that removes what the operator has set and no longer wants, or else an empty dict.

    The patch also makes all other changes, so that a load balancer never has the new type with the old annotations.
    """
    before = found["metadata"].get("annotations") or {}
    after = wanted["metadata"]["annotations"]
    keys = (*before.get(ANNOTATION_KEYS, "").split(","), ANNOTATION_KEYS, ANNOTATION_TYPE)
    removed = {key: None for key in keys if key in before and key not in after}
    ours = {_port_key(port): port for port in wanted["spec"]["ports"]}
    names = {port["name"] for port in ours.values()} | set(before.get(ANNOTATION_PORTS, "").split(","))
    ports = {_port_key(port): port for port in found["spec"].get("ports") or ()}
    kept = {key: port for key, port in ports.items() if key in ours or port.get("name") not in names}
    if kept == ports and not removed:
        return {}
    spec = {**wanted["spec"], "ports": [{**kept.get(key, {}), **ours.get(key, {})} for key in ours | kept]}
    if ANNOTATION_TYPE in removed:
        spec["type"] = "ClusterIP"  # the API server drops the node ports
    return {"metadata": {"annotations": after | removed}, "spec": spec}


def _port_key(port: Json) -> tuple[int, str]:
    return port["port"], port["protocol"]


def _address_family(service: Child, endpoints: Child) -> str:
    """Return the address family for an EndpointSlice, which must match the Service's family if the Service exists."""
    if isinstance(service, dict):
        return str(((service.get("spec") or {}).get("ipFamilies") or ("IPv4",))[0])
    return str(endpoints["addressType"]) if isinstance(endpoints, dict) else "IPv4"


def build_endpoint_slice(seen: Observed, service: LeaderService) -> Json:
    """Return the EndpointSlice that leads to the holder's pod. It omits a named port that the pod lacks."""
    pod = seen.holder_pod
    family = _address_family(seen.service, seen.endpoints)
    endpoints = []
    address = pod.address(family) if pod is not None else ""
    if pod is not None and address and not pod.is_over:
        endpoints.append(
            {
                "addresses": [address],
                "conditions": {
                    "ready": pod.is_ready and not pod.is_terminating,
                    "serving": pod.is_ready,
                    "terminating": pod.is_terminating,
                },
                "targetRef": {"kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid},
                **({"nodeName": pod.node} if pod.node else {}),
            }
        )
    labels = {"kubernetes.io/service-name": service.name, "endpointslice.kubernetes.io/managed-by": GROUP}
    return {
        "apiVersion": ENDPOINT_SLICE.api_version,
        "kind": ENDPOINT_SLICE.name,
        "metadata": child_metadata(seen, slice_name(service), labels),
        "addressType": family,
        "endpoints": endpoints,
        "ports": [
            {"name": p.name, "port": number, "protocol": p.protocol}
            for p in service.ports
            if (number := _target_number(p, pod))
        ],
    }


def _target_number(port: Port, pod: Pod | None) -> int | None:
    """Return the number of the target port, or None if it has a name that the pod lacks."""
    if isinstance(port.target_port, int):
        return port.target_port or port.port
    named = pod.ports if pod is not None else ()
    return next((n for name, protocol, n in named if (name, protocol) == (port.target_port, port.protocol)), None)


def describe_missing_ports(seen: Observed) -> str:
    """Return a message about the named target ports that the holder's pod lacks, or an empty string."""
    service, pod = seen.spec.leader_service, seen.holder_pod
    if service is None or pod is None or seen.spec.mode == "ObserveOnly":
        return ""
    missing = [f"{p.protocol} port named {p.target_port!r}" for p in service.ports if _target_number(p, pod) is None]
    if not missing:
        return ""
    return (
        f"{pod.name} leads, but has no {' and no '.join(missing)}, so Service {service.name!r} cannot reach it there: "
        "name the port in its container, or change targetPort in leaderService.ports"
    )
