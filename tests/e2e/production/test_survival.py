"""The production values under preemption, rollouts, drains and the loss of a host."""

import contextlib
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from e2e.harness import kube, members, plugin
from e2e.harness.kube import App, Deploy
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import IMAGE, SERVICE

pytestmark = [
    pytest.mark.slow,
    pytest.mark.alone,
    pytest.mark.xdist_group("production"),
    pytest.mark.usefixtures("production"),
]

WHERE = ("-n", kube.NAMESPACE)
ZONE = "topology.kubernetes.io/zone"
DEFAULT_TIMES = {"leaseDuration": "3s", "renewDeadline": "2s", "retryPeriod": "500ms"}
REPLACED_TIMEOUT_S = 180.0
"""Less than the 300 s for which Kubernetes leaves a pod on a failed host by default."""


def pods(labels: str) -> list[Any]:
    """Return the chart's pods that are not being deleted."""
    return [pod for pod in kube.get("pods", *WHERE, "-l", labels) if "deletionTimestamp" not in pod["metadata"]]


def operator_hosts() -> list[str]:
    """Return the hosts of the operator's ready replicas."""
    return [pod["spec"]["nodeName"] for pod in pods(kube.OPERATOR_LABELS) if kube.says_ready(pod["status"])]


def roll_operator() -> None:
    kube.kubectl("rollout", "restart", kube.OPERATOR, *WHERE)
    kube.kubectl("rollout", "status", kube.OPERATOR, *WHERE, "--timeout=150s")


def new_templates() -> list[str]:
    """Return Helm's options for an upgrade that replaces the pods of nodes and operator."""
    return [f"--set-string={part}.podAnnotations.upgraded={boottime_ms()}" for part in ("node", "operator")]


def idle_pod(space: str, name: str, cpu_m: int, **spec: Any) -> dict[str, Any]:
    container = {"name": "idle", **IMAGE, "command": ["sleep", "infinity"]}
    containers = [{**container, "resources": {"requests": {"cpu": f"{cpu_m}m"}}}]
    metadata = {"name": name, "namespace": space}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers, **spec}}


def cpu_of_host_m() -> int:
    return 1000 * int(kube.get("nodes")[0]["status"]["allocatable"]["cpu"])


@pytest.fixture
def important() -> Iterator[str]:
    """Yield a PriorityClass with the highest value that users can choose."""
    kube.kubectl("create", "priorityclass", "e2e-important", "--value=1000000000")
    yield "e2e-important"
    kube.kubectl("delete", "priorityclass", "e2e-important")


@pytest.mark.usefixtures("leader_stays")
def test_pods_with_a_priority_wait_instead_of_preempting_the_nodes(space: str, important: str) -> None:
    before = members.pod_uids()
    names = ("first", "second")
    kube.apply(*(idle_pod(space, name, cpu_of_host_m() - 400, priorityClassName=important) for name in names))
    for name in names:
        kube.kubectl("wait", "pod", name, "-n", space, "--for=condition=PodScheduled=false")
        assert "nominatedNodeName" not in kube.get("pod", name, "-n", space)["status"]
    assert [pod["metadata"]["uid"] for pod in pods(kube.QUORUM_LABELS)] == before


def test_periodic_certificate_job_waits_on_a_full_cluster_instead_of_preempting_a_pod(space: str) -> None:
    for host in kube.nodes():
        used_m = re.findall(r"(?m)^ +cpu +(\d+)m", kube.kubectl("describe", "node", host))
        kube.apply(idle_pod(space, host, cpu_of_host_m() - int(used_m[0]), nodeName=host))
    kube.kubectl("create", "job", "renew", "--from=cronjob/leaderlease-certificates", *WHERE)
    kube.until("it has a pod", lambda: pods("job-name=renew"))
    kube.kubectl("wait", "pod", "-l", "job-name=renew", *WHERE, "--for=condition=PodScheduled=false")
    assert "nominatedNodeName" not in pods("job-name=renew")[0]["status"]
    assert not kube.get("events", "-n", space, "--field-selector=reason=Preempted")
    kube.kubectl("delete", "pods", "--all", "-n", space, "--grace-period=1")
    kube.kubectl("wait", "job", "renew", *WHERE, "--for=condition=Complete", "--timeout=120s")


@contextlib.contextmanager
def zones(names: str) -> Iterator[None]:
    """Put the hosts into zones, each of which is one letter of ``names``."""
    try:
        for host, zone in zip(kube.nodes(), names, strict=False):
            kube.kubectl("label", "node", host, f"{ZONE}={zone}")
        yield
    finally:
        kube.kubectl("label", "nodes", "--all", f"{ZONE}-")


@pytest.mark.parametrize("names", ["", "abc"], ids=["without zones", "with zones"])
def test_rollout_keeps_the_operator_on_two_hosts_although_the_third_is_emptier(space: str, names: str) -> None:
    kube.apply(*(idle_pod(space, host, cpu_of_host_m() // 3, nodeName=host) for host in operator_hosts()))
    with zones(names):
        for _ in range(2):
            roll_operator()
            assert len(set(operator_hosts())) == 2


def test_rollout_of_the_operator_ends_on_a_single_host() -> None:
    only, *others = kube.nodes()
    with members.cordoned(others):
        roll_operator()
    assert operator_hosts() == [only, only]
    roll_operator()
    assert len(set(operator_hosts())) == 2


def is_injected() -> bool:
    """Return whether the API server admits a labelled pod, and with a sidecar."""
    options = ("--image=none", "--labels=leaderlease.dev/inject=app", "--dry-run=server", "-o", "json")
    return "initContainers" in kube.kubectl("run", "probe", "-n", "default", *options, is_checked=False)


def lead_on(app: App, host: str) -> None:
    """Transfer the lease to the pod on a host, and wait until the Service has followed."""
    [pod] = [pod["metadata"] for pod in app.pods() if pod["spec"]["nodeName"] == host]
    if app.leader().uid != pod["uid"]:
        assert plugin.run("transfer", app.lease, "--to", pod["name"]).code == 0
    kube.until("the Service leads to that pod", lambda: app.backends(SERVICE["name"]) == [pod["uid"]])


def lose_host(app: App, host: str, fault: str, undo: str) -> None:
    """Assert that the Service and the webhook recover before Kubernetes notices the loss, and print the times."""
    lead_on(app, host)
    leader, has_operator = app.may_lose(), host in operator_hosts()

    def has_followed() -> bool:
        now = app.journal.leader()
        return now is not None and now.term > leader.term and app.backends(SERVICE["name"]) == [now.uid]

    with kube.broken(("node", fault, host), ("node", undo, host)), ThreadPoolExecutor() as pool:
        lost_ms = boottime_ms()
        injected = pool.submit(kube.until, "a pod is injected", lambda: is_injected() and boottime_ms())
        followed_ms = kube.until("the Service has followed", lambda: has_followed() and boottime_ms())
        times = {"Service": followed_ms, "labelled pod": injected.result()}
        assert kube.is_node_ready(host)
    seconds = {what: round((at_ms - lost_ms) / 1000, 1) for what, at_ms in times.items()}
    print(f"seconds after `{fault}` of {host} {'with' if has_operator else 'without'} an operator: {seconds}")


@pytest.mark.parametrize(("before", "fault", "undo"), [("upgrade", "kill", "start"), ("drain", "partition", "heal")])
def test_service_and_webhook_survive_the_loss_of_each_host(deploy: Deploy, before: str, fault: str, undo: str) -> None:
    if before == "upgrade":
        kube.upgrade(*new_templates())
    else:
        for host in kube.nodes():
            kube.drain(host)
    kube.settle()
    assert len(set(operator_hosts())) == 2
    app = deploy(spec={**DEFAULT_TIMES, "leaderService": SERVICE})
    for host in kube.nodes():
        lose_host(app, host, fault, undo)
        app.wait_ready()
        kube.settle()


def test_lost_operator_is_replaced_and_an_upgrade_waits_for_the_missing_member(deploy: Deploy) -> None:
    app = deploy()
    leader = app.leader()
    host = next(host for host in operator_hosts() if host != leader.node)
    [missing] = [pod["metadata"]["name"] for pod in pods(kube.QUORUM_LABELS) if pod["spec"]["nodeName"] == host]
    others = {pod["metadata"]["uid"] for pod in pods(kube.QUORUM_LABELS) if pod["spec"]["nodeName"] != host}

    def is_waiting() -> bool:
        conditions = members.quorum()["status"]["conditions"]
        return any(one["type"] == "NodesUpdated" and f"but {missing} " in one["message"] for one in conditions)

    with kube.broken(("node", "kill", host), ("node", "start", host)) as began:
        kube.until("two other hosts run it", lambda: len(set(operator_hosts()) - {host}) == 2, REPLACED_TIMEOUT_S, 1)
        print(f"the operator was replaced {(boottime_ms() - began) / 1000:.0f} s after its host lost power")
        kube.run("helm", *kube.UPGRADE, *WHERE, *new_templates())
        kube.kubectl("rollout", "status", kube.OPERATOR, *WHERE, "--timeout=150s")
        kube.until("the update waits for the missing member", is_waiting, poll_s=1)
        assert {pod["metadata"]["uid"] for pod in pods(kube.QUORUM_LABELS)} >= others
    kube.kubectl("rollout", "status", "deployment/leaderlease-rollout", *WHERE, "--timeout=300s", timeout_s=330)
    assert others.isdisjoint(members.pod_uids())
    app.assert_uninterrupted(leader, began)
