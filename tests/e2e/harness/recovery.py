"""Waits until the cluster has recovered from an outage of its API server.

The controller manager resumes its watches up to a minute later. It then replays that the operator was not ready, and
the webhook has no endpoints for a moment. Pods that the next scenario creates in that moment get no sidecar.
"""

import json

from support import e2e

NAME = "recovery-probe"
POD = {"nodeSelector": {NAME: "none"}, "containers": [{"name": "app", "image": "none"}]}


def wait_recovered() -> None:
    """Wait until the controllers see new pods, and the webhook injects."""
    labels = {"app": NAME}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
    metadata = {"name": NAME, "namespace": "default"}
    e2e.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    try:
        e2e.until("the controllers see a new pod", _has_replica, e2e.SETTLE_TIMEOUT_S)
    finally:
        e2e.kubectl("delete", "deployment", NAME, "-n", "default", "--wait=false")
    e2e.settle()
    e2e.until("the webhook injects", _is_injected, e2e.SETTLE_TIMEOUT_S)


def _has_replica() -> bool:
    return bool(e2e.get("deployment", NAME, "-n", "default").get("status", {}).get("replicas"))


def _is_injected() -> bool:
    label = f"--labels=leaderlease.dev/inject={NAME}"
    pod = e2e.kubectl("run", NAME, "-n", "default", "--image=none", label, "--dry-run=server", "-o", "json")
    return "initContainers" in json.loads(pod)["spec"]
