"""Helpers for a real, disposable Kubernetes cluster: kubectl, helm, fault injection and scenario setup.

KUBECONFIG selects the cluster. E2E_DRIVER names the program that builds images and injects faults. hack/cluster sets
both variables. The driver's commands are ``build CONTEXT TAG --target T``, ``samples``,
``node kill|start|partition|heal NAME`` and ``api stop|start``.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from e2e.harness.journal import Journal, Line
from e2e.harness.reigns import boottime_ms
from leaderlease import __version__
from support import waiting

ROOT = Path(__file__).parents[3]
PROGRAMS = ROOT / "tests" / "e2e" / "programs"
CHART = ROOT / "charts" / "leaderlease"
DRIVER_VARIABLE = "E2E_DRIVER"
CONSENT = "leaderlease-tests-may-break-this-cluster"
"""A ConfigMap in kube-system that marks the cluster as disposable, in case KUBECONFIG points to the wrong cluster."""
NAMESPACE = "leaderlease-system"
RELEASE = "leaderlease"
UPGRADE = ("upgrade", RELEASE, str(CHART), "--reuse-values")
"""Helm's arguments for an upgrade that keeps the installed values."""
QUORUM = "statefulset/leaderlease-node"
QUORUM_LABELS = "app.kubernetes.io/component=node"
OPERATOR = "deployment/leaderlease-operator"
OPERATOR_LABELS = "app.kubernetes.io/component=operator"
MINE = f"app.kubernetes.io/instance={RELEASE}"
"""The label on all objects that the chart creates."""
DEFINITIONS = ("leaderleases.leaderlease.dev", "leaderquorums.leaderlease.dev")
IMAGES = {target: f"docker.io/leaderlease/{target}" for target in ("agent", "operator")}
TAG = __version__
"""The image tag that the examples and the chart use."""
PREVIOUS_TAG = "previous"
MOVABLE = "movable"
"""The storage class for volumes that follow their pod. Those of the default class are bound to a host."""
WHOLE = ("Node", "Deployment", "StatefulSet", "LeaderQuorum")
"""The kinds of objects that must be healthy between scenarios."""
INSTALL_TIMEOUT_S = 300.0
"""An upgrade replaces three nodes, one after the other."""
KUBE_VERSION = "1.37.0"
"""The Kubernetes version for rendering the chart without a cluster."""
SETTLE_TIMEOUT_S = 180.0
COMMAND_TIMEOUT_S = 180.0
READY_TIMEOUT_S = 120.0
POLL_S = 0.1
DURATION_S = 15.0
"""The lease duration of the scenarios. It is long enough that a busy machine costs no lease."""
RENEWAL_MS = 1_000.0
"""A deadline that has moved by this much shows a renewal. A slow response alone moves it less."""


def missing() -> str:
    """Return the prerequisite that this machine lacks for these tests, or an empty string."""
    if not os.environ.get(DRIVER_VARIABLE):
        return f"{DRIVER_VARIABLE} names no program that breaks a cluster"
    if not os.environ.get("KUBECONFIG"):
        return "KUBECONFIG names no cluster"
    return next((f"no {tool}" for tool in ("kubectl", "helm") if not shutil.which(tool)), "")


def refusal() -> str:
    """Return why destructive tests must not run on the KUBECONFIG cluster, or an empty string if they may."""
    if get("configmap", CONSENT, "-n", "kube-system"):
        return ""
    return (
        "these tests delete namespaces and kill pods, and the cluster of KUBECONFIG is not marked as disposable; "
        f"if it is disposable, run: kubectl create configmap {CONSENT} -n kube-system"
    )


def run(*command: str, stdin: str = "", timeout_s: float = COMMAND_TIMEOUT_S, is_checked: bool = True) -> str:
    """Run a command and return its output.

    Raises:
        AssertionError: The command failed. The message contains its output.
    """
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout_s)
    shown = f"{' '.join(command)}\n{done.stdout}{done.stderr}"
    assert done.returncode == 0 or not is_checked, shown
    return done.stdout if is_checked else done.stdout + done.stderr


def kubectl(*arguments: str, stdin: str = "", timeout_s: float = COMMAND_TIMEOUT_S, is_checked: bool = True) -> str:
    """Run kubectl."""
    return run("kubectl", *arguments, stdin=stdin, timeout_s=timeout_s, is_checked=is_checked)


def get(*arguments: str) -> Any:
    """Return an object, the items of a list, or None if nothing is found."""
    text = kubectl("get", *arguments, "-o", "json", "--ignore-not-found")
    found = json.loads(text) if text.strip() else None
    return found.get("items", found) if isinstance(found, dict) else found


def apply(*bodies: Mapping[str, Any]) -> None:
    """Apply Kubernetes objects to the cluster."""
    kubectl("apply", "--server-side", "-f", "-", stdin=yaml.safe_dump_all([dict(body) for body in bodies]))


def until[T](what: str, look: Callable[[], T], timeout_s: float = READY_TIMEOUT_S, poll_s: float = POLL_S) -> T:
    """Poll ``look`` at a rate that suits an API server, and return its first truthy result."""
    return waiting.until(what, look, timeout_s, poll_s)


def says_ready(status: Mapping[str, Any]) -> bool:
    """Return whether a status has the Ready condition. For a LeaderLease, the holder's pod must also be ready."""
    true = {one["type"] for one in status.get("conditions", ()) if one["status"] == "True"}
    return "Ready" in true and "LeaderNotReady" not in true


def sleep_until(at_ms: float) -> None:
    """Sleep until CLOCK_BOOTTIME reaches ``at_ms``."""
    time.sleep(max(0.0, at_ms - boottime_ms()) / 1000)


# --- faults --------------------------------------------------------------------------------------------------


def fault(*arguments: str) -> None:
    """Run a command of the cluster driver."""
    run(os.environ[DRIVER_VARIABLE], *arguments, timeout_s=600)


@contextlib.contextmanager
def broken(arguments: Sequence[str], undo: Sequence[str]) -> Iterator[float]:
    """Inject a fault, yield its start time, and always undo it on exit."""
    began = boottime_ms()
    try:
        fault(*arguments)
        yield began
    finally:
        fault(*undo)


@contextlib.contextmanager
def operators_away() -> Iterator[float]:
    """Kill all operator replicas, keep them down during the block, and yield the start time."""
    replicas = get("deployment", "leaderlease-operator", "-n", NAMESPACE)["spec"]["replicas"]
    began = boottime_ms()
    kubectl("scale", OPERATOR, "-n", NAMESPACE, "--replicas=0")
    try:
        for pod in get("pods", "-n", NAMESPACE, "-l", OPERATOR_LABELS):
            kill_processes(pod["metadata"]["uid"])
        yield began
    finally:
        kubectl("scale", OPERATOR, "-n", NAMESPACE, f"--replicas={replicas}")


def drain(host: str, *options: str) -> None:
    """Drain a host and immediately uncordon it, as a Kubernetes upgrade does."""
    try:
        kubectl("drain", host, "--ignore-daemonsets", "--delete-emptydir-data", *options)
    finally:
        kubectl("uncordon", host)


def processes_of(uid: str) -> list[int]:
    """Return a pod's processes. They are visible because the Kubernetes nodes share this machine's kernel."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                if f"pod{uid}" in (entry / "cgroup").read_text():
                    found.append(int(entry.name))
    return found


def kill_processes(uid: str) -> int:
    """Kill all of a pod's processes, and return how many there were."""
    pids = processes_of(uid)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return len(pids)


def is_node_ready(name: str) -> bool:
    """Return whether a Kubernetes node is Ready."""
    return says_ready(get("node", name)["status"])


# --- the installation ----------------------------------------------------------------------------------------


def build_images(source: Path = ROOT, tag: str = TAG) -> None:
    """Build both container images and load them into every Kubernetes node."""
    for target, name in IMAGES.items():
        fault("build", str(source), f"{name}:{tag}", "--target", target)


def values(chart: Path = CHART) -> dict[str, Any]:
    """Return the values that select the preloaded images. Everything else has the chart's defaults."""
    tag = TAG if chart == CHART else PREVIOUS_TAG
    images = {target: {"repository": name, "tag": tag} for target, name in IMAGES.items()}
    return {"images": {**images, "pullPolicy": "Never"}}


def install(chart: Path = CHART) -> None:
    """Install or upgrade the chart, and wait until it is ready."""
    helm("upgrade", "--install", RELEASE, str(chart), "--create-namespace", "-f", "-", given=values(chart))


def upgrade(*options: str) -> None:
    """Upgrade the Helm release with its current values, and wait until it is ready."""
    helm(*UPGRADE, *options)


def current_revision() -> int:
    """Return the current revision of the Helm release."""
    return int(json.loads(run("helm", "status", RELEASE, "-n", NAMESPACE, "-o", "json"))["version"])


def roll_back(revision: int) -> None:
    """Roll the Helm release back to ``revision``, and wait until it is ready."""
    helm("rollback", RELEASE, str(revision))


def helm(*arguments: str, given: Mapping[str, Any] | None = None) -> None:
    """Run a Helm command, and wait until the installation is ready."""
    run(
        *("helm", *arguments, "-n", NAMESPACE, "--wait", "--timeout", f"{INSTALL_TIMEOUT_S:.0f}s"),
        stdin=yaml.safe_dump(dict(given or {})),
        timeout_s=INSTALL_TIMEOUT_S + 30,
    )


def template(chart: Path, *arguments: str, given: Mapping[str, Any] | None = None) -> list[dict[str, Any]]:
    """Render a chart without contacting the cluster, and return the resulting objects."""
    text = run(
        *("helm", "template", RELEASE, str(chart), "-n", NAMESPACE, "--kube-version", KUBE_VERSION, "-f", "-"),
        *arguments,
        stdin=yaml.safe_dump(dict(given or {})),
    )
    return [body for body in yaml.safe_load_all(text) if body]


def uninstall() -> None:
    """Remove the installation, if there is one, and wait until its pods and its LeaderQuorum are gone.

    The garbage collector deletes both after Helm has returned. It can take a minute to watch a kind again whose
    definition was just recreated.
    """
    run("helm", "uninstall", RELEASE, "-n", NAMESPACE, "--wait", "--ignore-not-found", "--timeout", "120s")
    kubectl("wait", "pod", "--all", "-n", NAMESPACE, "--for=delete", "--timeout=60s", is_checked=False)
    if get("crd", DEFINITIONS[1]):
        until("the LeaderQuorum is gone", lambda: not get("leaderquorum", "default"), SETTLE_TIMEOUT_S, poll_s=0.5)


def remove_everything() -> None:
    """Remove the installation with its disks, certificates and resource definitions."""
    uninstall()
    kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")
    kubectl("delete", "crd", *DEFINITIONS, "--ignore-not-found")


def all_objects(selector: str) -> set[tuple[str, str]]:
    """Return the kind and name of every object that matches a label selector, except Events."""
    kinds = kubectl("api-resources", "--verbs=list", "-o", "name").split()
    wanted = ",".join(kind for kind in kinds if not kind.startswith("events"))
    items = json.loads(kubectl("get", wanted, "-A", "-l", selector, "-o", "json"))["items"]
    return {(item["kind"], item["metadata"]["name"]) for item in items}


def nodes() -> list[str]:
    """Return the names of the Kubernetes nodes."""
    return [node["metadata"]["name"] for node in get("nodes")]


def settle(timeout_s: float = SETTLE_TIMEOUT_S) -> None:
    """Wait until the Kubernetes nodes, the quorum and the operator are healthy."""

    def is_whole() -> bool:
        found = get(",".join(WHOLE), "-n", NAMESPACE)
        # Ignore LeaderQuorums left by other releases, because no operator updates them.
        ours = [body for body in found if body["kind"] != "LeaderQuorum" or body["metadata"]["name"] == "default"]
        return {body["kind"] for body in ours} == set(WHOLE) and all(map(_is_whole, ours))

    until("all is as it should be", is_whole, timeout_s)


def wait_restarted(timeout_s: float = SETTLE_TIMEOUT_S) -> None:
    """Wait until the operator has restarted every quorum node with the current template, and all are ready."""
    until("all nodes were restarted", lambda: _is_whole(get(*QUORUM.split("/"), "-n", NAMESPACE)), timeout_s)


def _is_whole(body: Mapping[str, Any]) -> bool:
    """Return whether an object is healthy and its controller has observed its current generation."""
    status = body.get("status") or {}
    conditions = {one["type"]: one["status"] for one in status.get("conditions") or ()}
    if body["kind"] == "Node":
        return conditions.get("Ready") == "True"
    if body["kind"] == "LeaderQuorum":
        return conditions.get("Available") == "True" and status.get("healthy") == status.get("total")
    counts = {status.get(key, 0) for key in ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")}
    return bool(
        status.get("observedGeneration") == body["metadata"]["generation"] and counts == {body["spec"]["replicas"]}
    )


def quorum_condition(kind: str) -> str:
    """Return the status of a condition of the LeaderQuorum."""
    status = (get("leaderquorum", "default") or {}).get("status") or {}
    return next((str(c["status"]) for c in status.get("conditions") or () if c["type"] == kind), "")


def until_nodes_run(version: str) -> None:
    """Wait until the LeaderQuorum shows that all members run this version."""

    def versions() -> set[str | None]:
        return {member.get("version") for member in get("leaderquorum", "default")["status"].get("members", ())}

    until(f"all members run {version}", lambda: versions() == {version})


def quorum_healthy() -> int:
    """Return the number of healthy members that the LeaderQuorum reports."""
    return int(((get("leaderquorum", "default") or {}).get("status") or {}).get("healthy", 0))


# --- one scenario --------------------------------------------------------------------------------------------


class App:
    """A LeaderLease and a Deployment whose pods record whether they consider themselves the leader."""

    def __init__(self, namespace: str, name: str, folder: Path) -> None:
        self.namespace = namespace
        self.name = name
        self.lease = f"{namespace}/{name}"
        self.journal = Journal(folder)
        self._may_be_lost: set[int] = set()

    def may_lose(self) -> Line:
        """Allow the current leader to lose its lease to the fault that follows, and return its journal line."""
        leader = self.renewed()
        self._may_be_lost.add(leader.term)
        return leader

    def check(self) -> None:
        """Check overlap and terms, and that no leader lost its lease unless ``may_lose`` allowed that."""
        lost = [one for one in self.journal.check() if one.is_lost and one.term not in self._may_be_lost]
        assert not lost, f"these leaders lost their lease: {lost}"

    def leaderlease(self) -> Any:
        """Return the LeaderLease."""
        return get("ll", self.name, "-n", self.namespace)

    def status(self) -> dict[str, Any]:
        """Return the status of the LeaderLease."""
        return (self.leaderlease() or {}).get("status") or {}

    def pods(self) -> list[Any]:
        """Return the pods that are not being deleted."""
        pods = get("pods", "-n", self.namespace, "-l", f"app={self.name}")
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def leader(self) -> Line:
        """Wait until a pod reports that it is the leader, and return that journal line."""
        return until(f"somebody leads {self.lease}", self.journal.leader)

    def renewed(self) -> Line:
        """Wait for the next renewal or grant of the lease, and return the leader's journal line."""
        later_ms = self.leader().until + RENEWAL_MS
        return until(f"{self.lease} is renewed", lambda: (line := self.leader()).until > later_ms and line)

    def assert_uninterrupted(self, leader: Line, since_ms: float) -> None:
        """Assert that the leader has held its term without interruption since ``since_ms``, and still renews."""
        self.renewed()
        gaps = self.journal.leaderless_ms(since_ms, boottime_ms() - 500)
        terms = self.journal.terms(since_ms)
        assert (gaps, terms) == ([], [leader.term]), f"expected only term {leader.term}; terms: {terms}, gaps: {gaps}"

    def backends(self, service: str) -> list[str]:
        """Return the UIDs of the pods behind a Service."""
        slices = get("endpointslices", "-n", self.namespace, "-l", f"kubernetes.io/service-name={service}") or []
        return [endpoint["targetRef"]["uid"] for one in slices for endpoint in one.get("endpoints") or []]

    def wait_ready(self, replicas: int = 3) -> None:
        """Wait until all pods are ready and agree on the current leader."""
        kubectl("rollout", "status", f"deployment/{self.name}", "-n", self.namespace, "--timeout=120s")

        def agreed() -> bool:
            leader = self.leader()
            now = boottime_ms()
            fresh = [one for one in self.journal.latest.values() if one.kind == "answer" and one.at > now - 1000]
            return sum(one.leader == leader.pod or one.believes for one in fresh) >= replicas

        until(f"{replicas} pods know who leads {self.lease}", agreed)

    def force_delete(self, pod: str) -> None:
        """Force-delete a pod, as an administrator would after losing its node."""
        kubectl("delete", "pod", pod, "-n", self.namespace, "--force", "--grace-period=0", "--wait=false")

    def crash(self, leader: Line) -> Line:
        """Kill the leader's processes until a new term starts, and return the new leader's journal line.

        The kill is repeated because a pod that restarts in time is allowed to resume its old term.
        """

        def successor() -> Line | None:
            kill_processes(leader.uid)
            found = self.journal.leader()
            return found if found is not None and found.term > leader.term else None

        return until(f"a leader of a term after {leader.term}", successor)

    def patch(self, spec: Mapping[str, Any]) -> None:
        """Change the LeaderLease."""
        body = json.dumps({"spec": spec})
        kubectl("patch", "ll", self.name, "-n", self.namespace, "--type=merge", "-p", body)

    def mark(self, name: str, is_sick: bool) -> None:
        """Make the health check fail or pass in the pod ``name``, or in every pod if ``name`` is ``all``."""
        file = self.journal.folder / f"{name}.sick"
        if is_sick:
            file.touch()
        else:
            file.unlink(missing_ok=True)


Deploy = Callable[..., App]
"""The type of the ``deploy`` fixture."""


@contextlib.contextmanager
def namespace(name: str) -> Iterator[str]:
    """Create a namespace for one scenario, and start deleting it on exit.

    The deletion is not awaited until the end of the test run.
    """
    apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    try:
        yield name
    finally:
        dismiss(name)


def dismiss(name: str) -> None:
    """Start deleting a namespace without waiting."""
    kubectl("delete", "namespace", name, "--wait=false")
    kubectl("delete", "pods", "--all", "-n", name, "--force", "--grace-period=0", "--wait=false")


def forget(names: Sequence[str]) -> None:
    """Wait until deleted namespaces are gone.

    The caller has not reserved the cluster, so a scenario in another process may have stopped the API server. A failed
    request is therefore retried.

    Raises:
        AssertionError: A namespace still exists, so something in it cannot be deleted.
    """
    asked = ("get", "namespace", *names, "--ignore-not-found", "-o", "name")
    if names:
        until(f"{names} are gone", lambda: not kubectl(*asked, is_checked=False), SETTLE_TIMEOUT_S, poll_s=1.0)


def deploy(
    space: str,
    folder: Path,
    *,
    replicas: int = 3,
    annotations: Mapping[str, str] | None = None,
    spec: Mapping[str, Any] | None = None,
    has_probe: bool = False,
) -> App:
    """Deploy a LeaderLease and its candidate pods, and wait until all pods agree on a leader."""
    folder.mkdir(exist_ok=True)
    folder.chmod(0o777)
    app = App(space, "app", folder)
    *others, deployment = objects(app, replicas, annotations or {}, spec or {})
    if has_probe:
        probe = {"httpGet": {"path": "/ready", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5}
        deployment["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = probe
    apply(*others, deployment)
    app.wait_ready(replicas)
    # Until the operator has seen that the holder's pod is ready, it may ask for a handover.
    until("a ready pod leads", lambda: says_ready(found := app.status()) and found["term"] == app.leader().term)
    app.wait_ready(replicas)
    return app


def objects(
    app: App, replicas: int, annotations: Mapping[str, str], spec: Mapping[str, Any]
) -> Iterator[dict[str, Any]]:
    """Yield the objects that ``deploy`` applies."""
    space, name = app.namespace, app.name
    ms = round(DURATION_S * 1000)
    # These are the defaults. They are written out, so that every release in the upgrade scenario uses the same.
    times = {"leaseDuration": f"{ms}ms", "renewDeadline": f"{ms * 2 // 3}ms", "retryPeriod": f"{ms // 6}ms"}
    script = (PROGRAMS / "app.py").read_text()
    metadata = {"name": name, "namespace": space}
    yield {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}
    yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"app.py": script}}
    yield {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderLease",
        "metadata": metadata,
        "spec": {**times, "candidates": {"podSelector": {"matchLabels": {"app": name}}}, **spec},
    }
    fields = {"POD_NAME": "metadata.name", "POD_UID": "metadata.uid", "NODE_NAME": "spec.nodeName"}
    labels = {"app": name, "leaderlease.dev/inject": name}
    container = {
        "name": "app",
        "image": f"{IMAGES['agent']}:{TAG}",
        "imagePullPolicy": "Never",
        "command": ["python3", "-u", "/app/app.py"],
        "env": [
            {"name": "JOURNAL", "value": "/journal"},
            *({"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()),
        ],
        "volumeMounts": [
            {"name": "app", "mountPath": "/app", "readOnly": True},
            {"name": "journal", "mountPath": "/journal"},
        ],
    }
    pod = {
        "serviceAccountName": name,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 5,
        # A pod on a powered-off node is not rescheduled, because the tests restart the node.
        "topologySpreadConstraints": [
            {
                "maxSkew": 1,
                "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": {"matchLabels": {"app": name}},
            }
        ],
        "containers": [container],
        "volumes": [
            {"name": "app", "configMap": {"name": name}},
            {"name": "journal", "hostPath": {"path": str(app.journal.folder), "type": "Directory"}},
        ],
    }
    yield {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata,
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": labels, "annotations": dict(annotations)}, "spec": pod},
        },
    }


if __name__ == "__main__":
    # Build the images outside the first test's time limit. A new machine must also build the base image.
    if problem := missing() or refusal():
        raise SystemExit(problem)
    build_images()
