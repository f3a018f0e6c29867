"""Builds the templates and workloads of a singleton, as a user writes them."""

from typing import Any

from leaderlease.controller.kube.resource import LABEL_INJECT, LABEL_SINGLETON
from leaderlease.conventions.singleton import MARKER

type Json = dict[str, Any]
APP = {"name": "app", "image": "app:1", "command": ["/billing"]}
OTHER = {"name": "other", "image": "other:1", "command": ["/other"]}
LONG_RUNNING = ("Deployment", "StatefulSet", "DaemonSet")
WORKLOADS = (*LONG_RUNNING, "Job", "CronJob")
BY_HAND = {"cronjob.kubernetes.io/instantiate": "manual"}
CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
MOUNTS = [{"name": "data", "mountPath": "/data"}]


def template(
    lease: str | None = "billing", *, labels: Any = None, annotations: Any = None, spec: Any = None, **app: Any
) -> Json:
    """Return a pod template with the label for ``lease``, or without it. ``app`` changes its container."""
    own = {} if lease is None else {LABEL_SINGLETON: lease}
    return {
        "metadata": {"labels": {"app": "web", **own, **(labels or {})}, "annotations": annotations or {}},
        "spec": {"serviceAccountName": "app", "containers": [APP | app], **(spec or {})},
    }


def marked(lease: str = "billing", **app: Any) -> Json:
    """Return a pod template with the marker and the injection label alone."""
    return template(None, labels={LABEL_INJECT: lease}, command=[MARKER, "/billing"], **app)


def workload(kind: str, pod: Json, *, metadata: Any = None, **spec: Any) -> Json:
    """Return the workload or the pod ``web``."""
    head = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web", **(metadata or {})}}
    if kind == "Pod":
        return {**head, "apiVersion": "v1", "metadata": pod["metadata"] | head["metadata"], "spec": pod["spec"]}
    if kind in LONG_RUNNING:
        replicas = {} if kind == "DaemonSet" else {"replicas": 2}
        return {**head, "spec": {"selector": {"matchLabels": {"app": "web"}}, **replicas, "template": pod, **spec}}
    job = {"template": {**pod, "spec": {"restartPolicy": "Never", **pod["spec"]}}}
    own = job if kind == "Job" else {"schedule": "0 * * * *", "jobTemplate": {"spec": job}}
    return {**head, "apiVersion": "batch/v1", "spec": own | spec}


def pod_from(kind: str, pod: Json, *, owner: str = "web", is_orphan: bool = False) -> Json:
    """Return the pod ``web-0`` as the controller of a workload creates it."""
    parent, name = ("ReplicaSet", f"{owner}-5d8f") if kind == "Deployment" else (kind, owner)
    reference = {"apiVersion": "apps/v1", "kind": parent, "name": name, "uid": "0b6f1c52", "controller": True}
    labels = {**pod["metadata"]["labels"], **({"pod-template-hash": "5d8f"} if kind == "Deployment" else {})}
    metadata = {"name": "web-0", "generateName": f"{name}-", "labels": labels}
    return workload("Pod", pod, metadata={**metadata, "ownerReferences": [] if is_orphan else [reference]})


def variables(container: Json) -> dict[str, str]:
    """Return the variables of a container that have a value of their own. The API server omits an empty one."""
    return {one["name"]: one.get("value", "") for one in container.get("env") or () if "valueFrom" not in one}
