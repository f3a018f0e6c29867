"""Waits until the cluster has recovered from an API server outage.

The controller manager can take a minute to resume its watches. It then processes old events in which the operator was
unready, which briefly leaves the webhook without endpoints. Pods created during that time would get no sidecar.

If its watch of heartbeats resumes last, it also marks all hosts and their pods as not ready. Leaders then hand over.
"""

import json

from e2e.harness import kube
from e2e.harness.reigns import boottime_ms

NAME = "recovery-probe"
POD = {"nodeSelector": {NAME: "none"}, "containers": [{"name": "app", "image": "none"}]}
MARKED_MAX_MS = 60_000
"""How late that can happen: its grace period of 50 s and two of its checks. Nothing shows whether it still will."""


def wait_recovered() -> None:
    """Wait until the Kubernetes controllers react to new pods and the webhook injects sidecars again."""
    began_ms = boottime_ms()
    labels = {"app": NAME}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
    metadata = {"name": NAME, "namespace": "default"}
    kube.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    try:
        kube.until("the controllers see a new pod", _has_replica, kube.SETTLE_TIMEOUT_S)
    finally:
        kube.kubectl("delete", "deployment", NAME, "-n", "default", "--wait=false")
    kube.sleep_until(began_ms + MARKED_MAX_MS)
    kube.settle()
    kube.until("the webhook injects", _is_injected, kube.SETTLE_TIMEOUT_S)


def _has_replica() -> bool:
    return bool(kube.get("deployment", NAME, "-n", "default").get("status", {}).get("replicas"))


def _is_injected() -> bool:
    label = f"--labels=leaderlease.dev/inject={NAME}"
    pod = kube.kubectl("run", NAME, "-n", "default", "--image=none", label, "--dry-run=server", "-o", "json")
    return "initContainers" in json.loads(pod)["spec"]
