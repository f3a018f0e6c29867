"""The restart order and placement of nodes, and how the LeaderQuorum status reports them."""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from leaderlease.controller.actions import PatchStatus, Post
from leaderlease.controller.connections.quorum_view import MemberView, QuorumView
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.specs import quorum_spec
from leaderlease.controller.quorums.nodes import (
    NodePod,
    NodeSet,
    Restart,
    confirm_restart,
    crowded,
    failures_tolerated,
    next_restart,
    node_set_of,
    without_scale_owners,
)
from leaderlease.controller.quorums.pod_failures import STARTED_S
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.node.storage.ownership import PROOF_MAX_S, PROOF_S, takeover_wait_s
from leaderlease.wire.tolerance import judge
from support.observations import HEALTHY, LATER, NOW

NOW_S = 1_000.0
NAMES = ("node-0", "node-1", "node-2")


def node(ordinal: int, revision: str = "old", **changes: Any) -> NodePod:
    """Return a pod that has been ready for a long time."""
    name = f"node-{ordinal}"
    found = NodePod(name, f"uid-{name}", f"host-{ordinal}", revision, True, 1.0, False, False)
    return msgspec.structs.replace(found, **changes)


def nodes(*pods: NodePod, replicas: int = 3, update_from: int | None = 0) -> NodeSet:
    """Return a StatefulSet whose target revision is ``new``."""
    return NodeSet("node", replicas, "new", update_from, 5, pods)


def view(*down: str, names: tuple[str, ...] = NAMES) -> QuorumView:
    """Return a quorum view in which the given members are unreachable."""
    members = tuple(MemberView(name, name, "Unreachable" if name in down else "Healthy") for name in names)
    healthy = len(names) - len(down)
    tolerance = judge(len(names), {"": set(down)}, set())
    return msgspec.structs.replace(
        HEALTHY,
        members=members,
        epoch=1,
        healthy=healthy,
        total=len(names),
        is_available=tolerance.can_lose >= 0,
        can_lose=max(0, tolerance.can_lose),
        tolerance=tolerance,
    )


def status(name: str, reached: str, *, is_disk_stalled: bool = False) -> Any:
    """Return the status of a node that can reach the peers named in ``reached``."""
    peers = [(peer, peer, peer in reached, 1.0) for peer in NAMES if peer != name]
    return SimpleNamespace(name=name, peers=peers, is_disk_stalled=is_disk_stalled)


DOWN = {"ready_s": 0.0, "is_running": False}


@pytest.mark.parametrize(
    ("seen", "quorum", "pod", "is_free"),
    [
        (nodes(node(0), node(1), node(2)), view(), "node-2", False),
        (nodes(node(0), node(1), node(2, "new")), view(), "node-1", False),
        (nodes(node(0, "new"), node(1, "new"), node(2, "new")), view(), "", False),
        (nodes(node(0, **DOWN), node(1), node(2)), view("node-0"), "node-0", True),
        (nodes(node(0, ready_s=0.0), node(1), node(2)), view("node-0"), "node-0", True),
        (nodes(node(0, "new", **DOWN), node(1), node(2)), view("node-0"), "", False),
        (nodes(node(0, "new", is_disk_lost=True, **DOWN), node(1), node(2)), view("node-0"), "", False),
        (nodes(node(0), node(1), node(2, "new", ready_s=NOW_S - 4)), view(), "", False),
        (nodes(node(0), node(1), node(2, is_terminating=True)), view(), "", False),
        (nodes(node(0), node(1)), view("node-2"), "", False),
        (nodes(node(0), node(1), node(2)), view("node-0"), "node-0", True),
        (nodes(*(node(i, **DOWN) for i in range(3))), QuorumView(), "node-2", True),
        (nodes(*(node(i) for i in range(3))), view("node-0", "node-1"), "", False),
        (nodes(node(0), node(1), node(2), update_from=3), view(), "", False),
        (nodes(node(0), node(1), node(2), update_from=None), view(), "", False),
        (nodes(node(0), replicas=1), view(names=("node-0",)), "node-0", False),
    ],
    ids=[
        *("the highest first", "then the next", "all are new", "pod that is not running goes first", "partitioned pod"),
        *("new pod is not running", "new pod has lost its disk", "new pod ready for 4 s"),
        *("terminating pod", "missing pod", "unresponsive pod", "no pod is running", "no majority"),
        *("a canary", "rollout not managed by the operator", "single node"),
    ],
)
def test_restart_order_preserves_the_majority(seen: NodeSet, quorum: QuorumView, pod: str, is_free: bool) -> None:
    found = next_restart(seen, quorum, NOW_S)
    assert (found.pod.name if found.pod else "", found.is_free) == (pod, is_free)


@pytest.mark.parametrize(
    ("reached", "ready_s", "waits_for"),
    [
        ({"node-1": "node-0 node-2", "node-2": "node-0 node-1"}, NOW_S - 10, ""),
        ({"node-1": "node-0", "node-2": "node-0"}, 1.0, "node-1 would not reach a majority"),
        ({"node-1": "node-0 node-2", "node-2": "node-0"}, 1.0, "node-2 would not reach a majority"),
        ({"node-2": "node-0 node-1"}, NOW_S - 10, "node-1 does not answer"),
        ({}, NOW_S - 61, ""),
    ],
)
def test_last_node_is_not_restarted_until_the_other_nodes_can_reach_each_other(
    reached: dict[str, str], ready_s: float, waits_for: str
) -> None:
    seen = nodes(node(0), node(1, "new", ready_s=ready_s), node(2, "new"))
    statuses = [status(name, peers) for name, peers in reached.items()]
    found = confirm_restart(seen.pods[0], seen, view(), statuses, NOW_S)
    assert (found.pod is None, waits_for in found.why) == (bool(waits_for), True)


@pytest.mark.parametrize(("stalled", "pod"), [("node-1", None), ("node-2", node(2))])
def test_restart_is_blocked_while_another_node_has_stalled_disk(stalled: str, pod: NodePod | None) -> None:
    statuses = [status(name, " ".join(NAMES), is_disk_stalled=name == stalled) for name in NAMES]
    assert confirm_restart(node(2), nodes(node(0), node(1), node(2)), view(), statuses, NOW_S).pod == pod


@pytest.mark.parametrize("waited_s", [1.0, takeover_wait_s(PROOF_S), takeover_wait_s(PROOF_MAX_S)])
def test_operator_does_not_restart_nodes_that_are_still_starting_after_power_loss(waited_s: float) -> None:
    waiting = {"ready_s": 0.0, "started_s": NOW_S - waited_s}
    for seen, quorum in (
        (nodes(*(node(i, "new", **waiting) for i in range(3))), view(*NAMES)),
        (nodes(node(0, **waiting), node(1, **waiting), node(2, "new", **waiting)), view(*NAMES)),
        (nodes(node(0), node(1), node(2, "new", **waiting)), view("node-2")),
    ):
        assert next_restart(seen, quorum, NOW_S).pod is None


def test_rolling_update_of_five_nodes_continues_despite_one_lost_disk() -> None:
    """The lost disk will not come back, and the remaining nodes keep a majority during a restart."""
    lost = node(0, "new", is_disk_lost=True, **DOWN)
    names = tuple(f"node-{i}" for i in range(5))
    five = nodes(lost, *(node(i) for i in range(1, 5)), replicas=5)
    found = next_restart(five, view("node-0", names=names), NOW_S)
    assert found.pod is not None
    assert found.pod.name == "node-4"


FIVE = tuple(f"node-{i}" for i in range(5))
STARTED = {"ready_s": 0.0, "started_s": NOW_S - STARTED_S}


@pytest.mark.parametrize(
    ("seen", "quorum", "pod"),
    [
        (nodes(node(0), node(1, **DOWN), node(2, "new", **DOWN)), view("node-1", "node-2"), ""),
        (nodes(node(0), node(1, **DOWN), node(2, "new", ready_s=0.0, started_s=NOW_S - 1)), QuorumView(), ""),
        (nodes(node(0, **DOWN), node(1, **DOWN), node(2, "new", **STARTED)), QuorumView(), "node-1"),
        (nodes(node(0, "new"), node(1, "new"), node(2, **DOWN)), view("node-2"), "node-2"),
        (nodes(node(0, "new", **DOWN), node(1, "new", **STARTED), node(2, **DOWN)), QuorumView(), "node-2"),
        (
            nodes(*map(node, range(4)), node(4, "new", is_disk_lost=True, **DOWN), replicas=5),
            view("node-4", names=FIVE),
            "",
        ),
        (
            nodes(node(0, **DOWN), *map(node, range(1, 4)), node(4, "new", **STARTED), replicas=5),
            view("node-0", "node-4", names=FIVE),
            "",
        ),
    ],
    ids=[
        *("an old pod crashes as well", "the new pod runs between two crashes", "the update repairs all pods"),
        *("a rollback", "a rollback without a majority", "the new version refuses the disk", "the new pod never votes"),
    ],
)
def test_update_continues_only_after_one_pod_runs_new_revision_successfully(
    seen: NodeSet, quorum: QuorumView, pod: str
) -> None:
    found = next_restart(seen, quorum, NOW_S)
    assert (found.pod.name if found.pod else "") == pod
    assert pod or seen.pods[-1].name in found.why


def test_only_scale_subresource_managers_are_removed_from_managed_fields() -> None:
    helm, scaler = {"manager": "helm"}, {"manager": "kubectl", "subresource": "scale"}
    for entries, kept in (([helm], None), ([], None), ([helm, scaler], [helm]), ([scaler], [{}])):
        patch = without_scale_owners({"metadata": {"resourceVersion": "7", "managedFields": entries}})
        assert patch == (kept and {"metadata": {"resourceVersion": "7", "managedFields": kept}})


def body(**spec: Any) -> Json:
    """Return a StatefulSet like the one that the chart creates."""
    return {
        "metadata": {
            "name": "node",
            "uid": "set",
            "generation": 2,
            "annotations": {"leaderlease.dev/update-from": "1"},
        },
        "spec": {"replicas": 3, "minReadySeconds": 5, "updateStrategy": {"type": "OnDelete"}, **spec},
        "status": {"updateRevision": "new", "observedGeneration": 2},
    }


def test_node_set_is_built_from_statefulset_and_its_own_pods() -> None:
    """The operator manages restarts only if the strategy is OnDelete and ``observedGeneration`` is up to date."""
    ended = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 78}}}
    metadata = {"name": "node-1", "uid": "u", "labels": {"controller-revision-hash": "old"}}
    pods = [
        {"metadata": {**metadata, "ownerReferences": [{"uid": owner}]}, "status": {"containerStatuses": [ended]}}
        for owner in ("set", "another")
    ]
    found = node_set_of(body(), pods)
    assert (found.update_from, found.steady_s, found.revision) == (1, 5, "new")
    assert found.pods == (NodePod("node-1", "u", "", "old", False, 0.0, False, True),)
    assert node_set_of(body(updateStrategy={"type": "RollingUpdate"}), []).update_from is None
    assert node_set_of({**body(), "status": {"updateRevision": "old", "observedGeneration": 1}}, []).update_from is None


def test_tolerated_failures_are_counted_per_host() -> None:
    """If two of three nodes share a host, losing that host means losing the majority."""
    apart = nodes(*(node(i) for i in range(3)))
    together = nodes(node(0), node(1), node(2, host="host-0"))
    assert (failures_tolerated(apart, view()), crowded(apart)) == (1, ("", ()))
    assert (failures_tolerated(together, view()), crowded(together)) == (0, ("host-0", ("node-0", "node-2")))
    assert failures_tolerated(apart, view("node-0")) == 0


# --- the status ----------------------------------------------------------------------------------------------


class Quorum:
    """A LeaderQuorum that stores each planned status update."""

    def __init__(self) -> None:
        metadata = {"name": "default", "uid": "11111111-2", "generation": 1, "resourceVersion": "1"}
        self.body: Json = {"kind": "LeaderQuorum", "metadata": metadata, "spec": {"endpoints": ["a:1"]}}

    def check(self, quorum: QuorumView, seen: NodeSet | None, restart: Restart = Restart()) -> list[str]:  # noqa: B008
        """Apply a plan and return the reasons of its Events, plus ``status`` if it writes the status."""
        told = []
        for action in plan_quorum(self.body, quorum_spec(self.body), quorum, NOW, seen, restart):
            if isinstance(action, PatchStatus):
                self.body = {**self.body, "status": action.status}
                told.append("status")
            elif isinstance(action, Post):
                told.append(action.body["reason"])
        assert plan_quorum(self.body, quorum_spec(self.body), quorum, LATER, seen, restart) == []
        return told

    def condition(self, kind: str) -> tuple[str, str]:
        """Return the status and reason of the condition of type ``kind``."""
        found = find(self.body["status"], kind)
        return found["status"], found["reason"]


WHOLE = nodes(*(node(i, "new") for i in range(3)))


def test_lost_majority_causes_one_status_write_and_one_event() -> None:
    """Pod changes during the outage cause no further writes."""
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    assert quorum.check(view("node-0", "node-1"), WHOLE) == ["QuorumLost", "status"]
    gone = nodes(node(2, "new"), node(0, "new", host="host-2", **DOWN))
    assert quorum.check(view("node-0", "node-1"), gone) == []
    assert quorum.check(view("node-0", "node-1"), None) == []
    assert quorum.check(view(), WHOLE) == ["QuorumRestored", "status"]


def test_disks_lost_condition_includes_recovery_instructions() -> None:
    """Recovery is manual, so the administrator needs to know the command."""
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    lost = msgspec.structs.replace(view(), is_known=False, is_available=False, is_lost=True, error="x")
    assert quorum.check(lost, WHOLE) == ["QuorumLost", "status"]
    assert quorum.condition("Available") == ("False", "DisksLost")
    assert "leaderlease help disks" in find(quorum.body["status"], "Available")["message"]
    assert "kubectl annotate --overwrite" in find(quorum.body["status"], "Available")["message"]


def test_single_lost_disk_is_reported() -> None:
    """The quorum keeps working, so the loss would otherwise go unnoticed until the next failure."""
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    seen = nodes(node(0, "new", is_disk_lost=True, **DOWN), node(1, "new"), node(2, "new"))
    assert quorum.check(view("node-0"), seen) == ["MemberLost", "status"]
    assert quorum.condition("UnknownMember") == ("True", "DiskLost")
    assert quorum.check(view("node-0"), None) == [], "a replica that has not read the pods keeps the condition"
    assert "Delete its claim" in find(quorum.body["status"], "UnknownMember")["message"]
    quorum.check(view("node-0", "node-1"), seen)
    assert "delete no claim" in find(quorum.body["status"], "UnknownMember")["message"]


def test_lost_disk_that_is_stored_under_the_former_name_of_the_condition_is_kept_without_a_second_event() -> None:
    quorum = Quorum()
    quorum.check(view("node-0"), nodes(node(0, "new", is_disk_lost=True, **DOWN), node(1, "new"), node(2, "new")))
    find(quorum.body["status"], "UnknownMember")["type"] = "AcceptorAmnesia"
    assert quorum.check(view("node-0"), None) == ["status"]
    assert quorum.condition("UnknownMember") == ("True", "DiskLost")
    assert not find(quorum.body["status"], "AcceptorAmnesia")


def test_status_reports_pod_placement_and_update_progress() -> None:
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    assert (quorum.condition("Spread"), quorum.condition("NodesUpdated")) == (
        ("True", "HostEach"),
        ("True", "AsWanted"),
    )
    seen = nodes(node(0), node(1), node(2, "new", host="host-0"))
    quorum.check(view(), seen, next_restart(seen, view(), NOW_S))
    assert quorum.condition("Spread") == ("False", "SharedHost")
    assert quorum.condition("NodesUpdated") == ("False", "Updating")
    assert quorum.body["status"]["failuresTolerated"] == 0
    stuck = nodes(node(0, "new", is_disk_lost=True, **DOWN), node(1), node(2))
    quorum.check(view("node-0"), stuck, next_restart(stuck, view("node-0"), NOW_S))
    assert quorum.condition("NodesUpdated") == ("False", "Waiting")


def test_update_is_complete_only_when_its_last_pod_is_ready() -> None:
    quorum = Quorum()
    quorum.check(view(), nodes(node(0), node(1, "new"), node(2, "new")))
    failing = nodes(node(0, "new", trouble="exits with code 1: no", **DOWN), *WHOLE.pods[1:])
    quorum.check(view("node-0"), nodes(*WHOLE.pods[1:]))
    assert quorum.condition("NodesUpdated") == ("False", "Updating")
    assert quorum.check(view("node-0"), failing) == ["NodeFailing", "status"]
    assert find(quorum.body["status"], "NodesUpdated")["message"] == "node-0 exits with code 1: no"
    assert quorum.check(view("node-0"), None) == [], "a replica that has not read the pods keeps the condition"
    quorum.check(view(), WHOLE)
    assert not find(quorum.body["status"], "NodeFailing")
    quorum.check(view("node-0"), failing)
    assert quorum.condition("NodesUpdated") == ("True", "AsWanted"), "a later failure is not an update"


@pytest.mark.parametrize(
    ("release", "command"),
    [
        ("mine", "helm upgrade mine charts/leaderlease -n ops --reuse-values --set node.persistence.fixOwner=true"),
        ("", "kubectl -n ops patch statefulset node --patch-file manifests/fix-owner.yaml"),
    ],
)
def test_unwritable_volume_is_reported_even_if_quorum_is_unavailable(release: str, command: str) -> None:
    trouble = "exits with code 74: leaderlease: /data: cannot be used: Permission denied. Mount it read-write"
    seen = nodes(*(node(i, "new", trouble=trouble, is_unwritable=True, **DOWN) for i in range(3)))
    quorum = Quorum()
    seen = msgspec.structs.replace(seen, namespace="ops", release=release)
    assert quorum.check(QuorumView(), seen) == ["NodeFailing", "status"]
    assert quorum.condition("NodeFailing") == ("True", "VolumeNotWritable")
    assert find(quorum.body["status"], "NodeFailing")["message"].endswith(command)


def test_nodes_sharing_a_host_cause_only_one_event() -> None:
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    shared = nodes(*WHOLE.pods[:2], node(2, "new", host="host-0"))
    assert quorum.check(view(), shared) == ["SharedHost", "status"]
    assert quorum.check(view(), msgspec.structs.replace(shared, is_rebalanced=True, rebalance_note="no free host")) == [
        "status"
    ]
    assert "no free host" in find(quorum.body["status"], "Spread")["message"]


def test_quorum_without_a_majority_tolerates_no_host_failure() -> None:
    quorum = Quorum()
    quorum.check(view(), WHOLE)
    quorum.check(view("node-0", "node-1"), WHOLE)
    assert quorum.body["status"]["failuresTolerated"] == 0


def test_manually_scaled_statefulset_is_reported_in_membership_condition() -> None:
    """Scaling the StatefulSet neither adds nor removes quorum members."""
    quorum = {"metadata": {"name": "default", "uid": "11111111-2222"}, "spec": {"endpoints": ["a:1"]}}
    for replicas, expected in (
        (3, ("True", "AsWanted", "3")),
        (5, ("False", "Scaled", "5")),
        (1, ("False", "Scaled", "1")),
    ):
        seen = nodes(*(node(i, "new") for i in range(replicas)), replicas=replicas)
        (patch,) = plan_quorum(quorum, quorum_spec(quorum), view(), NOW, seen)
        assert isinstance(patch, PatchStatus)
        settled = find(patch.status, "MembershipSettled")
        assert (settled["status"], settled["reason"]) == expected[:2]
        assert expected[2] in settled["message"]
