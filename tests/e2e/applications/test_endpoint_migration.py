"""Migrations to the Lease endpoint that are undone, disturbed or done in the wrong order never have two leaders."""

import contextlib
import json
import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from e2e.harness import kube, plugin, stock
from e2e.harness.stock import Controller, Start
from leaderlease.controller.kube.endpoint_names import LABEL_SEALED

pytestmark = pytest.mark.slow

NEVER_S = 590
"""A minReadySeconds that halts a rolling update. It must be less than the default progressDeadlineSeconds."""
RACES_MAX = 6
HELD = "the test holds the operator here"


def why(controller: Controller) -> Any:
    return json.loads(plugin.run("why", controller.name, "-n", controller.namespace, "-o", "json").out)


def wait_logged(controller: Controller, text: str, pod: str = "") -> None:
    kube.until(f"the program logs {text!r}", lambda: text in controller.reigns.log(pod, "manager"))


def stop_halfway(controller: Controller) -> None:
    """Begin the rolling update, and keep it at one new pod beside the old ones."""
    controller.patch(minReadySeconds=NEVER_S, template={"metadata": controller.marks()})
    controller.wait_reason("WaitingForHolder")


def undo_from_halfway(controller: Controller) -> None:
    controller.kubectl("rollout", "undo", f"deployment/{controller.name}")
    controller.patch(minReadySeconds=0)
    controller.wait_rolled_out()
    controller.wait_reason("ApiServerElects")


def test_undo_halfway(manager: Start) -> None:
    """First while the old leader lives, then after the quorum has taken over beside old pods."""
    controller = manager(has_endpoint=False)
    old = controller.leader()
    controller.declare()
    stop_halfway(controller)
    wait_logged(controller, "the LeaderLease endpoint refused the request")
    assert why(controller)["reason"] == "WaitingForHolder"
    undo_from_halfway(controller)
    assert controller.reigns.all == [old] == [controller.reigns.current()]

    stop_halfway(controller)
    # The operator and the old standby race for the Lease, and either may win.
    races, leader = 0, old
    while not controller.reigns.has_endpoint(leader):
        races += 1
        assert races <= RACES_MAX, "the old pods always win"
        controller.kubectl("delete", "pod", leader.pod, "--wait=false")
        leader = controller.leader(after=leader)
    wait_logged(controller, LABEL_SEALED)
    undo_from_halfway(controller)
    controller.leader(has_endpoint=False)


def test_deleted_leaderlease_works_until_the_rollback(manager: Start) -> None:
    controller = manager(has_endpoint=False)
    controller.leader()
    controller.declare()
    controller.roll_in()
    first = controller.leader(has_endpoint=True)
    controller.kubectl("delete", "leaderlease", controller.name, "--wait=false")
    assert controller.writes(stock.DURATION_S + 5) == []
    assert controller.reigns.current() is first

    # Only a pod that was created after the deletion can lead next.
    controller.kubectl("delete", "pods", "-l", f"app={controller.name}")
    controller.leader(has_endpoint=True, after=first)
    controller.undo()
    controller.leader(has_endpoint=False)
    controller.kubectl("wait", "--for=delete", f"leaderlease/{controller.name}", "--timeout=60s")
    assert not controller.is_sealed()


def test_pod_that_missed_the_webhook(manager: Start) -> None:
    """It is denied at the API server until no pod has an endpoint."""
    controller = manager(has_endpoint=True)
    first = controller.leader(has_endpoint=True)
    name, marks = f"{controller.name}-missed", controller.marks()
    spec = {"serviceAccountName": controller.name, "containers": [stock.container(controller)]}
    kube.apply(
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": controller.namespace}, "spec": spec}
    )
    # The webhook sees only the creation.
    controller.kubectl("patch", "pod", name, "-p", json.dumps({"metadata": marks}))
    wait_logged(controller, LABEL_SEALED, name)
    found = why(controller)
    assert found["reason"] == "Held"
    assert controller.lease in found["message"]
    assert [one["reason"] for one in found["candidates"] if name in one.values()] == ["InjectionMissed"]

    controller.kubectl("delete", "pod", first.pod)
    assert controller.reigns.has_endpoint(controller.leader(after=first))
    controller.patch(replicas=0)
    assert controller.leader(has_endpoint=False).pod == name


def test_rollout_that_comes_too_early_waits_beside_the_old_leader(manager: Start) -> None:
    """First the LeaderLease is missing, then its duration is too short. With one replica, one new pod would end it."""
    controller = manager(has_endpoint=False, replicas=1)
    old = controller.leader()

    def wait_refused(words: str) -> None:
        events = ("get", "events", "--field-selector=reason=FailedCreate", "-o", "jsonpath={.items[*].message}")
        kube.until(f"a new pod is refused: {words}", lambda: words in controller.kubectl(*events), poll_s=0.3)
        assert [pod["metadata"]["name"] for pod in controller.pods()] == [old.pod]
        assert controller.reigns.all == [old] == [controller.reigns.current()]

    controller.patch(template={"metadata": controller.marks()})
    wait_refused("does not exist")
    controller.kubectl("wait", f"deployment/{controller.name}", "--for=condition=ReplicaFailure", "--timeout=60s")
    found = why(controller)
    assert found["reason"] == "NotDeclared"
    assert f"create it with spec.replaces: {controller.lease}" in found["message"]

    controller.declare(stock.DURATION_S - 1)
    controller.wait_reason("DurationTooShort")
    assert f"at least {stock.DURATION_S}s" in controller.sealed()["message"]
    wait_refused(f"at least {stock.DURATION_S}s")
    controller.kubectl("wait", f"leaderlease/{controller.name}", "--for=condition=Ready", "--timeout=60s")

    controller.declare()
    controller.wait_rolled_out()
    controller.leader(has_endpoint=True)


def test_default_duration_is_refused_with_the_remedy(manager: Start) -> None:
    """A LeaderLease as long as the program's own 15 s is the first mistake that a user makes."""
    controller = manager(has_endpoint=True, duration_s=15)
    wait_logged(controller, f"{stock.DURATION_S}s")
    assert f"{stock.DURATION_S}s" in json.dumps(why(controller))
    assert controller.reigns.all == []
    controller.declare()
    controller.leader(has_endpoint=True)


@contextlib.contextmanager
def operator_held(controller: Controller) -> Iterator[None]:
    """Deny the operator's writes to the Lease, so that it stays at a step that otherwise takes milliseconds."""
    named = {"name": controller.namespace}
    group = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": named}
    rule = {"apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "resources": ["leases"], "operations": ["*"]}
    space = {"matchLabels": {"kubernetes.io/metadata.name": controller.namespace}}
    is_operator = f"request.userInfo.username.startsWith('system:serviceaccount:{kube.NAMESPACE}:')"
    is_probe = "request.name == 'probe'"
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": space},
        "validations": [{"expression": f"!({is_probe} || {is_operator} && !request.dryRun)", "message": HELD}],
    }
    binding = {"policyName": controller.namespace, "validationActions": ["Deny"]}
    kube.apply(
        {**group, "kind": "ValidatingAdmissionPolicy", "spec": policy},
        {**group, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    )
    probe = json.dumps({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "probe"}})
    create = ("create", "-n", controller.namespace, "--dry-run=server", "-f", "-")
    try:
        kube.until("the policy applies", lambda: HELD in kube.kubectl(*create, stdin=probe, is_checked=False))
        yield
    finally:
        kube.kubectl("delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", controller.namespace)


def operator_pods() -> list[str]:
    return [pod["metadata"]["uid"] for pod in kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.OPERATOR_LABELS)]


@pytest.mark.alone
def test_operator_killed_at_each_step(manager: Start) -> None:
    controller = manager(has_endpoint=False, replicas=1)
    controller.leader()
    controller.declare()
    found: dict[str, str] = {}

    operators = operator_pods()  # known in advance, because In 4 lasts only 2 s

    def kill(step: str, *, is_sealed: bool) -> None:
        assert sum(map(kube.kill_processes, operators))
        with kube.operators_away():
            found[step] = controller.sealed().get("reason", "")
            assert controller.is_sealed() == is_sealed, f"the operator was not killed at {step}"
        kube.settle()
        operators[:] = operator_pods()

    def wait_held() -> None:
        kube.until("the operator is held", lambda: HELD in controller.sealed().get("message", ""), poll_s=0.3)

    stop_halfway(controller)
    kill("In 1, waiting for the holder", is_sealed=False)
    with operator_held(controller):
        controller.patch(minReadySeconds=0)
        controller.wait_rolled_out()
        wait_held()
        kill("In 2, declared closed", is_sealed=False)
    kube.until("the Lease is sealed", controller.is_sealed)
    kill("In 3 and 4, sealed", is_sealed=True)
    assert found["In 3 and 4, sealed"] != "QuorumElects"
    inside = controller.leader(has_endpoint=True)
    kill("In 5, open", is_sealed=True)
    assert controller.reigns.current() is inside

    with operator_held(controller):
        controller.patch(minReadySeconds=NEVER_S)
        controller.kubectl("rollout", "undo", f"deployment/{controller.name}")
        wait_logged(controller, LABEL_SEALED)
        # The endpoint dies without a release, so the operator has to wait until the lease expires.
        os.kill(stock.endpoint_of(inside), signal.SIGSTOP)
        controller.patch(minReadySeconds=0)
        kube.until("the pod ends", lambda: any("deletionTimestamp" in pod["metadata"] for pod in controller.pods()))
        stock.lose_pod(controller, inside)
        controller.wait_reason("Unsealing")
        kill("Out 1 and 2, declared closed", is_sealed=True)
        wait_held()
        kill("Out 3, lease won", is_sealed=True)
    kube.until("the seal is gone", lambda: not controller.is_sealed())
    kill("Out 4, unsealed", is_sealed=False)
    controller.leader(has_endpoint=False)
    controller.wait_reason("ApiServerElects")
    controller.kubectl("delete", "leaderlease", controller.name, "--timeout=60s")
