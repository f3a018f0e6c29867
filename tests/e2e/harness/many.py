"""Runs many leases and sessions on the cluster, and reads the clients' journals."""

import base64
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from e2e.harness import kube
from e2e.harness.reigns import Reign, boottime_ms, check_reigns, new_lines
from support.checkers.belief import belief_intervals
from support.checkers.history import Event, Kind, parse_event

PODS = 3
CLIENTS = 20
"""The number of sessions in each pod."""
LEASES = 300
POLL_S = 1.0
"""The interval between reads of the journals."""


@dataclass
class Crowd:
    """A set of pods that each run many clients.

    Attributes:
        folder: The directory of their journals.
    """

    namespace: str
    folder: Path
    _events: dict[Path, list[Event]] = field(default_factory=dict)
    _confirmed_ms: dict[str, float] = field(default_factory=dict)
    _read: dict[Path, int] = field(default_factory=dict)

    def read(self) -> None:
        """Read the events written since the last call."""
        for path, line in new_lines(self.folder, self._read):
            event = parse_event(line)
            self._events.setdefault(path, []).append(event)
            if event.kind is not Kind.UNBELIEVE:
                self._confirmed_ms[event.lease] = max(event.at_ms, self._confirmed_ms.get(event.lease, 0.0))

    def neglected(self, since_ms: float) -> list[str]:
        """Return the leases that were neither granted nor renewed after ``since_ms``."""
        self.read()
        names = (f"{self.namespace}/l{i}" for i in range(LEASES))
        return [name for name in names if self._confirmed_ms.get(name, 0.0) <= since_ms]

    def wait_held(self) -> None:
        """Wait until every lease has been granted or renewed once more."""
        now_ms = boottime_ms()
        kube.until("every lease is held", lambda: not self.neglected(now_ms), poll_s=POLL_S)

    def reigns(self) -> list[Reign]:
        """Return all periods in which a client held a lease."""
        self.read()
        found = []
        for path, events in self._events.items():
            pod, uid, *_ = path.name.split(".")
            lost = {event.nonce for event in events if event.kind is Kind.UNBELIEVE and event.until_ms}
            found += [
                Reign(one.lease, pod, uid, one.term, one.since_ms, one.until_ms, one.nonce, is_lost=one.nonce in lost)
                for one in belief_intervals(events)
            ]
        return found

    def check(self) -> list[Reign]:
        """Check overlap and terms, and return the reigns."""
        return check_reigns(self.reigns)


def gather(namespace: str, folder: Path) -> Crowd:
    """Create the LeaderLeases and the client pods, and wait until every lease has a holder."""
    folder.mkdir()
    folder.chmod(0o777)
    crowd = Crowd(namespace, folder)
    kube.apply(*leases(namespace))
    kube.apply(*pods(namespace, folder))
    kube.kubectl("rollout", "status", "statefulset/crowd", "-n", namespace, "--timeout=120s")
    crowd.wait_held()
    return crowd


def leases(namespace: str, count: int = LEASES) -> Iterator[dict[str, Any]]:
    """Yield the LeaderLease objects."""
    for i in range(count):
        yield {
            "apiVersion": "leaderlease.dev/v1alpha1",
            "kind": "LeaderLease",
            "metadata": {"name": f"l{i}", "namespace": namespace},
            "spec": {"leaseDuration": f"{kube.DURATION_S:g}s", "candidates": {"serviceAccountNames": ["crowd"]}},
        }


def pods(namespace: str, folder: Path, count: int = LEASES) -> Iterator[dict[str, Any]]:
    """Yield the StatefulSet that runs the clients, and the objects that its pods need."""
    metadata = {"name": "crowd", "namespace": namespace}
    crowd = (kube.PROGRAMS / "crowd.py").read_text()
    renewals = (kube.ROOT / "tests" / "support" / "renewals.py").read_text()
    secret = kube.get("secret", "leaderlease-node-tls", "-n", kube.NAMESPACE)
    authority = base64.b64decode(secret["data"]["ca.crt"]).decode()
    endpoints = ",".join(kube.get("leaderquorum", "default")["spec"]["endpoints"])
    yield {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}
    data = {"crowd.py": crowd, "renewals.py": renewals, "ca.crt": authority}
    yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    fields = {"POD_NAME": "metadata.name", "POD_UID": "metadata.uid", "POD_NAMESPACE": "metadata.namespace"}
    values = {
        "JOURNAL": "/journal",
        "LEADERLEASE_ENDPOINTS": endpoints,
        "PODS": str(PODS),
        "CLIENTS": str(CLIENTS),
        "LEASES": str(count),
    }
    identity = [
        {"serviceAccountToken": {"audience": "leaderlease", "expirationSeconds": 3600, "path": "token"}},
        {"configMap": {"name": "crowd", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]
    mounts = {"/journal": "journal", "/app": "app", "/var/run/secrets/leaderlease.dev": "identity"}
    pod = {
        "serviceAccountName": "crowd",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 2,
        "topologySpreadConstraints": [
            {
                "maxSkew": 1,
                "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": "crowd"}},
            }
        ],
        "containers": [
            {
                "name": "crowd",
                "image": f"{kube.IMAGES['agent']}:{kube.TAG}",
                "imagePullPolicy": "Never",
                "command": ["python3", "-u", "/app/crowd.py"],
                # Without a CPU request, a pod gets the smallest share of a busy host and can stall for seconds.
                "resources": {"requests": {"cpu": "200m"}},
                "env": [
                    *({"name": key, "value": value} for key, value in values.items()),
                    *({"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()),
                ],
                "volumeMounts": [{"name": name, "mountPath": path} for path, name in mounts.items()],
            }
        ],
        "volumes": [
            {"name": "app", "configMap": {"name": "crowd"}},
            {"name": "identity", "projected": {"sources": identity}},
            {"name": "journal", "hostPath": {"path": str(folder), "type": "Directory"}},
        ],
    }
    yield {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata,
        "spec": {
            "replicas": PODS,
            "serviceName": "crowd",
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app": "crowd"}},
            "template": {"metadata": {"labels": {"app": "crowd"}}, "spec": pod},
        },
    }
