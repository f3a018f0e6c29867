"""Runs many leases and sessions on the cluster, and analyzes the clients' journals."""

import base64
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from e2e.harness import kube
from e2e.harness.journal import new_lines
from support.checkers.belief import check_belief
from support.checkers.history import Event, Kind, parse_event
from support.checkers.terms import check_tokens
from support.losses import lost_at_ms
from support.promise import Holding, Timing

PODS = 3
CLIENTS = 20
"""The number of sessions in each pod."""
LEASES = 300
DURATION_S = 3.0
TIMING = Timing(DURATION_S * 1000, DURATION_S * 1000 * 2 / 3, DURATION_S * 1000 / 6)
"""The timing that the operator derives from the duration."""
SILENT_MS = 1_500.0
"""A process with leases writes a hundred renewals in this time."""
POLL_S = 1.0
"""The interval between reads of the journals."""


@dataclass(frozen=True, slots=True)
class Gap:
    """A period in which a lease had no holder.

    Attributes:
        is_lost: The previous holder did not release the lease: it died, or the lease expired.
    """

    length_ms: float
    is_lost: bool


@dataclass(slots=True)
class Belief:
    """A period in which one client held a lease.

    Attributes:
        is_over: The client logged that it stopped holding the lease.
        is_released: The client released the lease voluntarily.
    """

    lease: str
    since_ms: float
    until_ms: float
    valid_until_ms: float
    is_over: bool = False
    is_released: bool = False


@dataclass
class Crowd:
    """A set of pods that each run many clients.

    Attributes:
        folder: The directory of their journals.
    """

    namespace: str
    folder: Path
    _events: dict[Path, list[Event]] = field(default_factory=dict)
    _beliefs: dict[Path, dict[str, Belief]] = field(default_factory=dict)
    _read: dict[Path, int] = field(default_factory=dict)

    def read(self) -> None:
        """Read the events written since the last call."""
        for path, line in new_lines(self.folder, self._read):
            event = parse_event(line)
            self._events.setdefault(path, []).append(event)
            _follow(self._beliefs.setdefault(path, {}), event)

    def neglected(self, since_ms: float) -> list[str]:
        """Return the leases that had no holder at any time after ``since_ms``."""
        self.read()
        beliefs = (one for mine in self._beliefs.values() for one in mine.values())
        return sorted(set(self._leases()) - {one.lease for one in beliefs if one.until_ms > since_ms})

    def gaps(self, since_ms: float, until_ms: float) -> dict[str, list[Gap]]:
        """Return, for each lease, the periods without a holder in a time range.

        A process that has stopped logging is treated as dead, and holds no lease after its last event. Call this method
        only after all live processes, including partitioned ones, have had time to log again.
        """
        self.read()
        held: dict[str, list[tuple[float, float, bool]]] = {lease: [] for lease in self._leases()}
        for path, beliefs in self._beliefs.items():
            last_ms = self._events[path][-1].at_ms
            alive_until_ms = last_ms if last_ms < until_ms - SILENT_MS else until_ms
            for one in beliefs.values():
                start, end = max(one.since_ms, since_ms), min(one.until_ms, alive_until_ms)
                if start < end:
                    held[one.lease].append((start, end, one.is_released))
        return {lease: _between(times, since_ms, until_ms) for lease, times in held.items()}

    def check(self) -> int:
        """Check the journals for safety violations, and return the number of grants.

        Raises:
            Violation: Two clients held a lease at the same time, or terms did not increase.
        """
        self.read()
        # The holder can change between the reads of two files. A second read completes the history up to this time.
        until_ms = max((event.at_ms for events in self._events.values() for event in events), default=0.0)
        self.read()
        history = [event for events in self._events.values() for event in events if event.at_ms <= until_ms]
        check_belief(history)
        check_tokens(history)
        return sum(event.kind == "believe" for event in history)

    def holdings(self) -> list[Holding]:
        """Return the completed periods in which a client held a lease, for the ``support.promise`` checker."""
        self.read()
        return [
            Holding(
                holder=path.name.split(".")[1],
                lease=one.lease,
                timing=TIMING,
                since_ms=one.since_ms,
                until_ms=lost_at_ms(TIMING, one.valid_until_ms, one.until_ms),
                is_lost=not one.is_released,
            )
            for path, beliefs in self._beliefs.items()
            for one in beliefs.values()
            if one.is_over
        ]

    def _leases(self) -> list[str]:
        return [f"{self.namespace}/l{i}" for i in range(LEASES)]


def _follow(beliefs: dict[str, Belief], event: Event) -> None:
    """Update a process's holding periods with one event. Unlike ``belief_intervals``, this validates nothing."""
    mine = beliefs.get(event.nonce)
    if event.kind is Kind.BELIEVE:
        beliefs[event.nonce] = Belief(event.lease, event.at_ms, event.until_ms, event.until_ms)
    elif mine is None or mine.is_over:
        return
    elif event.kind is Kind.UNBELIEVE:
        mine.until_ms = min(mine.until_ms, event.at_ms)
        mine.is_over, mine.is_released = True, not event.until_ms
    else:
        mine.until_ms = mine.valid_until_ms = max(mine.until_ms, event.until_ms)


def _between(held: list[tuple[float, float, bool]], since_ms: float, until_ms: float) -> list[Gap]:
    gaps, reached, is_released = [], since_ms, True
    for start, end, is_voluntary in [*sorted(held), (until_ms, until_ms, True)]:
        if start > reached:
            gaps.append(Gap(start - reached, not is_released))
        if end >= reached:
            reached, is_released = end, is_voluntary
    return gaps


def gather(namespace: str, folder: Path) -> Crowd:
    """Create the LeaderLeases and the client pods, and wait until every lease has a holder."""
    folder.mkdir()
    folder.chmod(0o777)
    crowd = Crowd(namespace, folder)
    kube.apply(*leases(namespace))
    kube.apply(*pods(namespace, folder))
    kube.kubectl("rollout", "status", "statefulset/crowd", "-n", namespace, "--timeout=120s")
    until_held(crowd, 120.0)
    return crowd


def until_held(crowd: Crowd, timeout_s: float) -> None:
    """Wait until every lease has had a holder within the last second.

    The check uses a time window because some leases are being handed over at any given instant.
    """

    def all_held() -> bool:
        return not crowd.neglected(kube.boottime_ms() - 1_000)

    kube.until("every lease is held", all_held, timeout_s, POLL_S)


def leases(namespace: str, count: int = LEASES) -> Iterator[dict[str, Any]]:
    """Yield the LeaderLease objects."""
    for i in range(count):
        yield {
            "apiVersion": "leaderlease.dev/v1alpha1",
            "kind": "LeaderLease",
            "metadata": {"name": f"l{i}", "namespace": namespace},
            "spec": {"leaseDuration": f"{DURATION_S:g}s", "candidates": {"serviceAccountNames": ["crowd"]}},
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
