"""Compares LeaderLease with a Kubernetes Lease under client-go's elector, on the test cluster.

    make bench-lease

Every side is a Deployment of two pods with the same program, tests/kubernetes/electors/programs/go/worker. All sides
suffer each fault at the same time. Nothing else may run on the cluster or the machine. bench/README.md explains the
rows.
"""

import argparse
import contextlib
import itertools
import json
import os
import signal
import statistics
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from e2e.harness import kube, stock
from e2e.harness.members import cordoned, pod_uids, spread_members
from e2e.harness.recovery import wait_recovered
from e2e.harness.reigns import Reign, boottime_ms, check_reigns, new_lines

RESULTS = kube.ROOT / "build" / "lease.json"
WORKER = kube.ROOT / "build" / "electors" / "worker"

TRIALS = 3
REPLICAS = 2
OUTAGE_MS = 30_000
"""When the API server is started again. Every side has given up its lease by then, if it ever does."""
NO_MAJORITY_MS = 20_000
"""The same for two quorum nodes. A node that is frozen for longer than its disk timeout would also restart."""
FROZEN_MS = 25_000
"""Every side has another leader by then."""
WOKEN_MS = 15_000
"""How long a woken leader is observed. client-go stops within its renew deadline and a retry period."""
RENEWAL_MS = 2_000
"""The longest time between two renewals. The trials are spread over it, because the time to expiry depends on it."""
PAUSE_MS = 500
"""A shorter pause between two steps of one pod counts as work."""

Json = dict[str, Any]


@dataclass(frozen=True)
class Side:
    """One way to elect.

    Attributes:
        name: Of its Deployment, its lease and its ConfigMap.
        duration: That of its LeaderLease, or empty if it has none.
        has_gate: Whether client-go elects at a Lease endpoint with the write gate.
    """

    name: str
    flags: Sequence[str] = ()
    duration: str = ""
    has_gate: bool = False


SIDES = (
    Side("lease"),
    Side("lease-release", ["--release"]),
    Side("lease-short", ["--release", "--lease-duration=3", "--renew-deadline=2", "--retry-period=0.5"]),
    Side("sidecar", ["--sidecar"], duration="3s"),
    Side("sidecar-full", ["--sidecar", "--release", "--check-term"], duration="3s"),
    Side("endpoint", ["--release"], duration=f"{stock.DURATION_S}s", has_gate=True),
)

Figures = Mapping[str, Mapping[str, float]]
"""The results of one trial, by row and side."""


@dataclass(frozen=True)
class Step:
    """One piece of a leader's work. ``version`` is the resourceVersion of its write, or 0 if none was stored."""

    pod: str
    term: int
    began_ms: float
    ended_ms: float
    version: int = 0
    error: str = ""


def seconds_without_leader(steps: Sequence[Step], since_ms: float) -> float:
    """Add up the gaps that ended after ``since_ms``: each change of the pod, and each long pause of one pod."""
    gaps = (
        after.began_ms - before.ended_ms
        for before, after in itertools.pairwise(steps)
        if after.began_ms > since_ms and (after.pod != before.pod or after.began_ms - before.ended_ms > PAUSE_MS)
    )
    return sum(gaps) / 1000


def late_writes(steps: Sequence[Step], frozen: str, woken_ms: float) -> tuple[int, int]:
    """Return how many writes of the pod ``frozen`` were stored after one of its successor, and how many failed."""
    last_ms = max(step.began_ms for step in steps if step.pod == frozen and step.ended_ms < woken_ms)
    successor = [step.version for step in steps if step.version and last_ms < step.began_ms < step.ended_ms < woken_ms]
    assert successor, f"nobody wrote while {frozen} was frozen"
    woken = [step for step in steps if step.pod == frozen and step.ended_ms > woken_ms]
    return sum(step.version > min(successor) for step in woken), sum(bool(step.error) for step in woken)


@dataclass
class Sides:
    """The Deployments of all sides in one namespace, and the steps that their pods have logged in ``folder``."""

    space: str
    folder: Path
    _steps: dict[str, list[Step]] = field(default_factory=dict)
    _read: dict[Path, int] = field(default_factory=dict)

    def kubectl(self, *arguments: str) -> str:
        return kube.kubectl("-n", self.space, *arguments)

    def pods(self) -> list[Json]:
        return list(kube.get("pods", "-n", self.space) or ())

    def steps(self, side: Side) -> list[Step]:
        steps = self._steps.setdefault(side.name, [])
        steps += [Step(**json.loads(line)) for _, line in new_lines(self.folder, self._read, f"{side.name}.*")]
        steps.sort(key=lambda step: step.began_ms)
        return steps

    def wait_working(self) -> None:
        """Wait until every side has done a new step."""
        now_ms = boottime_ms()
        for side in SIDES:
            kube.until(
                f"{side.name} has a leader",
                lambda side=side: any(step.began_ms > now_ms for step in self.steps(side)[-1:]),
                poll_s=0.5,
            )

    def wait_steady(self, replicas: int = REPLICAS) -> None:
        """Wait until only current pods exist, all are ready, and every side works."""

        def is_steady() -> bool:
            pods = self.pods()
            are_ready = all(
                kube.says_ready(pod["status"]) and "deletionTimestamp" not in pod["metadata"] for pod in pods
            )
            return are_ready and len(pods) == replicas * len(SIDES)

        self.kubectl("rollout", "status", "deployment", "--timeout=150s")
        kube.until("all pods are ready", is_steady, poll_s=1.0)
        self.wait_working()

    def gaps(self, since_ms: float) -> dict[str, float]:
        """Wait until every side works, check that no two pods did at once, and return the seconds without a leader."""
        self.wait_working()
        for side in SIDES:
            check_reigns(
                lambda side=side: [
                    Reign(side.name, step.pod, step.pod, step.term, step.began_ms, step.ended_ms)
                    for step in self.steps(side)
                ]
            )
        return {side.name: seconds_without_leader(self.steps(side), since_ms) for side in SIDES}


def objects(sides: Sides, image: str, flags: Sequence[str]) -> Iterator[Json]:
    """Yield the permissions, and for each side its ConfigMap, its LeaderLease if any, and a Deployment of one pod."""

    def body(api_version: str, kind: str, name: str, **fields: Any) -> Json:
        return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": sides.space}, **fields}

    rbac, verbs = "rbac.authorization.k8s.io/v1", ["get", "create", "update", "patch"]
    rule = {"apiGroups": ["", "coordination.k8s.io"], "resources": ["configmaps", "leases"], "verbs": verbs}
    account = {"kind": "ServiceAccount", "name": "worker", "namespace": sides.space}
    yield body("v1", "ServiceAccount", "worker")
    yield body(rbac, "Role", "worker", rules=[rule])
    yield body(rbac, "RoleBinding", "worker", subjects=[account], roleRef={"kind": "Role", "name": "worker"})
    for side in SIDES:
        lease = f"{sides.space}/{side.name}-lock" if side.has_gate else f"{sides.space}/{side.name}"
        yield body("v1", "ConfigMap", lease.partition("/")[2])
        labels, annotations = {"app": side.name}, {}
        if side.duration:
            spec = {"leaseDuration": side.duration, **({"replaces": lease} if side.has_gate else {})}
            yield body("leaderlease.dev/v1alpha1", "LeaderLease", side.name, spec=spec)
            labels[stock.INJECT] = side.name
        if side.has_gate:
            annotations = {"leaderlease.dev/lease-endpoint": lease, "leaderlease.dev/gate-writes": "all"}
        container = {
            "name": "worker",
            "image": image,
            "imagePullPolicy": "Never",
            "args": [f"--lease={lease}", f"--journal=/journal/{side.name}.$(POD).jsonl", *side.flags, *flags],
            "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
            "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 2},
            "volumeMounts": [{"name": "journal", "mountPath": "/journal"}],
        }
        volume = {"name": "journal", "hostPath": {"path": str(sides.folder), "type": "Directory"}}
        template = {
            "metadata": {"labels": labels, "annotations": annotations},
            "spec": {"serviceAccountName": "worker", "containers": [container], "volumes": [volume]},
        }
        selector = {"matchLabels": {"app": side.name}}
        yield body("apps/v1", "Deployment", side.name, spec={"replicas": 1, "selector": selector, "template": template})


@contextlib.contextmanager
def deployed(number: int, *flags: str) -> Iterator[tuple[Sides, str]]:
    """Start all sides with their leaders on one host and their standbys on the others, and yield them with that host.

    Each trial has new pods, because the kubelet would delay the restart of a program that has exited before.
    """
    hosts = kube.nodes()
    host = hosts[number % len(hosts)]
    with tempfile.TemporaryDirectory() as folder, kube.namespace(f"lease-{boottime_ms():.0f}") as space:
        Path(folder).chmod(0o777)
        sides = Sides(space, Path(folder))
        with cordoned([other for other in hosts if other != host]):
            kube.apply(*objects(sides, stock.image_of(WORKER, "worker"), flags))
            sides.wait_steady(replicas=1)
        with cordoned([host]):
            sides.kubectl("scale", "deployment", "--all", f"--replicas={REPLICAS}")
            sides.wait_steady()
        kube.sleep_until(boottime_ms() + RENEWAL_MS * (1 + number / TRIALS))
        yield sides, host
        uids = [pod["metadata"]["uid"] for pod in sides.pods()]
    kube.until("the pods have ended", lambda: not any(map(kube.processes_of, uids)), poll_s=0.5)


@contextlib.contextmanager
def frozen(uids: Sequence[str]) -> Iterator[None]:
    """Stop all processes of these pods during the block."""
    pids = [pid for uid in uids for pid in kube.processes_of(uid)]

    def send(number: int) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


def for_all(value: float) -> dict[str, float]:
    return {side.name: value for side in SIDES}


def host_dies(number: int) -> Figures:
    with deployed(number) as (sides, host):
        hosts = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in sides.pods()}
        assert {hosts[sides.steps(side)[-1].pod] for side in SIDES} == {host}, "a leader changed before the fault"
        with kube.broken(("node", "kill", host), ("node", "start", host)) as began_ms:
            gaps = sides.gaps(began_ms)
    kube.settle()
    return {"The leader's host dies (s)": gaps}


def rollout(number: int) -> Figures:
    with deployed(number) as (sides, _):
        began_ms = boottime_ms()
        sides.kubectl("rollout", "restart", "deployment")
        sides.wait_steady()
        return {"A rollout (s)": sides.gaps(began_ms)}


def api_server_is_down(number: int) -> Figures:
    with deployed(number) as (sides, _):
        with kube.broken(("api", "stop"), ("api", "start")) as began_ms:
            kube.sleep_until(began_ms + OUTAGE_MS)
        down_s = (boottime_ms() - began_ms) / 1000
        gaps = sides.gaps(began_ms)
        wait_recovered()
    return {"The API server is down (s)": gaps, "It was ready again after (s)": for_all(down_s)}


def majority_is_lost(number: int) -> Figures:
    with deployed(number) as (sides, _):
        with frozen(pod_uids()[:2]):
            began_ms = boottime_ms()
            kube.sleep_until(began_ms + NO_MAJORITY_MS)
        gaps = sides.gaps(began_ms)
    kube.settle()
    return {"Two of three quorum nodes are frozen (s)": gaps}


def leader_is_frozen(number: int) -> Figures:
    with deployed(number, "--write") as (sides, _):
        uids = {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in sides.pods()}
        leaders = {side.name: sides.steps(side)[-1].pod for side in SIDES}
        with frozen([uids[pod] for pod in leaders.values()]):
            kube.sleep_until(boottime_ms() + FROZEN_MS)
            woken_ms = boottime_ms()
        kube.sleep_until(woken_ms + WOKEN_MS)
        late = {side.name: late_writes(sides.steps(side), leaders[side.name], woken_ms) for side in SIDES}
    return {
        "Late writes that were stored": {name: stored for name, (stored, _) in late.items()},
        "Late writes that were refused": {name: refused for name, (_, refused) in late.items()},
    }


CASES: Mapping[str, Callable[[int], Figures]] = {
    "rollout": rollout,
    "frozen": leader_is_frozen,
    "majority": majority_is_lost,
    "host": host_dies,
    "api": api_server_is_down,
}


def installation() -> str:
    """Describe what the chart runs. A Lease needs none of it."""
    pods = [pod for pod in kube.get("pods", "-n", kube.NAMESPACE) if pod["status"]["phase"] == "Running"]
    pids = [pid for pod in pods for pid in kube.processes_of(pod["metadata"]["uid"])]
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    mib = pages * os.sysconf("SC_PAGE_SIZE") / 2**20
    return f"{len(pods)} pods with {mib:.0f} MiB (RSS), and {len(kube.get('pvc', '-n', kube.NAMESPACE))} volumes"


def cell(values: Sequence[float]) -> str:
    """Return the median, and the range if the trials differ."""
    median, lowest, highest = (f"{round(pick(values), 2):.3g}" for pick in (statistics.median, min, max))
    return median if lowest == highest else f"{median} ({lowest}–{highest})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"measure only these of: {', '.join(CASES)}")
    parser.add_argument("--trials", type=int, default=TRIALS)
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(CASES):
        parser.error(f"no case is named {min(unknown)!r}")
    if problem := kube.missing() or kube.refusal():
        raise SystemExit(problem)
    kube.install()
    kube.settle()
    spread_members()

    rows: dict[str, dict[str, list[float]]] = {}
    results: Json = {"installation": installation(), "rows": rows, "load": {}}
    print(f"The chart runs {results['installation']}.\n")
    print(f"| | {' | '.join(side.name for side in SIDES)} |\n|{'---|' * (len(SIDES) + 1)}", flush=True)
    for case in arguments.cases or CASES:
        trials = [CASES[case](number) for number in range(arguments.trials)]
        for row in trials[0]:
            rows[row] = {side.name: [round(trial[row][side.name], 3) for trial in trials] for side in SIDES}
            print(f"| {row} | {' | '.join(map(cell, rows[row].values()))} |", flush=True)
        results["load"][case] = round(os.getloadavg()[0], 1)
        RESULTS.write_text(json.dumps(results, indent=2) + "\n")


if __name__ == "__main__":
    main()
