"""Which standbys of a proven revision are ready, and what the status, Events and ``why`` say about the others."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.kube.pods import Standby
from leaderlease.controller.kube.resource import ANNOTATION_ACCEPT, LABEL_ROLE, LABEL_SINGLETON, TRIAL_S
from leaderlease.controller.leases.facts import singleton_cause_in
from leaderlease.controller.leases.vacancy import facts_of
from leaderlease.diagnosis.explain import explain
from support.refusals import names
from support.trials import Rollout

WITHHELD = "ServiceSelectsStandby"


def behind_a_service(*pods: str, spec: Any = None, **changes: Any) -> Rollout:
    world = Rollout(spec)
    world.services.append("web")
    world.start(*pods, **changes)
    world.elect(pods[0])
    world.change(pods[0], is_ready=True)
    assert world.ask() is None
    return world


def test_standby_that_a_service_selects_is_not_ready_until_the_service_has_the_role() -> None:
    world = behind_a_service("old-0", "old-1")
    assert world.codes() == {"old-0": WITHHELD, "old-1": WITHHELD}
    assert not world.pods["old-1"].is_last
    assert (world.condition().reason, world.status["cause"], world.reasons("Warning")) == (WITHHELD,) * 2 + (
        [WITHHELD],
    )
    names(world.condition().message, "web", LABEL_ROLE, ANNOTATION_ACCEPT)
    assert "patch" not in world.condition().message
    world.services.clear()
    assert (world.ask(), set(world.codes().values()), world.condition().status) == (None, {"ready"}, "True")


def test_one_replica_behind_a_service_rolls_out_without_a_warning() -> None:
    world = behind_a_service("old-0")
    assert world.condition().status == "True"
    world.start("new-0")
    assert world.ask() == "new-0"
    world.elect("new-0")
    world.change("new-0", is_ready=True)
    assert (world.ask(), world.condition().status, world.reasons("Warning")) == (None, "True", [])


@pytest.mark.parametrize(("replicas", "successor"), [(1, "old-1"), (2, None)])
def test_rollback_behind_a_service_hands_over_if_one_replica_is_left(replicas: int, successor: str | None) -> None:
    """With more replicas no rollout finishes, and a recreated pod of the old revision must not take the lease back."""
    world = behind_a_service("old-0")
    world.start(*(f"new-{number}" for number in range(replicas)))
    world.elect("new-0")
    world.change("new-0", is_ready=True)
    assert world.ask() is None
    del world.pods["old-0"]
    world.start("old-1")
    assert world.ask() == successor
    world.elect("old-1")
    assert world.ask() is None


def behind_a_service_with_the_marker(replicas: int) -> Rollout:
    """Return a lease whose proven pod was replaced by pods with only the marker."""
    world = behind_a_service("old-0")
    world.start(*(f"marked-{number}" for number in range(replicas)), standby=None, is_ready=True)
    world.elect("marked-0", "Released")
    world.change("old-0", is_ready=False)
    assert world.ask() is None  # The rollout is about to delete the older pod.
    del world.pods["old-0"]
    return world


def test_rollback_behind_a_service_hands_over_from_a_pod_with_only_the_marker() -> None:
    world = behind_a_service_with_the_marker(1)
    world.start("old-1")
    assert (world.ask(), world.codes(), world.reasons("Warning")) == ("old-1", {"old-1": WITHHELD}, [])
    world.elect("old-1")
    assert world.ask() is None


def test_rollback_from_several_pods_with_only_the_marker_reports_the_service() -> None:
    world = behind_a_service_with_the_marker(2)
    world.start("old-1")
    assert (world.ask(), world.condition().reason) == (None, WITHHELD)
    world.change("marked-1", is_terminating=True)
    assert (world.ask(), world.condition().status) == ("old-1", "True")


def test_lease_returns_to_a_pod_that_a_service_keeps_unready() -> None:
    world = behind_a_service("old-0")
    world.start("new-0")
    world.elect("new-0")
    world.change("old-0", is_ready=False)
    assert [world.ask(), world.ask(TRIAL_S), world.pods["old-0"].is_last] == [None, "old-0", False]


def test_accepted_service_keeps_nobody_unready() -> None:
    world = behind_a_service("old-0", "old-1", standby=Standby("old", accepted_services=frozenset({"web"})))
    assert (set(world.codes().values()), world.condition().status) == ({"ready"}, "True")
    world.services.append("later")
    world.ask()
    names(world.condition().message, "later")


def test_later_service_gets_the_condition_and_only_new_pods_are_unready() -> None:
    world = Rollout.settled("old-0", "old-1")
    world.services.append("web")
    world.ask()
    assert (set(world.codes().values()), world.condition().reason) == ({"ready"}, WITHHELD)
    world.start("old-2")
    world.ask()
    assert (world.codes()["old-2"], world.reasons("Warning")) == (WITHHELD, [WITHHELD])


def test_lease_that_needs_no_leader_stays_ready_and_has_the_condition() -> None:
    world = behind_a_service("old-0", "old-1", spec={"readyWhen": "Declared"})
    assert (world.condition().status, world.condition("SingletonNotReady").reason) == ("True", WITHHELD)


def test_pod_of_another_workload_gets_neither_ready_nor_a_trial() -> None:
    world = Rollout.settled("old-0")
    world.start("web-0", workload="deployment/web")
    assert (world.ask(), world.codes()["web-0"], world.pods["web-0"].is_last) == (None, "OtherWorkload", True)
    assert (world.condition().reason, world.reasons("Warning")) == ("OtherWorkload", ["OtherWorkload"])
    names(world.condition().message, "deployment/billing", "deployment/web", LABEL_SINGLETON)
    world.elect(None, "Expired")
    assert (world.ask(), world.pods["web-0"].is_last) == (None, True)


@pytest.mark.parametrize("holder", [{}, {"standby": None, "is_singleton": False}], ids=["singleton", "sidecar"])
def test_workload_that_has_lost_the_lease_to_another_is_no_longer_ready(holder: Any) -> None:
    world = Rollout.settled("old-0")
    world.start("web-0", workload="deployment/web", **holder)
    world.elect("web-0")
    world.change("web-0", is_ready=True)
    assert (world.ask(), world.codes()["old-0"]) == (None, "OtherWorkload")


def test_replacement_of_a_workload_takes_over_when_the_old_one_is_deleted() -> None:
    world = Rollout.settled("old-0")
    world.start("web-0", workload="deployment/web")
    world.ask()
    world.change("old-0", is_terminating=True)
    assert (world.ask(), world.pods["web-0"].is_last) == (None, False)


def test_job_that_holds_the_lease_is_reported_but_takes_no_readiness_and_is_not_interrupted() -> None:
    world = Rollout.settled("old-0")
    world.start("new-0")
    world.start("hook-0", standby=None, workload="", is_batch=True)
    world.elect("hook-0")
    assert (world.ask(), world.codes()["old-0"], world.condition().reason) == (None, "ready", "OtherWorkload")


def test_why_has_the_finding_and_the_step_and_calls_the_unready_pod_a_standby() -> None:
    world = behind_a_service("old-0", "old-1", sidecar="direct")
    found = singleton_cause_in(lease_status({"status": world.status}))
    answer = explain(replace(facts_of(world.seen()), singleton=found))
    assert (answer.reason, answer.candidates[1].reason) == ("Held", "Waiting")
    names(answer.message, "web", WITHHELD)
    names(answer.advice, LABEL_ROLE)
    names(answer.candidates[1].message, WITHHELD)
