"""The operator leaves the lease with a singleton whose pod is not ready."""

from typing import Any

import pytest

from leaderlease.controller.actions import Label
from leaderlease.controller.injection.eviction_plan import Progress, evicted, next_eviction
from leaderlease.controller.kube.resource import ENDPOINT_SLICE
from leaderlease.controller.leases.handover import ASK_AGAIN_S, STARTING_S
from leaderlease.node.engine.lease.preference import better_than
from leaderlease.paxos.messages import CandidateInfo
from support.observations import NOW, SERVICE_SPEC, held, observed, of, plan, served
from support.singleton_pods import RUNNING, backing_off, exited, restarted, singleton_pod
from unit.controller.leases.test_handover import SELECTED, UNREADY, World

STARTING, STANDBY = singleton_pod(0, is_ready=False), singleton_pod(1)


@pytest.mark.parametrize("policy", ["None", "NewestReplicaSet", "Ordinal", "Priority"])
def test_slow_program_keeps_the_lease(policy: str) -> None:
    world = World(STARTING, STANDBY, spec={"preference": {"policy": policy}})
    assert [world.after(0), world.after(ASK_AGAIN_S), world.pause_s] == [None, None, None]


@pytest.mark.parametrize("app", [RUNNING, exited(1), restarted(1)], ids=["probe fails", "exited", "restarted"])
def test_leader_that_was_ready_keeps_the_lease(app: Any) -> None:
    """The kubelet can report an exit after the restarted wrapper has won another term."""
    world = World(singleton_pod(0), STANDBY)
    assert world.after(0) is None
    world.pods[0] = singleton_pod(0, app, is_ready=False)
    assert [world.after(0), world.after(ASK_AGAIN_S)] == [None, None]


def test_deleted_leader_gets_no_second_signal() -> None:
    world = World(singleton_pod(0, is_ready=False, deletionTimestamp=NOW), STANDBY)
    assert [world.after(0), world.after(ASK_AGAIN_S)] == [None, None]


def test_leader_that_is_no_longer_admitted_steps_down() -> None:
    assert World(STARTING, spec=SELECTED).after(0) == ""


def test_unready_pod_with_a_sidecar_hands_over_to_a_standby() -> None:
    world = World(UNREADY, STANDBY)
    assert [world.after(0), world.after(STARTING_S)] == [None, "billing-1"]


def test_unready_and_deleted_pods_rank_last() -> None:
    pods = (STARTING, singleton_pod(deletionTimestamp=NOW), STANDBY)
    assert [pod.is_last for pod in pods] == [True, True, False]


@pytest.mark.parametrize("policy", ["None", "NewestReplicaSet", "Ordinal", "Priority"])
def test_nodes_prefer_no_ready_standby_to_a_leader_that_starts(policy: str) -> None:
    leader = CandidateInfo("billing-new-0", since_ms=2_000, is_unready=True)
    standbys = [CandidateInfo("billing-new-1", since_ms=3_000), CandidateInfo("billing-old-2", since_ms=1_000)]
    assert better_than(policy, leader, standbys) is None


def test_leader_that_starts_has_the_role_but_gets_no_traffic() -> None:
    actions = plan(served(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(STARTING, STANDBY))))
    assert {one.pod.name: one.role for one in of(Label, actions)} == {"billing-0": "leader", "billing-1": "standby"}
    (write,) = of(ENDPOINT_SLICE, actions)
    (endpoint,) = write.body["endpoints"]
    assert (endpoint["targetRef"]["name"], endpoint["conditions"]["ready"]) == ("billing-0", False)


def test_only_pods_that_missed_the_webhook_are_evicted_and_a_slow_program_does_not_delay_that() -> None:
    first, second = (singleton_pod(n, backing_off(128, "StartError"), is_ready=False, is_missed=True) for n in (1, 2))
    assert next_eviction([STARTING], Progress(), now_s=0) == (None, None)
    assert next_eviction([first, second], Progress(), now_s=0)[0] == first
    assert next_eviction([STARTING, second], evicted([first, second], Progress(), now_s=0), now_s=1)[0] == second
