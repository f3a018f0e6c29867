"""An unmodified kube-controller-manager is rolled in with the write gate, and back."""

import json
import subprocess

import pytest

from e2e.harness import audit, plugin, stock
from e2e.harness.stock import Controller, Start

pytestmark = pytest.mark.slow


def leases(controller: Controller) -> str:
    return f"/apis/coordination.k8s.io/v1/namespaces/{controller.namespace}/leases"


def create_from(controller: Controller, pod: str) -> subprocess.CompletedProcess[str]:
    """Create another Lease from a container of the pod, with its service account."""
    command = stock.inside(controller, pod, "kubectl", "create", "--raw", leases(controller), "-f", "-")
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"generateName": "work-"}}
    return subprocess.run(command, input=json.dumps(lease), capture_output=True, text=True, timeout=60, check=False)


def standby_of(controller: Controller, leader: str) -> str:
    running = (pod["metadata"] for pod in controller.pods() if "deletionTimestamp" not in pod["metadata"])
    [name] = [one["name"] for one in running if one["name"] != leader]
    return name


def test_stock_controller_rolls_in_with_the_gate_and_back(manager: Start) -> None:
    controller = manager(has_endpoint=False, beside=[stock.tools()])
    controller.leader(has_endpoint=False)
    controller.declare()
    marks = controller.marks()
    marks["annotations"]["leaderlease.dev/gate-writes"] = "all"
    controller.patch(template={"metadata": marks})
    controller.wait_rolled_out()
    leader = controller.leader(has_endpoint=True).pod
    standby = standby_of(controller, leader)

    began = audit.now()
    assert "(NotLeader)" in create_from(controller, standby).stderr
    assert create_from(controller, leader).returncode == 0
    calls = [one for one in audit.calls(began) if one.account == f"{controller.namespace}:{controller.name}"]
    assert [one.code for one in calls if (one.verb, one.resource) == ("create", "leases")] == [audit.CREATED]
    found = json.loads(plugin.run("why", controller.name, "-n", controller.namespace, "-o", "json").out)
    assert found["reason"] == "Held"
    assert any(f"{standby} refused POST {leases(controller)}" in note for note in found["notes"]), found

    controller.undo()
    leader = controller.leader(has_endpoint=False).pod
    controller.wait_reason("ApiServerElects")
    assert create_from(controller, standby_of(controller, leader)).returncode == 0
