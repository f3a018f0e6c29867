"""Requests to the leader Service during a rollout, and its endpoints after the loss of a host."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube, many, plugin
from e2e.harness.host_loss import ServedLease, active_operator, cut_from_nodes
from e2e.harness.work import SERVICE, Caller, Work

pytestmark = pytest.mark.slow

START_S = 12.0
"""How long the application takes to start."""
LEASES = 200
PORTS = [{"name": "http", "port": 8080}]


def test_service_routes_to_new_leader_after_rollout_of_slow_starting_application(work: Work) -> None:
    """The application never releases the lease itself."""
    work.declare(leaderService=SERVICE)
    work.start(work.template({"START_S": START_S}), replicas=3)
    old = {pod["metadata"]["name"] for pod in work.pods()}
    caller = Caller(work.space, work.folder)
    work.kubectl("rollout", "restart", "deployment/app")
    work.kubectl("rollout", "status", "deployment/app", "--timeout=240s")
    work.wait_ready(3)
    assert work.next_job().pod == caller.wait_steady() not in old


@pytest.mark.alone
def test_every_service_routes_to_its_new_leader_after_a_host_is_lost(space: str) -> None:
    """The operator must update every EndpointSlice, regardless of its other pending writes."""
    kube.apply(*_leases(space))
    kube.apply(*_holders(space))
    kube.kubectl("rollout", "status", "statefulset/crowd", "-n", space, "--timeout=120s")
    kube.until("every Service has an endpoint", lambda: len(_endpoints(space)) == LEASES)
    before = _endpoints(space)
    victim = max(set(before.values()), key=list(before.values()).count)
    pod = next(pod for pod in kube.get("pods", "-n", space) if pod["metadata"]["name"] == victim)
    waiting = {name for name, leader in before.items() if leader == victim}

    def all_moved() -> bool:
        now = _endpoints(space)
        return all(now.get(name, victim) != victim for name in waiting)

    node = pod["spec"]["nodeName"]
    with kube.broken(("node", "kill", node), ("node", "start", node)):
        kube.until("every endpoint has moved", all_moved)
    kube.settle()


@pytest.mark.alone
def test_standby_routes_traffic_when_the_host_of_the_leader_and_the_active_operator_is_lost(work: Work) -> None:
    served = ServedLease(work)
    work.may_lose(served.job)
    with kube.broken(("node", "partition", served.host), ("node", "heal", served.host)):
        print(f"seconds without an answer: {served.unanswered_s()}")
        log = kube.kubectl("logs", served.standby, "-n", kube.NAMESPACE, "--since=60s")
    kube.settle()
    assert "this standby routes traffic" in log


@pytest.mark.alone
def test_active_operator_that_is_cut_off_from_the_nodes_does_not_take_traffic_back(work: Work) -> None:
    def changes() -> int:
        found = kube.get("endpointslice", f"{SERVICE['name']}-leader", "-n", work.space)
        return int(found["metadata"]["generation"])

    served = ServedLease(work)
    before = changes()
    with cut_from_nodes(active_operator()):
        assert plugin.run("transfer", f"{work.space}/app", "--to", "new").code == 0
        print(f"seconds without an answer: {served.unanswered_s()}")
        kube.until("the standby reports it", lambda: (work.status().get("holder") or {}).get("identity") == "new")
        assert (active_operator(), changes()) == (served.standby, before + 1)
    kube.settle()


def _endpoints(space: str) -> dict[str, str]:
    """Return the pod that each leader Service routes to."""
    found = {}
    for one in kube.get("endpointslices", "-n", space):
        ready = [end for end in one.get("endpoints") or () if (end.get("conditions") or {}).get("ready") is not False]
        if ready and "targetRef" in ready[0]:
            found[one["metadata"]["labels"]["kubernetes.io/service-name"]] = ready[0]["targetRef"]["name"]
    return found


def _leases(space: str) -> Iterator[dict[str, Any]]:
    for body in many.leases(space, LEASES):
        body["spec"]["leaderService"] = {"name": f"{body['metadata']['name']}-leader", "ports": PORTS}
        yield body


def _holders(space: str) -> Iterator[dict[str, Any]]:
    """Yield manifests for pods that start in order, so that the first pod acquires every lease."""
    for body in many.pods(space, Path("/tmp"), LEASES):
        if body["kind"] == "ConfigMap":
            body["data"]["crowd.py"] = (kube.PROGRAMS / "holder.py").read_text()
        elif body["kind"] == "StatefulSet":
            body["spec"]["podManagementPolicy"] = "OrderedReady"
        yield body
