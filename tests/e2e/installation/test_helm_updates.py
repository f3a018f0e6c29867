"""Helm upgrades and rollbacks of the nodes. Helm must report the real result, and the leader must keep its term."""

import pytest

from e2e.harness import kube
from e2e.harness.members import pod_uids, quorum, until_members
from support.documented import kubernetes_command, type_in

pytestmark = [
    pytest.mark.alone,
    pytest.mark.slow,
    pytest.mark.usefixtures("leader_stays"),
]

WHERE = ("-n", kube.NAMESPACE)


def counts() -> tuple[int, int]:
    """Return the number of updated replicas and the number of ready replicas."""
    status = kube.get(kube.QUORUM, *WHERE)["status"]
    return status.get("updatedReplicas", 0), status.get("readyReplicas", 0)


def test_atomic_upgrade_to_a_missing_image_fails_and_rolls_back() -> None:
    before = pod_uids()
    printed = kube.run(
        "helm", *kube.UPGRADE, *WHERE, "--atomic", "--timeout=60s", "--set=images.agent.tag=missing", is_checked=False
    )
    assert "has been rolled back" in printed, printed
    assert counts() == (3, 3)
    assert pod_uids()[:2] == before[:2]
    found = kube.get("events", "-n", "default", "--field-selector=reason=NodeFailing")
    assert any("leaderlease-node-2 cannot start (ErrImageNeverPull)" in one["message"] for one in found)


def test_helm_and_kubectl_wait_until_upgraded_nodes_are_ready() -> None:
    before = pod_uids()
    kube.upgrade("--set=node.logLevel=warning,node.updateStrategy.partition=2")
    assert (counts(), pod_uids()[:2]) == ((1, 3), before[:2])
    kube.run("helm", *kube.UPGRADE, *WHERE, "--set=node.updateStrategy.partition=0")
    assert counts()[0] < 3, "without --wait, Helm does not wait"
    type_in(kubernetes_command("upgrade.md", "rollout status"))
    assert counts() == (3, 3)


def test_helm_rollback_reverts_quorum_resize() -> None:
    before = kube.current_revision()
    kube.upgrade("--set=node.replicas=5")
    until_members(5)
    kube.roll_back(before)
    until_members(3)
    assert quorum()["spec"]["replicas"] == 3
