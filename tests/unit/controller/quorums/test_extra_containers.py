"""The operator distinguishes a node's own container and volume from those that users add to its pod."""

from typing import Any

import pytest

from leaderlease.controller.quorums.nodes import NOT_A_MEMBER, NodePod, Restart, next_restart, node_set_of
from leaderlease.controller.quorums.placement import claims_of
from unit.controller.quorums.test_nodes import NOW_S, body, node, nodes, view


def with_crashed_exporter(ordinal: int, revision: str = "old", key: str = "containerStatuses") -> NodePod:
    """Return a pod whose node works, and whose other container has exited with the code for a lost disk."""
    status: dict[str, Any] = {"containerStatuses": [{"name": "node", "ready": True, "state": {"running": {}}}]}
    exporter = {"name": "exporter", "ready": False, "state": {"terminated": {"exitCode": NOT_A_MEMBER}}}
    status.setdefault(key, []).insert(0, exporter)
    labels = {"controller-revision-hash": revision}
    metadata = {"name": f"node-{ordinal}", "uid": "u", "labels": labels, "ownerReferences": [{"uid": "set"}]}
    [pod] = node_set_of(body(), [{"metadata": metadata, "status": status}]).pods
    return pod


def test_exit_of_another_container_is_not_a_lost_disk() -> None:
    assert not with_crashed_exporter(0).is_disk_lost


def test_report_names_the_other_container_that_fails() -> None:
    assert "exporter" in with_crashed_exporter(0).trouble


def test_node_with_a_crashed_container_is_not_restarted_if_the_majority_needs_it() -> None:
    found = nodes(with_crashed_exporter(0), node(1, "new"), node(2, "new"))
    assert next_restart(found, view("node-1"), NOW_S).pod is None


def test_update_stops_at_a_pod_whose_new_container_crashes() -> None:
    assert next_restart(nodes(node(0), node(1), with_crashed_exporter(2, "new")), view(), NOW_S).pod is None


@pytest.mark.parametrize("key", ["containerStatuses", "initContainerStatuses"])
def test_update_can_repair_a_container_that_crashes_in_every_pod(key: str) -> None:
    pods = [with_crashed_exporter(ordinal, key=key) for ordinal in range(3)]
    assert next_restart(nodes(*pods), view(), NOW_S) == Restart(pods[2])


def test_variables_of_another_container_are_not_settings_of_the_node() -> None:
    containers = [
        {"name": name, "env": [{"name": "LEADERLEASE_BOOTSTRAP", "value": value}]}
        for name, value in (("node", "false"), ("exporter", "true"))
    ]
    assert not node_set_of(body(template={"spec": {"containers": containers}}), []).may_found


def test_extra_claim_does_not_make_a_node_without_persistence_movable() -> None:
    extra, data = ({"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("extra", "data"))
    assert claims_of({"volumes": [extra, data]}) == ["extra", "data"]
    assert claims_of({"volumes": [extra, {"name": "data", "emptyDir": {}}]}) == []
