"""Deploys the programs of hack/cluster/samples.py as singletons, each with the probes that a chart would give it."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import yaml

from cluster.samples import LEDGER, REDIS, TALLY
from e2e.harness import kube, stock
from e2e.harness.pod_logs import polling
from e2e.harness.runs import Run, Runs
from e2e.harness.work import Json

MARKER = "/leaderlease/run"
LABEL = "leaderlease.dev/singleton"
WRAPPER = "leaderlease-wrapper"
"""The init container."""
REPLICAS = 2
POLL_S = 0.5
RESOURCES = {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}}
"""Those of examples/singleton.yaml."""
CONTAINERS: Mapping[str, Json] = {
    "ledger": {
        "image": LEDGER,
        "command": ["/ledger"],
        "ports": [{"name": "http", "containerPort": 8080}],
        "startupProbe": {"httpGet": {"path": "/healthz", "port": "http"}, "periodSeconds": 5, "failureThreshold": 30},
        "livenessProbe": {"httpGet": {"path": "/healthz", "port": "http"}},
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": "http"}, "periodSeconds": 3},
        "lifecycle": {"preStop": {"exec": {"command": ["/ledger", "get", "/drain"]}}},
    },
    "redis": {
        "image": REDIS,
        "command": ["redis-server"],
        "args": ["--port", "$(PORT)", "--save", ""],
        "env": [{"name": "PORT", "value": "6380"}],
        "ports": [{"name": "redis", "containerPort": 6380}],
        "livenessProbe": {"tcpSocket": {"port": "redis"}, "initialDelaySeconds": 5},
        "readinessProbe": {"exec": {"command": ["sh", "-c", 'redis-cli -p "$PORT" ping']}, "periodSeconds": 3},
    },
    "tally": {
        "image": TALLY,
        "command": ["/tally"],
        "livenessProbe": {"exec": {"command": ["/tally", "check"]}},
        "readinessProbe": {"tcpSocket": {"port": 9000}, "periodSeconds": 3},
    },
}
ALL = tuple(CONTAINERS)


def variables(**values: str) -> list[Json]:
    """Return the ``env`` of a container."""
    return [{"name": name, "value": value} for name, value in values.items()]


def without_wrapper(template: Json) -> Json:
    """Remove the label from a pod template, and return it."""
    del template["metadata"]["labels"][LABEL]
    return template


def with_marker(template: Json) -> Json:
    """Replace the label of a pod template with the injection label and the marker, and return it."""
    labels, (container,) = template["metadata"]["labels"], template["spec"]["containers"]
    labels["leaderlease.dev/inject"] = labels.pop(LABEL)
    container["command"] = [MARKER, *container["command"]]
    return template


class Singletons:
    """The workloads of a namespace. Each has a LeaderLease of its own name."""

    def __init__(self, space: str, runs: Runs) -> None:
        self.space = space
        self.runs = runs
        self.hosts = kube.nodes()[:REPLICAS]

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in the namespace."""
        return kube.kubectl("-n", self.space, *arguments)

    def body(self, api_version: str, kind: str, name: str, **fields: Any) -> Json:
        """Return the manifest of an object in the namespace."""
        return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": self.space}, **fields}

    def lease(self, name: str, **spec: Any) -> Json:
        """Return a LeaderLease."""
        spec = {"leaseDuration": f"{kube.DURATION_S:g}s", **spec}
        return self.body("leaderlease.dev/v1alpha1", "LeaderLease", name, spec=spec)

    def template(self, name: str, **fields: Any) -> Json:
        """Return a pod template. The program is ledger, unless ``name`` names another. ``fields`` are its container's.

        Each workload has a pod on each of ``hosts``, so that one fault of a host can hit all leaders.
        """
        security = {**stock.RESTRICTED, "runAsUser": stock.USER}
        program = CONTAINERS.get(name, CONTAINERS["ledger"])
        container = {"name": "app", "securityContext": security, "resources": RESOURCES, **program, **fields}
        host = "kubernetes.io/hostname"
        terms = [{"matchExpressions": [{"key": host, "operator": "In", "values": self.hosts}]}]
        spread = {
            "maxSkew": 1,
            "topologyKey": host,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": name}},
            "matchLabelKeys": ["pod-template-hash"],
        }
        pod = {
            "containers": [container],
            "affinity": {
                "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
            },
            "topologySpreadConstraints": [spread],
        }
        return {"metadata": {"labels": {"app": name, LABEL: name}}, "spec": pod}

    def workload(self, name: str, template: Json | None = None, kind: str = "Deployment", **spec: Any) -> Json:
        """Return a Deployment or a StatefulSet."""
        selector = {"matchLabels": {"app": name}}
        spec = {"replicas": REPLICAS, "selector": selector, "template": template or self.template(name), **spec}
        return self.body("apps/v1", kind, name, spec=spec)

    def start_all(self) -> list[Run]:
        """Deploy the three programs, and return their runs when all pods are ready."""
        kube.apply(*map(self.lease, ALL), *map(self.workload, ALL))
        return self.settled(*ALL)

    def start(self, name: str, **fields: Any) -> Run:
        """Deploy one program, and return its run when all pods are ready."""
        kube.apply(self.lease(name), self.workload(name, self.template(name, **fields)))
        return self.settled(name)[0]

    def pods(self, *names: str) -> list[Json]:
        """Return the pods of some workloads, including terminating ones."""
        return list(kube.get("pods", "-n", self.space, "-l", f"app in ({','.join(names)})") or ())

    def restarts(self, *names: str) -> int:
        """Return how often the kubelet has restarted the programs' containers."""
        return sum(one["restartCount"] for pod in self.pods(*names) for one in pod["status"]["containerStatuses"])

    def events(self, reason: str) -> list[Json]:
        """Return the Events of the namespace that have a reason."""
        return list(kube.get("events", "-n", self.space, f"--field-selector=reason={reason}") or ())

    def refusal(self, *bodies: Json) -> str:
        """Apply objects that must be refused, and return kubectl's output."""
        text = kube.kubectl("apply", "--server-side", "-f", "-", stdin=yaml.safe_dump_all(bodies), is_checked=False)
        assert "leaderlease: " in text, text
        return text

    def wait_cause(self, name: str, cause: str) -> str:
        """Wait until a LeaderLease is not ready for this cause, and return the message."""

        def look() -> str:
            conditions = (kube.get("leaderlease", name, "-n", self.space).get("status") or {}).get("conditions", ())
            ready = next((one for one in conditions if one["type"] == "Ready"), {})
            return ready["message"] if (ready.get("status"), ready.get("reason")) == ("False", cause) else ""

        return kube.until(f"{name} has the cause {cause}", look, kube.SETTLE_TIMEOUT_S, POLL_S)

    def ready_pods(self, *names: str) -> set[str]:
        """Return the UIDs of the ready pods of some workloads."""
        return {pod["metadata"]["uid"] for pod in self.pods(*names) if kube.says_ready(pod["status"])}

    def wait_refused_as_standby(self, cause: str) -> None:
        """Wait until the kubelet has failed the probe of a standby with this text."""
        kube.until(
            f"a probe says {cause}",
            lambda: any(cause in one["message"] for one in self.events("Unhealthy")),
            poll_s=POLL_S,
        )

    def settled(self, *names: str, replicas: int = REPLICAS) -> list[Run]:
        """Wait until all pods are ready, and the program listens in the pod that is marked as the leader."""

        def look() -> list[Run]:
            pods = self.pods(*names)
            are_ready = [kube.says_ready(pod["status"]) and "deletionTimestamp" not in pod["metadata"] for pod in pods]
            roles = {pod["metadata"]["uid"]: pod["metadata"]["labels"].get("leaderlease.dev/role") for pod in pods}
            latest = [run for name in names for run in self.runs.of(name)[-1:]]
            leading = [run for run in latest if run.ready_ms and roles.get(run.uid) == "leader"]
            return leading if are_ready == [True] * replicas * len(names) and len(leading) == len(names) else []

        return kube.until(f"the pods of {names} are ready, and one of each works", look, kube.SETTLE_TIMEOUT_S, POLL_S)

    def successors(self, runs: Sequence[Run]) -> list[Run]:
        """Wait until each run is followed by one that listens, and return those. This needs no API server."""

        def after(run: Run) -> Run:
            def later() -> list[Run]:
                return [one for one in self.runs.of(run.name) if one.since_ms > run.since_ms and one.ready_ms]

            return kube.until(f"another process of {run.name} follows that in {run.pod}", later)[0]

        return [after(run) for run in runs]

    def transfer(self, run: Run) -> None:
        """Transfer a lease to the standby."""
        (standby,) = {pod["metadata"]["name"] for pod in self.pods(run.name)} - {run.pod}
        at_a_node("transfer", f"{self.space}/{run.name}", "--to", standby)

    def gather(self, runs: Sequence[Run]) -> tuple[str, list[Run]]:
        """Move the leaders to the host of the first, and return that host and their runs."""
        names = [run.name for run in runs]
        hosts = {pod["metadata"]["uid"]: pod["spec"]["nodeName"] for pod in self.pods(*names)}
        elsewhere = [run for run in runs if hosts[run.uid] != hosts[runs[0].uid]]
        for run in elsewhere:
            self.transfer(run)
        self.successors(elsewhere)
        gathered = self.settled(*names)
        (host,) = {hosts[run.uid] for run in gathered}
        return host, gathered


def at_a_node(*arguments: str) -> str:
    """Run a command of ``leaderlease`` in a pod of the quorum."""
    return kube.kubectl("exec", kube.QUORUM, "-n", kube.NAMESPACE, "-c", "node", "--", "leaderlease", *arguments)


@contextlib.contextmanager
def watched(space: str) -> Iterator[Singletons]:
    """Enforce the level ``restricted`` in a namespace, and check afterwards that no program ran twice at once."""
    stock.restrict(space)
    runs = Runs(space)
    with contextlib.closing(runs), polling(runs.poll):
        yield Singletons(space, runs)
    runs.check()
