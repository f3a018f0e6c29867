"""Collects diagnostics from Kubernetes after a failed scenario, for reading when the cluster is gone."""

from e2e.harness import kube

EVENTS_MAX = 12
"""The number of recent Events to show for each pod."""
LOG_LINES = 15


def findings() -> str:
    """Return a listing of all hosts and pods, plus the Events and logs of LeaderLease pods and unready pods."""
    parts = [kube.kubectl("get", "nodes,pods", "-A", "-o", "wide", is_checked=False)]
    for pod in kube.get("pods", "-A") or ():
        if pod["metadata"]["namespace"] == kube.NAMESPACE or not kube.says_ready(pod["status"]):
            parts += of_pod(pod["metadata"]["namespace"], pod["metadata"]["name"])
    return "\n".join(parts)


def of_pod(namespace: str, name: str) -> list[str]:
    """Return the Events and logs of a pod, including the logs of its previous containers."""
    named = ("-n", namespace, f"--field-selector=involvedObject.name={name}", "--sort-by=.lastTimestamp")
    events = kube.kubectl("get", "events", *named, is_checked=False).splitlines()[-EVENTS_MAX:]
    log = ("logs", name, "-n", namespace, "--all-containers", "--prefix", f"--tail={LOG_LINES}")
    before = kube.kubectl(*log, "--previous", is_checked=False)
    return [
        f"--- {namespace}/{name}",
        *events,
        "--- its logs, those of the container before first",
        before,
        kube.kubectl(*log, is_checked=False),
    ]
