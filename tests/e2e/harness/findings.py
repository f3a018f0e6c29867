"""Collects diagnostics from Kubernetes after a failed scenario, for reading when the cluster is gone."""

from e2e.harness import kube

EVENTS_MAX = 12
"""The number of recent Events to show for each pod."""
LOG_LINES = 15
STATUSES_MAX = 20
"""The number of LeaderQuorums and LeaderLeases whose status is shown. Some scenarios have hundreds."""


def findings() -> str:
    """Return all hosts and pods, the statuses, and the Events and logs of LeaderLease pods and unready pods."""
    parts = [kube.kubectl("get", "nodes,pods", "-A", "-o", "wide", is_checked=False), *statuses()]
    for pod in kube.get("pods", "-A") or ():
        if pod["metadata"]["namespace"] == kube.NAMESPACE or not kube.says_ready(pod["status"]):
            parts += of_pod(pod["metadata"]["namespace"], pod["metadata"]["name"])
    return "\n".join(parts)


def statuses() -> list[str]:
    """Return the status that the operator last wrote for each LeaderQuorum and LeaderLease."""
    template = r'{range .items[*]}{.kind} {.metadata.namespace}/{.metadata.name} {.status}{"\n"}{end}'
    listing = kube.kubectl("get", "leaderquorums,leaderleases", "-A", "-o", f"jsonpath={template}", is_checked=False)
    lines = listing.splitlines()
    shown = lines[:STATUSES_MAX]
    return [f"--- {len(shown)} of {len(lines)} statuses", *shown]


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
