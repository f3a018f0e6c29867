"""Helpers to modify and inspect the objects that the operator manages in one namespace of a real API server."""

import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.apiserver import ApiServer
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

GROUP = "/apis/leaderlease.dev/v1alpha1"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"
QUORUM = "operators"
SERVICE = {"name": "billing-leader", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}
"""A ``leaderService``."""
DURATION = "60s"
"""The ``leaseDuration`` unless a test gives one. On a busy machine, a test's client can miss the default of 3 s."""


class World:
    """One namespace, with shortcuts to modify and inspect its objects."""

    def __init__(self, api: ApiServer, namespace: str, quorum: str = QUORUM) -> None:
        self.api = api
        self.namespace = namespace
        self.quorum = quorum

    def apply(self, name: str = "billing", **spec: Any) -> dict[str, Any]:
        """Apply a LeaderLease."""
        body = {
            "apiVersion": "leaderlease.dev/v1alpha1",
            "kind": "LeaderLease",
            "metadata": {"name": name, "namespace": self.namespace},
            "spec": {"quorum": self.quorum, "leaseDuration": DURATION, **spec},
        }
        return dict(self.api.apply(body, f"{GROUP}/namespaces/{self.namespace}/leaderleases"))

    def lease(self, name: str = "billing") -> dict[str, Any]:
        """Return the named LeaderLease, or an empty dict if it does not exist."""
        return dict(self.api.get(f"{GROUP}/namespaces/{self.namespace}/leaderleases/{name}") or {})

    def status(self, name: str = "billing") -> dict[str, Any]:
        """Return the status of a LeaderLease."""
        return dict(self.lease(name).get("status") or {})

    def delete(self, name: str = "billing") -> None:
        """Delete a LeaderLease."""
        self.api.request("DELETE", f"{GROUP}/namespaces/{self.namespace}/leaderleases/{name}")

    def pod(self, name: str, ip: str, *beside: dict[str, str], **labels: str) -> str:
        """Create a pod, mark it as running and ready as a kubelet would, and return its UID."""
        path = f"/api/v1/namespaces/{self.namespace}/pods"
        labels = {"leaderlease.dev/inject": "billing", "app": "billing", **labels}
        body = self.api.request(
            "POST",
            path,
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": name, "labels": {key.replace("__", "/"): value for key, value in labels.items()}},
                "spec": {"nodeName": "node-1", "containers": [{"name": "app", "image": "app"}, *beside]},
            },
        )
        ready = {"type": "Ready", "status": "True"}
        status = {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [ready]}
        self.api.request("PATCH", f"{path}/{name}/status", {"status": status}, content="application/merge-patch+json")
        return str(body["metadata"]["uid"])

    def role(self, name: str) -> str:
        """Return a pod's role label."""
        body = self.api.get(f"/api/v1/namespaces/{self.namespace}/pods/{name}")
        return str(((body or {}).get("metadata", {}).get("labels") or {}).get("leaderlease.dev/role", ""))

    def addresses(self, service: str = "billing-leader") -> list[str]:
        """Return the endpoint addresses of the leader Service."""
        found = self.api.get(f"{SLICES.format(self.namespace)}/{service}-leader")
        return [address for one in (found or {}).get("endpoints") or () for address in one["addresses"]]

    def reasons(self) -> list[str]:
        """Return the reasons of the operator's Events in the namespace, oldest first. The API server adds its own."""
        found = self.api.request("GET", f"/apis/events.k8s.io/v1/namespaces/{self.namespace}/events")["items"]
        own = [event for event in found if event.get("reportingController", "").startswith("leaderlease.dev/")]
        return [event["reason"] for event in sorted(own, key=lambda event: str(event["eventTime"]))]

    def mirror(self, name: str = "billing") -> dict[str, Any]:
        """Return the spec of the Kubernetes Lease that mirrors the named LeaderLease."""
        found = self.api.get(f"{LEASES.format(self.namespace)}/{name}")
        return dict((found or {}).get("spec") or {})


def holder(world: World, name: str = "billing") -> str:
    """Return the holder's identity from the LeaderLease status."""
    return str((world.status(name).get("holder") or {}).get("identity", ""))


def holders(world: World) -> list[str]:
    """Return the holder's identity from the status of each LeaderLease in the namespace that has a holder."""
    items = world.api.request("GET", f"{GROUP}/namespaces/{world.namespace}/leaderleases")["items"]
    return [found["identity"] for item in items if (found := item.get("status", {}).get("holder"))]


def declared(world: World, name: str = "billing") -> bool:
    """Return whether the LeaderLease status reports that the quorum has stored the current spec."""
    body = world.lease(name)
    return bool(body) and (body.get("status") or {}).get("observedGeneration") == body["metadata"]["generation"]


def announce(nodes: Quorum, api: ApiServer, name: str) -> None:
    """Apply a LeaderQuorum with the endpoints of these nodes."""
    body = {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderQuorum",
        "metadata": {"name": name},
        "spec": {"endpoints": nodes.endpoints},
    }
    api.apply(body, f"{GROUP}/leaderquorums")


@contextmanager
def serving(nodes: Quorum, api: ApiServer, name: str) -> Iterator[Quorum]:
    """Start the nodes, and apply a LeaderQuorum with their endpoints."""
    try:
        with nodes:
            announce(nodes, api, name)
            yield nodes
    finally:
        if api.is_running:
            api.request("DELETE", f"{GROUP}/leaderquorums/{name}")


def start(
    api: ApiServer,
    replicas: list[Replica],
    home: Path,
    *options: str,
    quorum: str = QUORUM,
    kubeconfig: Path | None = None,
) -> Replica:
    """Start an additional operator replica and wait until it is ready."""
    name = f"{home.name.replace('_', '-')[-20:]}-{len(replicas)}".strip("-")
    replica = Replica(api, home, name, ("--lease-quorum", quorum, *options), kubeconfig)
    replicas.append(replica)
    until(
        f"{name} is ready:\n{replica.tail()}",
        lambda: replica.process.poll() is None and replica.http("/readyz") == "ok\n",
    )
    return replica


def series(text: str, name: str) -> float:
    """Return the value of a series in scraped metrics, or 0 if it is missing."""
    return float(next((line.split()[-1] for line in text.splitlines() if line.startswith(f"{name} ")), 0))


def renewals(quorum: Quorum) -> float:
    """Return how many renewals the nodes have confirmed."""
    found = 0.0
    for node in quorum.nodes:
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/metrics", timeout=10) as answer:
            found += series(answer.read().decode(), "leaderlease_renewals_total")
    return found
