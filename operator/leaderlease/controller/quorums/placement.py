"""Pure functions that use labels and taints to find the Kubernetes nodes that can run a pod and mount its volumes.

The scheduler also considers resources and other pods, so it may still reject these nodes.
"""

from collections.abc import Iterable, Sequence

from leaderlease.controller.kube.resource import Json


def claims_of(pod_spec: Json) -> list[str]:
    """Return the names of a pod's volume claims; none if the node's data is not on a claim."""
    volumes = pod_spec.get("volumes") or ()
    if any(one["name"] == "data" and "persistentVolumeClaim" not in one for one in volumes):
        return []
    return [one["persistentVolumeClaim"]["claimName"] for one in volumes if "persistentVolumeClaim" in one]


def hosts_for(pod_spec: Json, volumes: Sequence[Json], hosts: Iterable[Json]) -> frozenset[str]:
    """Return the names of the Kubernetes nodes that can currently run the pod and access its PersistentVolumes."""
    affinity = (pod_spec.get("affinity") or {}).get("nodeAffinity") or {}
    selectors = [affinity.get("requiredDuringSchedulingIgnoredDuringExecution")]
    selectors += [(volume["spec"].get("nodeAffinity") or {}).get("required") for volume in volumes]
    return frozenset(
        host["metadata"]["name"]
        for host in hosts
        if _accepts(host, pod_spec) and all(_is_selected(host, selector) for selector in selectors if selector)
    )


def _accepts(host: Json, pod_spec: Json) -> bool:
    spec = host.get("spec") or {}
    conditions = (host.get("status") or {}).get("conditions") or ()
    taints = [taint for taint in spec.get("taints") or () if taint["effect"] != "PreferNoSchedule"]
    return (
        any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)
        and not spec.get("unschedulable")
        and (pod_spec.get("nodeSelector") or {}).items() <= (host["metadata"].get("labels") or {}).items()
        and all(any(_tolerates(one, taint) for one in pod_spec.get("tolerations") or ()) for taint in taints)
    )


def _tolerates(toleration: Json, taint: Json) -> bool:
    return (
        toleration.get("effect", "") in ("", taint["effect"])
        and toleration.get("key", "") in ("", taint["key"])
        and (toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", ""))
    )


def _is_selected(host: Json, selector: Json) -> bool:
    labels = host["metadata"].get("labels") or {}
    fields = {"metadata.name": host["metadata"]["name"]}
    return any(
        bool(term)
        and all(_matches(labels, one) for one in term.get("matchExpressions") or ())
        and all(_matches(fields, one) for one in term.get("matchFields") or ())
        for term in selector.get("nodeSelectorTerms") or ()
    )


def _matches(labels: Json, requirement: Json) -> bool:
    operator: str = requirement["operator"]
    value = labels.get(requirement["key"])
    values = requirement.get("values") or []
    if operator in ("In", "NotIn"):
        return (value in values) == (operator == "In")
    if operator in ("Exists", "DoesNotExist"):
        return (value is not None) == (operator == "Exists")
    try:
        difference = int(value or "") - int(values[0])
    except ValueError:
        return False
    return difference > 0 if operator == "Gt" else difference < 0
