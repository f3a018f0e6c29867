"""Resizing the quorum while leases are in use: with kubectl, with Helm, and by accident."""

from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.kube import Deploy
from e2e.harness.many import Crowd
from e2e.harness.members import events, healthy_uids, lose_disks, quorum, scale_by_hand, until_members, until_replaced
from support.documented import kubernetes_command, type_in

pytestmark = [pytest.mark.slow, pytest.mark.alone]

WHERE = ("-n", kube.NAMESPACE)


@pytest.fixture(autouse=True)
def three_afterwards(installed: None) -> Iterator[None]:
    """Restore three members for the next scenario, even after a failure."""
    yield
    resize(3)


@pytest.fixture
def crowd_keeps_leases(crowd: Crowd) -> Iterator[None]:
    """Run 60 sessions that compete for 300 leases. No lease may be lost."""
    yield
    crowd.wait_held()
    assert [one for one in crowd.reigns() if one.is_lost] == []


def scale(replicas: int) -> None:
    """Set the desired number of members."""
    type_in(kubernetes_command("sizing.md", "--replicas=5").replace("=5", f"={replicas}"))


def resize(replicas: int) -> None:
    """Set the desired number of members, and wait until the quorum has them."""
    scale(replicas)
    until_members(replicas)


def pods() -> dict[str, tuple[str, int]]:
    """Return the UID and restart count of each node's pod."""
    found = kube.get("pods", *WHERE, "-l", kube.QUORUM_LABELS)
    return {
        pod["metadata"]["name"]: (pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"])
        for pod in found
    }


def stateful_set() -> Any:
    """Return the StatefulSet of the nodes."""
    return kube.get(kube.QUORUM, *WHERE)


@pytest.mark.usefixtures("leader_stays")
def test_kubectl_scale_resizes_quorum_without_restarting_existing_nodes() -> None:
    """The quorum grows from 3 to 5 and back, twice. The second cycle reuses the volumes of the first."""
    before, resized = pods(), events("QuorumResized")
    resize(5)
    assert len(quorum()["spec"]["endpoints"]) == 5 + 1, "expected one endpoint per node and one for the Service"
    assert kube.get("pdb", "leaderlease-node", *WHERE)["status"]["desiredHealthy"] == 3
    first = healthy_uids()
    resize(3)
    assert len(quorum()["spec"]["endpoints"]) == 3 + 1
    resize(5)
    assert len(healthy_uids() - first) == 2, "a removed member returns under a new uuid"
    resize(3)
    assert pods() == before
    assert len(events("QuorumResized") - resized) == 4


@pytest.mark.usefixtures("leader_stays")
def test_reapplying_the_same_helm_values_does_not_undo_kubectl_scale() -> None:
    """The test covers both a Helm upgrade and a manifest that was rendered without cluster access."""
    resize(5)
    before, epoch = pods(), quorum()["status"]["epoch"]
    given = {**kube.values(), "quorum": {"clusterUID": quorum()["spec"]["clusterUID"]}}
    [manifest] = kube.template(kube.CHART, "-s", "templates/node-statefulset.yaml", given=given)
    assert manifest["spec"]["replicas"] == 3
    for _ in range(2):
        kube.install()
        # Use Helm's field manager, because Helm 4 refuses to change fields that another manager owns.
        options = ("--server-side", "--force-conflicts", "--field-manager=helm")
        kube.kubectl("apply", *options, "-f", "-", stdin=yaml.safe_dump(manifest))
        assert stateful_set()["spec"]["replicas"] == 5
    kube.kubectl("delete", "pods", *WHERE, "-l", kube.OPERATOR_LABELS)
    until_members(5)
    assert (pods(), quorum()["status"]["epoch"]) == (before, epoch)


@pytest.mark.usefixtures("crowd_keeps_leases")
def test_helm_upgrade_resizes_quorum_under_load_without_restarting_nodes() -> None:
    before = pods()
    for replicas in (5, 3):
        for words in ("helm upgrade", "kubectl wait"):
            type_in(kubernetes_command("sizing.md", words).replace("=5", f"={replicas}"))
        until_members(replicas)
    assert pods() == before


@pytest.mark.usefixtures("crowd_keeps_leases")
def test_resize_under_load_completes_after_operator_is_killed() -> None:
    """All operator replicas are killed after the first step of the resize, and their replacements finish it."""
    scale(5)
    kube.until("the StatefulSet has grown", lambda: stateful_set()["spec"]["replicas"] == 5)
    with kube.operators_away():
        assert quorum()["status"]["total"] == 3
    until_members(5)
    scale(3)
    kube.until("the removal has begun", lambda: quorum()["status"].get("progress") or quorum()["status"]["total"] == 3)
    with kube.operators_away():
        pass
    until_members(3)


@pytest.mark.usefixtures("crowd_keeps_leases")
def test_member_with_lost_disk_is_replaced_under_load() -> None:
    """After its PVC and pod are deleted, the node rejoins as a non-voting learner and then becomes a member again."""
    before, lost, replaced = healthy_uids(), events("MemberLost"), events("MemberReplaced")
    type_in(kubernetes_command("disks.md", "delete pvc"))
    until_replaced(before)
    until_members(3)
    assert (len(events("MemberLost") - lost), len(events("MemberReplaced") - replaced)) == (1, 1)


def test_manual_scaling_of_statefulset_is_reverted(deploy: Deploy) -> None:
    """The operator reverts scaling up and scaling down, even below a majority. The membership does not change."""
    app, before = deploy(), healthy_uids()
    for replicas in (5, 2, 1, 0):
        if replicas < 2:
            app.may_lose()
        scale_by_hand(replicas)
        until_members(3)
        app.renewed()
    assert healthy_uids() == before


@pytest.mark.usefixtures("leader_stays")
def test_resizing_from_three_nodes_to_one_and_then_five_takes_three_membership_changes() -> None:
    epoch = quorum()["status"]["epoch"]
    resize(1)
    resize(5)
    assert quorum()["status"]["epoch"] == epoch + 3


def test_resized_quorum_keeps_its_size_after_recovery_from_lost_disks(deploy: Deploy) -> None:
    """The recovered quorum starts with five nodes, although the chart specifies three."""
    app = deploy()
    resize(5)
    leader = app.may_lose()
    lose_disks(0, 2, 4)
    kube.until("the majority is lost", lambda: kube.quorum_condition("Available") == "False")
    type_in(kubernetes_command("disks.md", "give-up=$("))
    assert app.journal.next_reign(leader.term).term >> 40 == (leader.term >> 40) + 1
    until_members(5)
    assert quorum()["status"]["epoch"] == 1
