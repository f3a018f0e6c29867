"""Building a lease's history from transitions, and planning the status of a LeaderQuorum."""

from typing import Any

import msgspec
import pytest

from leaderlease.controller.actions import Action, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import (
    EMPTY,
    TERMS_MAX,
    LeaseHistory,
    MemberView,
    QuorumView,
    apply_info,
    apply_transition,
    view_of,
)
from leaderlease.controller.kube.specs import QuorumSpec
from leaderlease.controller.kube.timestamps import timestamp
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo, NodeStatus, Transition

A, B = Holder("a", "", "a" * 32), Holder("b", "", "b" * 32)


def told(*transitions: tuple[str, int, Holder | None, int]) -> LeaseHistory:
    """Build a history from (kind, term, holder, time) transitions."""
    history = EMPTY
    for kind, term, holder, at_ms in transitions:
        history = apply_transition(history, Transition(1, "shop/billing", kind, term, holder, at_ms))
    return history


def terms(history: LeaseHistory) -> list[tuple[int, str, int, int, str]]:
    """Return (term, holder, acquired, ended, reason), newest first."""
    return [(t.term, t.holder.name if t.holder else "", t.acquired_ms, t.ended_ms, t.reason) for t in history.terms]


@pytest.mark.parametrize(
    ("transitions", "expected"),
    [
        ([("acquired", 1, A, 5)], [(1, "a", 5, 0, "")]),
        ([("acquired", 1, A, 5), ("released", 1, None, 9)], [(1, "a", 5, 9, "Released")]),
        ([("acquired", 1, A, 5), ("expired", 1, None, 9)], [(1, "a", 5, 9, "Expired")]),
        ([("acquired", 1, A, 5), ("revoked", 1, None, 9)], [(1, "a", 5, 9, "Revoked")]),
        ([("acquired", 1, A, 5), ("transferred", 2, B, 9)], [(2, "b", 9, 0, ""), (1, "a", 5, 9, "Transferred")]),
        ([("acquired", 1, A, 5), ("acquired", 3, B, 9)], [(3, "b", 9, 0, ""), (1, "a", 5, 0, "Unknown")]),
        ([("state", 4, A, 5)], [(4, "a", 0, 0, "")]),
        ([("state", 4, None, 5)], [(4, "", 0, 0, "Unknown")]),
        ([("acquired", 2, A, 5), ("released", 1, None, 9)], [(2, "a", 5, 0, "")]),
        ([("acquired", 1, A, 5), ("released", 1, None, 9), ("expired", 1, None, 11)], [(1, "a", 5, 9, "Released")]),
        ([("acquired", 1, A, 5), ("resync", 1, None, 11), ("released", 1, None, 9)], [(1, "a", 5, 9, "Released")]),
        ([("acquired", 1, A, 5), ("resync", 1, None, 9), ("resync", 1, None, 11)], [(1, "a", 5, 0, "Unknown")]),
        ([("acquired", 1, A, 5), ("resync", 1, None, 9), ("expired", 1, None, 11)], [(1, "a", 5, 0, "Unknown")]),
        ([("acquired", 1, A, 5), ("state", 1, A, 7)], [(1, "a", 5, 0, "")]),
        ([("state", 0, None, 5)], []),
    ],
    ids=lambda value: str(value)[:70],
)
def test_history_is_built_from_transitions(transitions: Any, expected: Any) -> None:
    """The cases cover every kind of transition, as well as gaps, duplicates and stale events."""
    assert terms(told(*transitions)) == expected


def test_quorum_read_fills_in_grant_time_and_corrects_false_expiry() -> None:
    """A watch that starts in the middle of a term does not see the grant time, but a quorum read returns it."""
    info = LeaseInfo("shop/billing", "held", A, 4, 3000, 2000, 123)
    assert terms(apply_info(told(("state", 4, A, 5)), info)) == [(4, "a", 123, 0, "")]
    assert apply_info(told(("acquired", 4, A, 5), ("expired", 4, None, 9)), info).holder == A
    in_transition = msgspec.structs.replace(info, state="in transition", term=9)
    assert apply_info(EMPTY, in_transition) == EMPTY
    vacant = msgspec.structs.replace(info, state="vacant", holder=None)
    assert terms(apply_info(told(("acquired", 4, A, 5)), vacant)) == [(4, "a", 5, 0, "Unknown")]


def test_history_is_reset_when_same_term_has_different_nonce() -> None:
    """A quorum grants each term only once, so the second grant must come from a different quorum."""
    history = told(("acquired", 1, A, 5), ("released", 1, None, 9), ("acquired", 2, A, 10), ("acquired", 2, B, 60))
    assert terms(history) == [(2, "b", 60, 0, "")]


def test_history_keeps_only_the_most_recent_terms() -> None:
    """The limit is the number of terms that the status shows."""
    history = told(*(("acquired", term, A, term) for term in range(1, 30)))
    assert [one.term for one in history.terms] == list(range(29, 29 - TERMS_MAX, -1))


def test_timestamp_is_formatted_as_rfc_3339_with_milliseconds() -> None:
    assert timestamp(1_767_225_600_007) == "2026-01-01T00:00:00.007Z"


# --- quorums -------------------------------------------------------------------------------------------------

SPEC = QuorumSpec(endpoints=("a:1",), replicas=3, cluster_uid="c")
MEMBERS = tuple(MemberView(f"node-{i}", f"u{i}", "Healthy", "1.0", 1) for i in range(3))
WELL = QuorumView(True, "", "c", 1, 3, 3, 1, True, 8, MEMBERS)
ONE_LEFT = msgspec.structs.replace(WELL, healthy=1, can_lose=0, is_available=False)
AWAY = msgspec.structs.replace(WELL, is_known=False, is_available=False, error="refused")
NOW, LATER = "2026-01-01T00:00:10.000Z", "2026-01-01T00:01:00.000Z"


def body(status: Any = None) -> dict[str, Any]:
    """Return a LeaderQuorum."""
    metadata = {"name": "default", "uid": "11111111-2222", "generation": 2}
    found: dict[str, Any] = {"kind": "LeaderQuorum", "metadata": metadata}
    return found | ({"status": status} if status else {})


def patched(actions: list[Action]) -> dict[str, Any]:
    """Return the planned status."""
    (patch,) = [action for action in actions if isinstance(action, PatchStatus)]
    return dict(patch.status)


def conditions(status: dict[str, Any]) -> dict[str, tuple[str, str]]:
    """Return (status, reason) by type."""
    return {c["type"]: (c["status"], c["reason"]) for c in status["conditions"]}


def test_initial_quorum_status_lists_members_counts_and_conditions() -> None:
    """A second reconciliation writes nothing, even if the highest ballot has increased."""
    status = patched(plan_quorum(body(), SPEC, WELL, NOW))
    assert (status["summary"], status["epoch"], len(status["members"])) == ("3/3", 1, 3)
    assert status["nodeFailuresTolerated"] == 1
    assert conditions(status) == {
        "Available": ("True", "MajorityAnswers"),
        "MembershipSettled": ("True", "AsWanted"),
        "UnknownMember": ("False", "NoneSeen"),
    }
    busier = msgspec.structs.replace(WELL, ballot_highest=99)
    assert plan_quorum(body(status), SPEC, busier, LATER) == []


@pytest.mark.parametrize(
    ("spec", "view", "kind", "expected"),
    [
        (SPEC, ONE_LEFT, "Available", ("False", "NoMajority")),
        (SPEC, AWAY, "Available", ("False", "Unreachable")),
        (SPEC, AWAY, "MembershipSettled", ("Unknown", "Unreachable")),
        (QuorumSpec(replicas=5), WELL, "MembershipSettled", ("False", "Resizing")),
        (QuorumSpec(cluster_uid="x"), WELL, "MembershipSettled", ("False", "WrongCluster")),
        (SPEC, msgspec.structs.replace(WELL, strangers=(("a:1", "u9"),)), "UnknownMember", ("True", "ForeignDisk")),
    ],
)
def test_conditions_report_problems_of_previously_healthy_quorum(
    spec: QuorumSpec, view: QuorumView, kind: str, expected: tuple[str, str]
) -> None:
    before = patched(plan_quorum(body(), SPEC, WELL, NOW))
    assert conditions(patched(plan_quorum(body(before), spec, view, LATER)))[kind] == expected


def test_first_startup_emits_no_quorum_lost_or_restored_event() -> None:
    status: Any = None
    for view, expected in ((AWAY, "Starting"), (ONE_LEFT, "Starting"), (WELL, "MajorityAnswers")):
        actions = plan_quorum(body(status), SPEC, view, NOW)
        assert not [action for action in actions if isinstance(action, Post)]
        status = patched(actions)
        assert conditions(status)["Available"][1] == expected


def test_quorum_loss_and_recovery_each_emit_one_event() -> None:
    """Event names are deterministic, so a retry creates no duplicate."""

    def reasons(actions: list[Action]) -> list[tuple[str, str]]:
        return [(a.body["reason"], a.body["metadata"]["name"]) for a in actions if isinstance(a, Post)]

    well = patched(plan_quorum(body(), SPEC, WELL, NOW))
    lost = plan_quorum(body(well), SPEC, ONE_LEFT, LATER)
    assert reasons(lost) == [("QuorumLost", "default.11111111.20260101000010000.lost")]
    assert reasons(plan_quorum(body(well), SPEC, ONE_LEFT, "2026-01-01T00:05:00.000Z")) == reasons(lost)
    restored = plan_quorum(body(patched(lost)), SPEC, WELL, LATER)
    assert [reason for reason, _ in reasons(restored)] == ["QuorumRestored"]
    assert reasons(plan_quorum(body(), SPEC, ONE_LEFT, NOW)) == []


def test_member_replacement_is_reported_once() -> None:
    """The replacement has the same name but a different UUID."""
    status = patched(plan_quorum(body(), SPEC, WELL, NOW))
    members = (*WELL.members[:2], msgspec.structs.replace(WELL.members[2], uid="u9"))
    after = plan_quorum(body(status), SPEC, msgspec.structs.replace(WELL, members=members, epoch=2), LATER)
    assert [action.body["reason"] for action in after if isinstance(action, Post)] == ["MemberLost", "MemberReplaced"]
    assert plan_quorum(body(patched(after)), SPEC, msgspec.structs.replace(WELL, members=members, epoch=2), LATER) == []


def test_unreachable_quorum_keeps_its_members_with_unknown_health() -> None:
    status = patched(plan_quorum(body(patched(plan_quorum(body(), SPEC, WELL, NOW))), SPEC, AWAY, LATER))
    assert [member["health"] for member in status["members"]] == ["Unknown"] * 3
    assert status["summary"] == "0/3"


def test_quorum_view_is_built_from_status_of_one_node() -> None:
    """The versions that other members reported earlier are kept."""
    status = NodeStatus(
        request=1,
        name="node-0",
        member="u0",
        cluster="c",
        incarnation=4,
        epoch=2,
        version="1.1",
        ballot_highest=77,
        fsync_p99_ms=1.0,
        leases_held=5,
        sessions=6,
        members_total=3,
        members_healthy=2,
        can_lose=0,
        is_quorum_available=True,
        peers=(("node-1", "u1", True, 0.2), ("node-2", "u2", False, -1.0)),
    )
    view = view_of(status, WELL)
    assert [(m.name, m.health, m.version) for m in view.members] == [
        ("node-0", "Healthy", "1.1"),
        ("node-1", "Healthy", "1.0"),
        ("node-2", "Unreachable", "1.0"),
    ]
    assert (view.summary, view.can_lose, view.epoch, view.is_known) == ("2/3", 0, 2, True)
    assert view_of(msgspec.structs.replace(status, members_healthy=1, can_lose=-1), WELL).can_lose == 0


def test_end_that_a_node_noticed_late_has_a_reason_and_no_time() -> None:
    late = Transition(0, "shop/billing", "expired", 1, None, 70_000, leaderless_ms=65_000)
    assert terms(apply_transition(told(("acquired", 1, A, 5)), late)) == [(1, "a", 5, 0, "Expired")]
