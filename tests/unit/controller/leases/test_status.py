"""The planned status of a LeaderLease: holder, conditions, and the history of terms."""

from typing import Any

import msgspec
import pytest

from leaderlease.controller.attempts import Failure, Target
from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, QuorumView, Term
from leaderlease.controller.leases.observed import Observed
from support.observations import (
    AT_MS,
    HEALTHY,
    NOW,
    WORLDS,
    condition,
    done,
    ended,
    held,
    holder,
    observed,
    plan,
    pod,
    status,
)


def test_leader_not_ready_condition_is_set_while_leader_pod_is_unready() -> None:
    """The Ready condition stays true, because the lease still has a leader."""
    unready = observed(held(), pods=(pod(is_ready=False), pod("billing-1")))
    assert condition(unready, "LeaderNotReady") == ("True", "PodNotReady")
    assert condition(unready, "Ready") == ("True", "LeaderElected")
    for fine in (pod(), pod(is_ready=False, is_terminating=True)):
        assert condition(observed(held(), pods=(fine,)), "LeaderNotReady") == ("", "")


def test_status_reports_holder_term_acquire_time_and_quorum_health() -> None:
    found = status(observed(held(term=7), pods=(pod(),)))
    assert found["holder"] == {
        "identity": "billing-0",
        "podName": "billing-0",
        "podUID": "uid-billing-0",
        "nodeName": "node-1",
    }
    assert (found["term"], found["acquireTime"], found["observedGeneration"]) == (7, "2026-01-01T00:00:00.000Z", 3)
    assert found["quorum"] == {
        "healthy": 3,
        "total": 3,
        "nodeFailuresTolerated": 1,
        "summary": "3/3",
    }


ELECTED, ANSWERS = ("True", "LeaderElected"), ("True", "MajorityAnswers")
NOBODY_KNOWS = ("Unknown", "QuorumNotAvailable")
NOT_FOUND, UNREACHABLE = ("False", "QuorumNotFound"), ("False", "Unreachable")


@pytest.mark.parametrize(
    ("seen", "ready", "elected", "available"),
    [
        (WORLDS["held"], ELECTED, ELECTED, ANSWERS),
        (WORLDS["never requested"], ("False", "NoCandidate"), ("False", "NoCandidate"), ANSWERS),
        (WORLDS["released"], ("False", "NoLeader"), ("False", "NoLeader"), ANSWERS),
        (observed(spec={"mode": "Paused"}), ("False", "Paused"), ("False", "Paused"), ANSWERS),
        (WORLDS["no quorum"], NOT_FOUND, NOBODY_KNOWS, NOT_FOUND),
        (WORLDS["quorum unreachable"], UNREACHABLE, NOBODY_KNOWS, UNREACHABLE),
        (WORLDS["no majority"], ("False", "NoMajority"), NOBODY_KNOWS, ("False", "NoMajority")),
        (observed(is_history_known=False), ("Unknown", "NotReadYet"), NOBODY_KNOWS, ("Unknown", "NotReadYet")),
        (WORLDS["declaration failed"], ("False", "NotDeclared"), ("False", "NoCandidate"), ANSWERS),
    ],
)
def test_conditions_reflect_state_of_lease_and_quorum(seen: Observed, ready: Any, elected: Any, available: Any) -> None:
    """The first reconcile sets all three conditions. Ready summarizes the other two."""
    found = [condition(seen, kind) for kind in ("Ready", "LeaderElected", "QuorumAvailable")]
    assert found == [ready, elected, available]


ASKS = {"injected": frozenset({"billing"}), "account": "billing"}


@pytest.mark.parametrize(
    ("candidates", "expected", "named"),
    [
        ({"podSelector": {"matchLabels": {"app": "typo"}}}, "NotAdmitted", "podSelector"),
        ({"serviceAccountNames": ["typo"]}, "NotAdmitted", "serviceAccountNames"),
        ({"podSelector": {"matchLabels": {"app": "billing"}}, "serviceAccountNames": ["billing"]}, "NoCandidate", ""),
        ({}, "NoCandidate", ""),
    ],
)
def test_status_explains_why_no_pod_is_eligible_to_lead(candidates: Any, expected: str, named: str) -> None:
    """The message names the field that excludes the pods, because users are unlikely to check the sidecar's log."""
    seen = observed(spec={"candidates": candidates}, pods=(pod(**ASKS), pod("billing-1", **ASKS)))
    assert condition(seen, "LeaderElected") == ("False", expected)
    assert named in next(c["message"] for c in status(seen)["conditions"] if c["type"] == "LeaderElected")


def test_reconciling_and_stalled_conditions_are_present_only_while_true() -> None:
    """Reconciling is set until the quorum has the spec. Stalled is set when an administrator must intervene."""
    assert condition(WORLDS["declaration failed"], "Reconciling") == ("True", "Declaring")
    assert condition(WORLDS["no quorum"], "Stalled") == ("True", "QuorumNotFound")
    for kind in ("Reconciling", "Stalled"):
        assert condition(WORLDS["held"], kind) == ("", "")


def test_observed_generation_does_not_advance_when_declaring_the_lease_fails() -> None:
    assert status(WORLDS["declaration failed"])["observedGeneration"] == 0


def test_handover_does_not_change_the_last_transition_time_of_conditions() -> None:
    """The status of each condition stays the same; only the message changes."""
    seen = done(observed(held(), pods=(pod(), pod("billing-1"))))
    next_term = held("billing-1", 2, Term(1, holder(), AT_MS, AT_MS, "Transferred"))
    found = status(msgspec.structs.replace(seen, history=next_term, holder_pod=pod("billing-1")))
    assert {c["lastTransitionTime"] for c in found["conditions"]} == {NOW}


def test_transition_count_includes_terms_that_the_operator_missed() -> None:
    """Counting starts at the term that the first reconcile observes."""
    seen = done(observed(held(term=5)))
    assert seen.body["status"]["transitions"] == 1
    found = status(msgspec.structs.replace(seen, history=held("billing-1", 9)))
    assert (found["term"], found["transitions"]) == (9, 5)
    assert [(one["term"], one.get("reason")) for one in found["history"]] == [(9, None), (5, "Unknown")]


def test_history_keeps_last_ten_terms_newest_first() -> None:
    seen = observed()
    for term in range(1, 14):
        seen = done(msgspec.structs.replace(seen, history=held(term=term)))
    assert [one["term"] for one in seen.body["status"]["history"]] == list(range(13, 3, -1))


def test_times_in_the_history_are_never_rewritten() -> None:
    """Another operator replica can receive the same events from another node, with slightly later timestamps."""
    seen = done(observed(ended()))
    other = LeaseHistory((Term(1, holder(), AT_MS + 7, AT_MS + 5011, "Unknown"),))
    assert plan(msgspec.structs.replace(seen, history=other)) == []


def test_ready_condition_of_a_lease_without_pods_names_the_field_that_ends_the_wait() -> None:
    messages = {one["type"]: one["message"] for one in status(WORLDS["never requested"])["conditions"]}
    assert "spec.readyWhen" in messages["Ready"]


def test_status_does_not_expose_holder_nonce() -> None:
    """Anyone who knows the nonce could release the lease, so the history stores only a digest for comparison."""
    (entry,) = status(observed(held()))["history"]
    assert len(entry["grant"]) == 16
    assert entry["grant"] not in holder().nonce
    assert holder().nonce not in str(status(observed(held())))


def test_falsely_reported_expiry_is_removed_from_the_history() -> None:
    """One node reported an expiry, but the other nodes renewed the lease, so the holder keeps its term."""
    seen = done(observed(ended("Expired"), pods=(pod(),)))
    found = status(msgspec.structs.replace(seen, history=held(), holder_pod=pod()))
    assert found["holder"]["identity"] == "billing-0"
    assert "reason" not in found["history"][0]


def test_status_is_unchanged_when_holder_pod_is_deleted_before_lease_expires() -> None:
    """The status keeps the name of the deleted pod's Kubernetes node."""
    seen = done(observed(held(), pods=(pod(),)))
    assert plan(msgspec.structs.replace(seen, holder_pod=None, pods=())) == []


def test_status_keeps_the_last_known_holder_until_the_operator_has_read_the_lease() -> None:
    seen = done(observed(held(), pods=(pod(),)))
    found = status(msgspec.structs.replace(seen, is_history_known=False, history=LeaseHistory()))
    assert found["holder"]["identity"] == "billing-0"
    assert found["history"] == seen.body["status"]["history"]


@pytest.mark.parametrize(
    ("history", "expected"),
    [(EMPTY, (5, 1)), (held(term=901), (901, 2)), (held(term=(1 << 40) + 1), ((1 << 40) + 1, 2))],
    ids=["dropped", "above the floor", "next era"],
)
def test_terms_skipped_by_compaction_or_recovery_do_not_count_as_transitions(
    history: LeaseHistory, expected: tuple[int, int]
) -> None:
    """The term in the status never decreases, and the next grant counts as one transition."""
    seen = observed(history)
    body = {**seen.body, "status": {"term": 5, "transitions": 1}}
    found = status(msgspec.structs.replace(seen, body=body, quorum=msgspec.structs.replace(HEALTHY, floor=900)))
    assert (found["term"], found["transitions"]) == expected


@pytest.mark.parametrize("view", [QuorumView(), msgspec.structs.replace(HEALTHY, healthy=1, is_available=False)])
def test_status_omits_holder_when_quorum_has_no_majority(view: QuorumView) -> None:
    """Without a majority, the lease expires within one lease duration. The status keeps the term and the history."""
    seen = done(observed(held(), pods=(pod(),)))
    found = status(msgspec.structs.replace(seen, quorum=view))
    assert not {"holder", "acquireTime"} & found.keys()
    assert (found["term"], found["history"]) == (1, seen.body["status"]["history"])
    assert found["quorum"]["summary"] == f"{view.healthy}/3"


@pytest.mark.parametrize("world", ["quorum unreachable", "no majority"])
def test_lost_disks_are_reported_whether_or_not_a_surviving_node_answers(world: str) -> None:
    seen = WORLDS[world]
    lost = msgspec.structs.replace(seen, quorum=msgspec.structs.replace(seen.quorum, is_lost=True))
    assert condition(lost, "QuorumAvailable") == ("False", "DisksLost")


def test_nodes_that_wait_for_an_era_are_not_called_unreachable() -> None:
    seen = WORLDS["quorum unreachable"]
    waiting = msgspec.structs.replace(seen, quorum=msgspec.structs.replace(seen.quorum, awaits_era=True))
    assert condition(waiting, "QuorumAvailable") == condition(waiting, "Ready") == ("False", "WaitingForEra")


def test_status_term_does_not_decrease_after_quorum_recovery() -> None:
    """A recovered quorum has no record of a lease until the lease is granted again."""
    seen = done(observed(held(term=5)))
    found = status(msgspec.structs.replace(seen, history=EMPTY, quorum=msgspec.structs.replace(HEALTHY, era=1)))
    assert found["term"] == 5


@pytest.mark.parametrize(
    ("name", "ready"),
    [
        ("never requested", ("True", "Declared")),
        ("released", ("True", "Declared")),
        ("held", ELECTED),
        ("no majority", ("False", "NoMajority")),
        ("declaration failed", ("False", "NotDeclared")),
        ("name taken", ("False", "NameTaken")),
    ],
)
def test_vacant_lease_is_ready_if_its_spec_does_not_require_a_leader(name: str, ready: Any) -> None:
    """Any problem other than a missing leader still sets Ready to false."""
    spec = msgspec.structs.replace(WORLDS[name].spec, ready_when="Declared")
    assert condition(msgspec.structs.replace(WORLDS[name], spec=spec), "Ready") == ready


def test_message_about_failed_writes_is_truncated_and_lists_the_service_first() -> None:
    """The API server rejects the whole status if a message is longer than 32,768 characters."""
    failures = [Failure(Target("Label", "Pod", "shop", f"pod-{n}"), "Refused", "x" * 9_000) for n in range(100)]
    failures.append(Failure(Target("Apply", "Service", "shop", "web"), "NoAnswer", "slow"))
    found = {one["type"]: one for one in status(observed(held(), failures=tuple(failures)))["conditions"]}
    assert found["Ready"]["message"] == "Service shop/web: slow"
    assert found["WriteFailed"]["reason"] == "NoAnswer"
    assert found["WriteFailed"]["message"].endswith("and 81 more, which are in the operator's log")
    assert len(found["WriteFailed"]["message"]) <= 32_768
