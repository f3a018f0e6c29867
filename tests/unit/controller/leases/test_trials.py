"""The trial of a singleton's revision. Each step is decided by an operator that knows only the status and the pods."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import LeaseHistory
from leaderlease.controller.kube.pods import Standby
from leaderlease.controller.kube.resource import TRIAL_S
from leaderlease.controller.leases.trials import CHECK_S, CLOCK_SLACK_MS, PAUSE_S, REVISIONS_MAX
from leaderlease.errors import LeaseLost
from support.observations import HEALTHY
from support.refusals import names
from support.trials import Rollout

NO_MAJORITY = replace(HEALTHY, healthy=1, is_available=False)


def on_trial(spec: Any = None) -> Rollout:
    world = Rollout.settled("old-0", "old-1", spec=spec)
    world.start("new-0")
    assert world.ask() == "new-0"
    world.elect("new-0")
    assert world.ask() is None
    return world


def failed() -> Rollout:
    world = on_trial()
    assert world.ask(TRIAL_S) == "old-0"
    world.elect("old-0")
    assert world.ask() is None
    return world


def test_standbys_are_ready_only_after_a_pod_of_their_revision_was_ready_as_the_leader() -> None:
    world = on_trial()
    world.start("new-1")
    assert (world.ask(), world.verdict("new"), world.pause_s) == (None, "OnTrial", TRIAL_S - 1)
    assert world.codes() == {"old-0": "ready", "old-1": "ready", "new-0": "RevisionOnTrial", "new-1": "RevisionOnTrial"}
    assert (world.condition().status, world.status["cause"]) == ("False", "RevisionOnTrial")

    world.change("new-0", is_ready=True)
    assert (world.ask(), world.verdict("new"), world.pause_s) == (None, "Proven", None)
    assert set(world.codes().values()) == {"ready"}
    assert (world.condition().status, "cause" in world.status) == ("True", False)
    assert (world.reasons("Normal"), world.reasons("Warning")) == (["RevisionOnTrial", "RevisionProven"], [])


def test_nobody_is_ready_while_nobody_leads() -> None:
    world = Rollout()
    world.start("old-0", "old-1")
    assert (world.ask(), set(world.codes().values())) == (None, {"RevisionOnTrial"})


def test_youngest_pod_gets_the_trial_unless_the_nodes_have_refused_it() -> None:
    world = Rollout.settled("old-0")
    world.start("new-1", "new-0")
    assert [world.ask(), world.ask(silent="new-0")] == ["new-0", "new-1"]
    del world.pods["new-1"]
    assert (world.ask(silent="new-0"), world.pause_s) == (None, CHECK_S)


@pytest.mark.parametrize(
    "state",
    [{"running_since": ""}, {"is_terminating": True}, {"is_over": True}, {"account": "other"}],
    ids=["not running", "terminating", "over", "not admitted"],
)
def test_pod_that_cannot_lead_gets_no_trial(state: Any) -> None:
    world = Rollout({"candidates": {"serviceAccountNames": ["billing"]}})
    world.start("old-0", account="billing", is_ready=True)
    world.elect("old-0")
    world.start("new-0", **{"account": "billing", **state})
    assert world.ask() is None


def test_pod_that_cannot_start_leaves_the_lease_ready() -> None:
    world = Rollout.settled("old-0")
    world.start("new-0", running_since="")
    assert (world.ask(), world.condition().status) == (None, "True")


def test_wrapper_that_exits_before_its_trial_is_reported() -> None:
    """It does so if the image lacks the program."""
    world = Rollout.settled("old-0")
    world.start("new-0", running_since="")
    world.exit("new-0", 127)
    assert (world.ask(), world.verdict("new"), world.condition().reason) == (None, "Untried", "RevisionOnTrial")
    names(world.condition().message, "logs new-0")


def test_only_a_younger_revision_interrupts_a_trial() -> None:
    world = Rollout.settled("old-0")
    world.start("second-0", "third-0")
    world.elect("third-0")
    assert world.ask() is None
    world.start("fourth-0")
    assert world.ask() == "fourth-0"


def test_program_that_is_never_ready_fails_when_its_time_is_over() -> None:
    world = on_trial()
    assert (world.ask(TRIAL_S - 2), world.pause_s) == (None, 2)
    assert (world.ask(2), world.verdict("new")) == ("old-0", "Failed TimedOut")
    assert (world.codes()["new-0"], world.reasons("Warning")) == ("RevisionFailed", ["RevisionFailed"])
    assert world.condition().reason == "RevisionFailed"
    names(world.condition().message, "new-0", "startupProbe")


def test_slow_starter_has_the_time_of_its_probes() -> None:
    world = Rollout.settled("old-0")
    world.start("new-0", standby=Standby("new", trial_s=TRIAL_S + 300))
    world.elect("new-0")
    assert [world.ask(), world.ask(TRIAL_S + 299), world.ask(1)] == [None, None, "old-0"]


def test_lease_returns_only_after_the_failure_is_stored() -> None:
    world = on_trial()
    assert [world.ask(TRIAL_S, can_write=False), world.ask()] == [None, "old-0"]


def test_lease_returns_to_a_ready_pod_first_and_waits_for_a_silent_one() -> None:
    world = on_trial()
    world.change("old-0", is_ready=False)
    assert world.ask(TRIAL_S) == "old-1"
    del world.pods["old-0"]
    assert (world.ask(silent="old-1"), world.pause_s) == (None, CHECK_S)


def test_failed_leader_keeps_the_lease_without_a_proven_pod_and_can_still_prove_itself() -> None:
    world = Rollout()
    world.start("new-0", "new-1")
    world.elect("new-0")
    assert [world.ask(), world.ask(TRIAL_S), world.verdict("new")] == [None, None, "Failed TimedOut"]
    world.change("new-0", is_ready=True)
    assert (world.ask(), set(world.codes().values())) == (None, {"ready"})


@pytest.mark.parametrize("leader", ["new-0", "new-1"])
def test_transfer_is_advised_only_while_no_pod_of_the_failed_revision_leads(leader: str) -> None:
    """Only a transfer from another revision repeats the trial."""
    world = Rollout.settled("old-0")
    world.start("new-0", "new-1")
    world.elect(leader)
    assert [world.ask(), world.ask(TRIAL_S)] == [None, "old-0"]
    assert world.condition().reason == "RevisionFailed"
    assert "transfer" not in world.condition().message
    world.elect("old-0")
    world.ask()
    names(world.condition().message, "transfer shop/billing --to new-1")


def test_pods_with_only_the_marker_hand_over_for_a_trial_and_get_the_lease_back() -> None:
    world = Rollout()
    world.start("old-0", standby=None, is_ready=True)
    world.elect("old-0")
    world.start("new-0")
    assert world.ask() == "new-0"
    world.elect("new-0")
    assert [world.ask(), world.ask(TRIAL_S)] == [None, "old-0"]


@pytest.mark.parametrize("ending", ["Released", "Expired", "Unknown"], ids=["exit", "SIGKILL", "operator away"])
@pytest.mark.parametrize("code", [0, 1])
def test_exit_fails_the_revision_although_the_kubelet_reports_it_late(ending: str, code: int) -> None:
    world = on_trial()
    world.elect("old-0", ending)
    assert (world.ask(), world.verdict("new"), world.pause_s) == (None, "Untried", PAUSE_S)
    world.exit("new-0", code)
    assert [world.ask(1), world.ask(PAUSE_S), world.verdict("new")] == [None, None, "Failed Exited"]
    names(world.condition().message, "new-0", "--previous")


def test_term_that_ends_before_the_operator_has_seen_it_begin_counts() -> None:
    world = Rollout.settled("old-0")
    world.start("new-0")
    world.elect("new-0")
    world.elect("old-0", "Released")
    assert (world.ask(), world.pause_s) == (None, PAUSE_S)
    world.exit("new-0")
    assert (world.ask(), world.verdict("new")) == (None, "Failed Exited")


def test_exit_while_no_operator_runs_counts() -> None:
    world = on_trial()
    world.exit("new-0")
    world.elect("old-0", "Released")
    world.history = LeaseHistory(world.history.terms[:1])
    assert (world.ask(), world.verdict("new")) == (None, "Failed Exited")


def test_pod_with_the_name_of_a_former_leader_is_tried_at_once() -> None:
    world = Rollout.settled("old-1", "old-0")
    world.elect("old-0", "Released")
    world.start("old-1", uid="another", standby=Standby("new"))
    assert world.ask() == "old-1"


def test_second_pod_of_a_failed_revision_gives_up_the_lease_that_it_has_inherited() -> None:
    world = on_trial()
    world.start("new-1")
    world.elect("new-1", "Released")
    assert world.ask() is None
    world.exit("new-0")
    assert world.ask() == "old-0"


@pytest.mark.parametrize(
    ("ending", "last_exit", "state"),
    [
        pytest.param("Expired", None, {}, id="outage"),
        pytest.param("Expired", {"code": LeaseLost.exit_code}, {}, id="outage with --once"),
        pytest.param("Expired", {"code": 255, "reason": "Unknown"}, {}, id="restart of the host"),
        pytest.param("Expired", {"ago_ms": CLOCK_SLACK_MS + 1}, {}, id="earlier exit as a standby"),
        pytest.param("Released", {"code": 143}, {"is_terminating": True}, id="eviction"),
        pytest.param("Released", {"code": 143}, {"is_over": True}, id="eviction by the kubelet"),
        pytest.param("Released", None, {}, id="transfer to another node"),
        pytest.param("Transferred", {}, {}, id="transfer"),
        pytest.param("Revoked", {}, {}, id="revoked"),
    ],
)
def test_other_ending_gives_no_verdict_and_the_trial_is_repeated(ending: str, last_exit: Any, state: Any) -> None:
    world = on_trial()
    world.elect("old-0", ending)
    if last_exit is not None:
        world.exit("new-0", **last_exit)
    world.change("new-0", **state)
    assert (world.ask(), world.verdict("new")) == (None, "Untried")
    world.start("new-1")
    assert world.ask(PAUSE_S) == "new-1"
    world.elect("new-1")
    assert [world.ask(), world.ask(TRIAL_S - 1), world.ask(1)] == [None, None, "old-0"]


def test_trial_does_not_time_out_during_an_outage_of_the_quorum() -> None:
    world = on_trial()
    world.facts["quorum"] = NO_MAJORITY
    assert (world.ask(TRIAL_S), world.verdict("new"), world.codes()["old-0"]) == (None, "OnTrial", "ready")
    assert world.condition("SingletonNotReady").reason == "RevisionOnTrial"


def test_trial_does_not_time_out_while_the_readiness_may_be_out_of_date() -> None:
    world = on_trial()
    world.facts["is_api_steady"] = False
    assert (world.ask(TRIAL_S), world.verdict("new"), world.pause_s) == (None, "OnTrial", CHECK_S)


def test_verdicts_outlast_the_pods() -> None:
    world = failed()
    world.pods.clear()
    world.elect(None, "Released")
    world.ask()
    world.start("old-2", "new-1")
    world.elect("old-2")
    assert (world.ask(PAUSE_S), world.codes()) == (None, {"old-2": "ready", "new-1": "RevisionFailed"})


def test_proof_outlasts_the_status() -> None:
    world = Rollout.settled("old-0")
    world.change("old-0", is_ready=False)
    world.status = {}
    assert (world.ask(TRIAL_S), world.verdict("old")) == (None, "Proven")


def test_lease_is_ready_again_when_the_failed_pods_are_gone() -> None:
    world = failed()
    assert world.condition().status == "False"
    world.change("new-0", is_terminating=True)
    assert (world.ask(), world.condition().status, world.verdict("new")) == (None, "True", "Failed TimedOut")


def test_new_template_is_tried_after_a_failed_one() -> None:
    world = failed()
    world.start("fixed-0")
    assert world.ask() == "fixed-0"


@pytest.mark.parametrize("ending", ["Transferred", "Released"])
def test_transfer_to_a_failed_pod_repeats_the_trial(ending: str) -> None:
    world = on_trial()
    world.elect("old-0", "Released")
    world.exit("new-0")
    assert (world.ask(), world.verdict("new")) == (None, "Failed Exited")
    world.elect("new-0", ending)
    assert [world.ask(), world.ask(TRIAL_S - 1), world.ask(1)] == [None, None, "old-0"]
    assert world.reasons("Warning") == ["RevisionFailed"] * 2


def test_interrupted_repetition_is_not_repeated_by_itself() -> None:
    world = failed()
    world.elect("new-0")
    assert world.ask() is None
    world.elect("old-0", "Expired")
    assert [world.ask(), world.ask(PAUSE_S), world.verdict("new")] == [None, None, "Failed TimedOut"]


@pytest.mark.parametrize("cause", ["crash", "exit", "deletion"])
def test_election_of_a_failed_pod_is_undone_as_soon_as_a_proven_one_waits(cause: str) -> None:
    world = failed()
    world.elect("new-0", "Expired" if cause == "crash" else "Released")
    if cause == "exit":
        world.ask()  # The kubelet has not reported it yet.
        world.exit("old-0")
    world.change("old-0", is_terminating=cause == "deletion")
    assert world.ask() in ({"old-0"} if cause == "crash" else {"old-1"})


def test_only_failed_and_terminating_pods_rank_last() -> None:
    world = failed()
    world.start("fixed-0", "fixed-1")
    world.change("fixed-1", is_terminating=True)
    world.ask()
    assert [name for name, pod in world.pods.items() if pod.is_last] == ["new-0", "fixed-1"]


@pytest.mark.parametrize("policy", ["Ordinal", "Priority", "NewestReplicaSet"])
def test_preference_rests_while_a_revision_is_not_proven(policy: str) -> None:
    world = on_trial({"preference": {"policy": policy, "noFailback": "1s"}})
    assert (world.seen().wanted.preference, world.seen().wanted.no_failback_ms) == ("None", 0)
    world.change("new-0", is_ready=True)
    world.ask()
    assert world.seen().wanted.preference == policy


def test_status_keeps_the_latest_revisions_and_those_with_pods() -> None:
    world = Rollout.settled("old-0")
    for number in range(REVISIONS_MAX + 1):
        world.start(f"r{number}-0")
        world.ask()
        del world.pods[f"r{number}-0"]
    kept = [one["name"] for one in world.status["revisions"]]
    assert (len(kept), kept[:3]) == (REVISIONS_MAX, [f"r{REVISIONS_MAX}", "old", f"r{REVISIONS_MAX - 1}"])
