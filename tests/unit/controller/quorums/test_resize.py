"""The steps of a resize, and what the LeaderQuorum reports about its members."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.actions import PatchStatus, Post
from leaderlease.controller.connections.quorum_view import Learner, QuorumView, member_endpoints, pod_names
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.specs import QuorumSpec
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.controller.quorums.resize import (
    COMPACTION_PAUSE_S,
    ResizeStep,
    is_compaction_due,
    plan_resize,
    plan_restore,
)
from leaderlease.wire.session.members import MemberInfo, Members
from leaderlease.wire.tolerance import Tolerance
from support.observations import LATER, NOW
from unit.controller.quorums.test_nodes import node, view

FIVE = tuple(pod_names("node", 5))


def pods(count: int, revision: str = "new", **changes: Any) -> NodeSet:
    """Return a StatefulSet; ``changes`` apply to its first pod."""
    found = tuple(node(i, revision, **({} if i else changes)) for i in range(count))
    return NodeSet("node", count, "new", 0, 5, found, "node.system.svc", is_resizable=True)


def report(members: str, learners: str = "", down: str = "") -> Members:
    """Return a node's membership report for epoch 2.

    Each character of the arguments identifies one node, and serves as both its ordinal and its UUID.
    """
    roles = [*((i, "Member") for i in members), *((i, "Learner") for i in learners)]
    return Members(0, "c", 2, tuple(MemberInfo(f"node-{i}", i, "", role, i not in down) for i, role in roles))


STEPS = {
    "nothing to do": (3, pods(3), report("012"), (3, "", "")),
    "pods come first": (5, pods(3), report("012"), (5, "", "")),
    "one learner is missing": (5, pods(5), report("012", "3"), (5, "", "")),
    "one learner is down": (5, pods(5), report("012", "34", down="4"), (5, "", "")),
    "a member is down": (5, pods(5), report("012", "34", down="1"), (5, "", "")),
    "add": (5, pods(5), report("012", "34"), (5, "34", "")),
    "add two at a time": (7, pods(7), report("012", "3456"), (7, "34", "")),
    "growth is cancelled": (3, pods(5), report("012", "3"), (3, "", "")),
    "remove, and keep the pods": (3, pods(5), report("01234"), (5, "", "34")),
    "remove two at a time": (1, pods(7), report("0123456"), (7, "", "56")),
    "remove dead members": (3, pods(5), report("01234", down="34"), (5, "", "34")),
    "a remaining member is down": (3, pods(5), report("01234", down="0"), (5, "", "")),
    "a member that remains for this step is down": (1, pods(5), report("01234", down="2"), (5, "", "")),
    "a remaining member is stopping": (3, pods(5, is_terminating=True), report("01234"), (5, "", "")),
    "pods are removed last": (3, pods(5), report("012"), (3, "", "")),
    "scaled down by hand": (3, pods(2), report("012", down="2"), (3, "", "")),
    "a member was removed by hand": (3, pods(3), report("02", "1"), (3, "1", "")),
    "an update goes first": (5, pods(3, "old"), report("012"), (3, "", "")),
    "an update waits for learners": (5, pods(5, "old"), report("012", "34"), (5, "34", "")),
    "a member runs elsewhere": (3, pods(3), report("01x"), (None, "", "")),
}


@pytest.mark.parametrize("case", STEPS)
def test_resize_plan_chooses_replica_count_and_members_to_add_or_remove(case: str) -> None:
    wanted, nodes, answer, expected = STEPS[case]
    step = plan_resize(wanted, nodes, answer, 2)
    assert (step.pods, "".join(step.add), "".join(step.remove)) == expected


@pytest.mark.parametrize(
    ("tolerance", "progress"),
    [
        (Tolerance(stalled=("node-0",)), "waiting for the disk of node-0"),
        (Tolerance(broken_links=(("node-0", "node-1"),)), "waiting for the link between node-0 and node-1"),
        (Tolerance(stalled=("node-3",), broken_links=(("node-0", "node-4"),)), "removing node-3, node-4"),
    ],
)
def test_quorum_shrinks_only_if_the_remaining_disks_and_links_work(tolerance: Tolerance, progress: str) -> None:
    step = plan_resize(3, pods(5), report("01234"), 2, tolerance)
    assert (step.progress, bool(step.remove)) == (progress, progress.startswith("removing"))


@pytest.mark.parametrize("open_epoch", [1, 3])
def test_pods_are_not_removed_until_the_new_membership_is_in_effect(open_epoch: int) -> None:
    """The new members may still be copying state from the removed members, or the membership report may be stale."""
    assert plan_resize(3, pods(5), report("012"), open_epoch).pods is None


def test_statefulset_is_never_scaled_down_without_a_majority() -> None:
    """The operator scales up to the size that it last set, or to the size that a surviving node reports."""
    assert plan_restore(pods(0), 3, QuorumView()) == ResizeStep(3)
    assert plan_restore(pods(1), 1, view("node-1", "node-2")) == ResizeStep(3)
    assert plan_restore(pods(5), 3, QuorumView()) == ResizeStep()
    assert plan_restore(pods(3), 3, replace(view(names=FIVE), is_known=False)) == ResizeStep()


def test_compaction_is_due_at_threshold_only_if_quorum_is_stable() -> None:
    """An unreachable member, a learner, an update or a recent compaction postpones compaction."""
    full = replace(report("012"), vacant=10)
    assert [is_compaction_due(threshold, full, pods(3), COMPACTION_PAUSE_S) for threshold in (0, 10, 11)] == [
        False,
        True,
        False,
    ]
    for busy in (report("012", down="2"), report("012", "3")):
        assert not is_compaction_due(10, replace(busy, vacant=10), pods(3), COMPACTION_PAUSE_S)
    assert not is_compaction_due(10, full, pods(3, "old"), COMPACTION_PAUSE_S)
    assert not is_compaction_due(10, full, pods(3), COMPACTION_PAUSE_S - 1)


def test_endpoints_are_derived_from_current_members() -> None:
    """The Service stays last. Endpoints are unchanged if the members are unknown or the quorum is external."""
    given = ("node-0.node.svc:7400", "all.svc:7400")
    assert member_endpoints(given, "node", view()) == (*(f"node-{i}.node.svc:7400" for i in range(3)), given[1])
    assert member_endpoints(given, "node", QuorumView()) == given
    assert member_endpoints(given, "", view()) == given


def write(status: Json, seen: QuorumView, wanted: int = 3, now: str = NOW) -> tuple[Json, list[str]]:
    """Return the next status, and the reasons of its Events."""
    body = {"kind": "LeaderQuorum", "metadata": {"name": "default", "uid": "u"}, "status": status}
    *posts, patch = plan_quorum(body, QuorumSpec(replicas=wanted), seen, now, pods(seen.total))
    assert isinstance(patch, PatchStatus)
    return patch.status, [one.body["reason"] for one in posts if isinstance(one, Post)]


def test_resize_updates_the_status_and_emits_one_event() -> None:
    """The status shows each learner's progress and the time at which each member's role changed."""
    status, reasons = write({}, replace(view(), learners=(Learner("node-3", "first disk", 40),)), 5)
    assert (status["members"][3]["role"], status["members"][3]["progressPercent"], reasons) == ("Learner", 40, [])
    status, reasons = write(status, view(names=FIVE), 5, LATER)
    assert reasons == ["QuorumResized"]
    assert [one["roleTime"] for one in status["members"]] == [NOW] * 3 + [LATER] * 2
    status, _ = write(status, view(names=FIVE), 3)
    assert [one["role"] for one in status["members"]] == ["Member"] * 3 + ["Leaving"] * 2


@pytest.mark.parametrize("is_learner_seen", [True, False])
def test_member_replacement_emits_lost_and_replaced_events(is_learner_seen: bool) -> None:
    """Both Events are emitted however fast the replacement is. A member that is only unreachable causes neither."""
    status, reasons = write({}, view("node-2"))
    assert reasons == []
    if is_learner_seen:
        status, reasons = write(status, replace(view("node-2"), learners=(Learner("node-2", "new", 100),)))
        assert (reasons, find(status, "MembershipSettled")["reason"]) == (["MemberLost"], "Replacing")
    *others, last = view().members
    status, more = write(status, replace(view(), members=(*others, replace(last, uid="new"))))
    assert [*reasons, *more] == ["MemberLost", "MemberReplaced"]
    assert "progress" not in status
