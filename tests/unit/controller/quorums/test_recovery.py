"""The operator's plan for the first start, a reinstall and a recovery."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.quorums.record import PodReport, Record, Site
from leaderlease.controller.quorums.recovery import VERDICTS_MAX, Plan, plan_recovery
from leaderlease.conventions.eras import cluster_of
from leaderlease.paxos.membership import first_configuration
from leaderlease.wire.standing import LEARNING, STOPPED, VOTING, WAITING, Permit, Standing

UID = "5f0c1c2e-0c1a-4b0e-9d5e-3f6b1d7a9c11"
NAMES = ("node-0", "node-1", "node-2")
HOSTS = frozenset(f"host of {name}" for name in NAMES)


def pod(name: str, standing: Standing | None = None, life: str = "first", **more: Any) -> PodReport:
    """Return a quorum pod that runs on its own host, which is named after the pod."""
    return PodReport(name, f"{life} {name}", f"host of {name}", standing, **more)


def voters(era: int = 0, names: tuple[str, ...] = NAMES, disk: str = "old") -> tuple[PodReport, ...]:
    """Return the pods of a working quorum."""
    members = {f"{disk} {name}": (name, name) for name in names}
    configuration = first_configuration(cluster_of(UID, era), members, era)
    return tuple(
        pod(name, Standing(name, name, f"{disk} {name}", VOTING, UID, configuration, True, era, era=era), is_ready=True)
        for name in names
    )


def blanks(era: int = 0, names: tuple[str, ...] = NAMES, disk: str = "new") -> tuple[PodReport, ...]:
    """Return pods that have blank disks and are ready to bootstrap a quorum in the given recovery era."""
    return tuple(
        pod(name, Standing(name, name, f"{disk} {name}", WAITING, UID, era=era, founders=names, is_ready=True), disk)
        for name in names
    )


def saying(one: PodReport, **fields: Any) -> PodReport:
    """Return a copy of the pod that reports different values for these fields."""
    assert one.standing is not None
    return replace(one, standing=replace(one.standing, **fields))


def settle(record: Record | None, pods: tuple[PodReport, ...], **more: Any) -> Plan:
    """Repeatedly plan and store the resulting recovery record, as the operator does."""
    site = Site(**{"origin": UID, "installation": "first", "size": 3, "ready_hosts": HOSTS, **more}, pods=pods)
    for _ in range(3):
        plan = plan_recovery(record, site)
        if plan.record == record:
            return plan
        assert (plan.permit, plan.restart, plan.confirms) == (None, (), None), "the plan acts on an unsaved record"
        assert plan.data is None or not plan.record.is_founding
        record = plan.record
    raise AssertionError("the record never comes to rest")


def running(era: int = 0) -> Record:
    """Return the recovery record of a healthy quorum."""
    return settle(None, voters(era), longest_grant_ms=60_000).record


def two_lost(era: int = 0) -> tuple[PodReport, ...]:
    """Return one member, and two learners that have lost their disks."""
    return (voters(era)[0], *(saying(one, state=LEARNING, has_data=True, is_ready=False) for one in blanks(era)[1:]))


SILENT = tuple(map(pod, NAMES))


# --- the first start -----------------------------------------------------------------------------------------


def test_first_bootstrap_is_permitted_when_all_nodes_are_ready_with_blank_disks() -> None:
    plan = settle(None, blanks())
    assert plan.permit == Permit(0, ("new node-0", "new node-1", "new node-2"))
    assert (plan.restart, plan.reason) == ((), "")
    after = settle(plan.record, voters(disk="new"))
    assert (after.permit, after.data) == (None, {"clusters": f"{UID}\n"})


@pytest.mark.parametrize("answer", [{"is_ready": False}, {"has_data": True}, {"era": 1}, {"founders": NAMES[:1]}])
def test_bootstrap_is_not_permitted_unless_every_node_is_blank_and_ready(answer: dict[str, Any]) -> None:
    first, *others = blanks()
    assert settle(None, (saying(first, **answer), *others)).permit is None
    assert settle(None, (pod("node-0"), *others)).permit is None


def test_operator_does_not_permit_a_second_bootstrap_when_the_disks_are_replaced() -> None:
    """The nodes may already have bootstrapped on their previous disks without the operator noticing."""
    first = settle(None, blanks())
    second = settle(first.record, blanks(disk="other"))
    assert (second.permit, second.reason) == (first.permit, "DisksLost")


def test_quorum_is_neither_created_nor_recovered_when_bootstrap_is_disabled() -> None:
    assert settle(None, blanks(), may_found=False).permit is None
    assert settle(running(), blanks(), may_found=False, installation="second").era == 0
    plan = settle(running(), two_lost(), may_found=False, give_up=UID)
    assert plan.era == 0
    assert "quorum.bootstrap=true" in plan.refusal


# --- give-up -------------------------------------------------------------------------------------------------


def test_disks_are_not_reported_as_lost_while_nodes_wait_to_start_after_power_loss() -> None:
    waiting = tuple(replace(saying(one, state=WAITING), is_ready=False) for one in voters())
    plan = settle(running(), waiting)
    assert (plan.reason, plan.restart, plan.permit, plan.era) == ("", (), None, 0)


def test_suggested_command_recovers_the_quorum_after_two_disks_are_lost() -> None:
    lost = settle(running(), two_lost())
    assert (lost.reason, lost.era) == ("DisksLost", 0)
    assert "(node-1, node-2)" in lost.message
    assert f"kubectl annotate --overwrite leaderquorum default leaderlease.dev/give-up={UID} " in lost.message
    accepted = settle(lost.record, two_lost(), give_up=UID)
    assert (accepted.restart, accepted.reason, accepted.refusal) == (two_lost(), "NewEra", "")
    assert accepted.data == {"clusters": f"{UID}\n", "era": "1", "longest-grant": "60"}
    permitted = settle(accepted.record, blanks(1, disk="next"), give_up=UID)
    assert (permitted.restart, permitted.permit) == ((), Permit(1, tuple(f"next {name}" for name in NAMES)))
    founded = settle(permitted.record, voters(1, disk="next"), give_up=UID, data=accepted.data)
    assert founded.data == {**accepted.data, "clusters": f"{UID}\n{cluster_of(UID, 1)}\n"}
    assert settle(founded.record, SILENT, give_up=UID).era == 1


def test_unreachable_pods_are_not_reported_as_lost_disks() -> None:
    assert settle(running(), SILENT).reason == ""
    assert settle(running(), (*SILENT[:2], blanks()[2])).reason == ""


def test_disk_counts_as_lost_if_its_node_is_barred_from_voting() -> None:
    pods = (SILENT[0], saying(voters()[1], state=STOPPED), pod("node-2", is_disk_lost=True))
    assert settle(running(), pods).reason == "DisksLost"


@pytest.mark.parametrize(
    "pods",
    [
        tuple(replace(one, is_ready=False) for one in voters()[:2]),
        tuple(pod(name, is_ready=True) for name in NAMES[:2]),
    ],
    ids=["answers", "is Ready"],
)
def test_recovery_request_for_healthy_quorum_is_rejected_permanently(pods: tuple[PodReport, ...]) -> None:
    refused = settle(running(), pods, give_up=UID)
    assert (refused.era, refused.restart) == (0, ())
    assert "majority" in refused.refusal
    assert "/restored" in refused.refusal
    removed = settle(refused.record, voters())
    assert removed.refusal == ""
    later = settle(removed.record, two_lost(), give_up=UID)
    assert (later.era, later.restart) == (0, ())
    assert later.command.endswith(f"give-up={UID}/2")
    assert settle(later.record, two_lost(), give_up=f"{UID}/2").era == 1


def test_recovery_request_stays_rejected_even_if_rejection_was_not_saved() -> None:
    refused = settle(running(), voters(), give_up=UID).verdict
    plan = settle(running(), SILENT, give_up=UID, refused=refused)
    assert (plan.era, plan.verdict) == (0, refused)


@pytest.mark.parametrize("value", [UID, "true", "/restored", cluster_of(UID, 2), f"{UID}/restored", "x" * 10_000])
def test_recovery_request_with_the_wrong_cluster_id_is_rejected(value: str) -> None:
    plan = settle(running(1), two_lost(1), give_up=value)
    assert plan.era == 1
    assert f"which is {cluster_of(UID, 1)}" in plan.refusal
    assert len(plan.refusal) < 1_000


def test_healthy_quorum_can_be_recovered_if_its_disks_are_marked_as_restored() -> None:
    plan = settle(running(), voters(), give_up=f" {UID.upper()}/restored ")
    assert (plan.era, plan.restart) == (1, voters())


def test_recovery_restarts_unreachable_pods_once() -> None:
    accepted = settle(running(), SILENT, give_up=UID)
    assert accepted.restart == SILENT
    assert settle(accepted.record, (pod("node-0", life="second"), *SILENT[1:])).restart == SILENT[1:]


def test_accepted_recovery_continues_even_if_old_quorum_returns() -> None:
    accepted = settle(running(), SILENT, give_up=UID)
    plan = settle(accepted.record, voters())
    assert (plan.era, plan.restart) == (1, voters())


def test_recovery_counter_is_set_above_the_highest_value_on_any_node() -> None:
    pods = (saying(voters()[0], state=STOPPED, mark=4), *SILENT[1:])
    value = settle(running(), pods).command.rpartition("=")[2]
    assert settle(running(), pods, give_up=value).era == 5


def test_new_recovery_request_supersedes_stuck_bootstrap() -> None:
    permitted = settle(settle(running(), SILENT, give_up=UID).record, blanks(1))
    stuck = settle(permitted.record, blanks(1, disk="other"))
    again = settle(stuck.record, blanks(1, disk="other"), give_up=stuck.command.rpartition("=")[2])
    assert (again.era, again.permit, len(again.restart)) == (2, None, 3)


def test_recovery_can_still_be_requested_when_the_request_history_is_full() -> None:
    plan = settle(running(), voters())
    for _ in range(2 * VERDICTS_MAX):
        plan = settle(plan.record, voters(), give_up=plan.command.rpartition("=")[2])
    assert len(plan.record.verdicts) == VERDICTS_MAX
    assert settle(plan.record, SILENT, give_up=plan.command.rpartition("=")[2]).era == 1


def test_pod_started_with_outdated_settings_is_restarted() -> None:
    accepted = settle(running(), SILENT, give_up=UID).record
    late, *others = blanks(1)
    for stale in (saying(late, era=0), saying(late, founders=NAMES[:1])):
        plan = settle(accepted, (stale, *others), founders=NAMES)
        assert (plan.restart, plan.permit) == ((stale,), None)


def test_node_is_restarted_once_if_a_former_member_blocked_its_bootstrap() -> None:
    accepted = settle(running(), (*SILENT, pod("node-3")), give_up=UID).record
    first, *others = blanks(1)

    def refusing(name: str) -> PodReport:
        return saying(first, is_ready=False, veto=f"{name} at a:1", reason=f"because {name} at a:1 was voting")

    stranger = settle(accepted, (refusing("other"), *others))
    assert stranger.restart == ()
    assert "because other at" in stranger.message
    assert settle(accepted, (refusing("node-3"), *others, pod("node-3"))).restart == (pod("node-3"),)
    once = settle(accepted, (refusing("node-3"), *others))
    assert once.restart == (refusing("node-3"),)
    assert settle(once.record, (replace(refusing("node-3"), uid="again"), *others)).restart == ()


# --- a new installation --------------------------------------------------------------------------------------


@pytest.mark.parametrize("era", [0, 3])
def test_reinstalling_with_blank_disks_increments_the_recovery_counter(era: int) -> None:
    begun = settle(running(era), blanks(), installation="second")
    assert (begun.era, begun.permit, begun.restart) == (era + 1, None, blanks())
    assert begun.data is not None
    assert (begun.data["era"], begun.data["longest-grant"]) == (str(era + 1), "60")
    assert settle(begun.record, blanks(), installation="third").era == era + 1


def test_reinstalling_with_existing_disks_does_not_change_the_recovery_counter() -> None:
    plan = settle(running(2), voters(2), installation="second")
    assert (plan.era, plan.restart, plan.permit) == (2, (), None)
    assert plan.data is not None
    assert plan.data["clusters"].split() == [UID, cluster_of(UID, 2)], "a node without --era must not bootstrap era 0"
    assert settle(plan.record, blanks(), installation="second").reason == "DisksLost"


def test_losing_all_disks_of_an_existing_installation_requires_manual_recovery() -> None:
    plan = settle(running(), blanks())
    assert (plan.era, plan.permit, plan.reason) == (0, None, "DisksLost")


@pytest.mark.parametrize(
    "more",
    [
        {"pods": (SILENT[0], *blanks()[1:])},
        {"pods": (saying(blanks()[0], has_data=True), *blanks()[1:])},
        {"pods": blanks(names=NAMES[:1]), "size": 1},
        {"pods": blanks(), "size": 5},
        {"pods": blanks(), "ready_hosts": HOSTS - {"host of node-1"}},
    ],
    ids=["silent", "has data", "fewer pods", "a pod is missing", "host"],
)
def test_reinstalled_quorum_is_not_bootstrapped_while_an_old_member_may_still_exist(more: dict[str, Any]) -> None:
    plan = settle(running(), installation="second", **more)
    assert (plan.era, plan.permit, plan.restart) == (0, None, ())


def test_operator_reports_which_node_it_is_waiting_for_after_a_reinstall() -> None:
    plan = settle(running(), (SILENT[0], *blanks()[1:]), installation="second")
    assert (plan.reason, "disks of node-0 are" in plan.message, plan.command in plan.message) == ("NewEra", True, True)


def test_operator_checks_that_the_previous_hosts_are_ready_after_a_reinstall() -> None:
    moved = tuple(replace(one, host="spare") for one in blanks())
    plan = settle(running(), moved, installation="second", ready_hosts=frozenset({"spare", "host of node-0"}))
    assert plan.unready_hosts == ("host of node-1", "host of node-2")
    assert "host of node-1, host of node-2" in plan.message
    assert plan.command in plan.message


def test_pending_bootstrap_is_still_permitted_after_reinstalling_on_the_same_disks() -> None:
    first = settle(None, blanks())
    assert settle(first.record, blanks(), installation="second").permit == first.permit
    assert settle(first.record, blanks(disk="other"), installation="second").era == 1


def test_reinstalling_under_a_new_helm_release_name_increments_the_recovery_counter() -> None:
    waiting = settle(None, blanks(), predecessor=running(2), ready_hosts=frozenset())
    assert (waiting.permit, waiting.reason) == (None, "DisksLost")
    plan = settle(waiting.record, blanks(), predecessor=running(2))
    assert (plan.era, plan.record.longest_grant_ms) == (3, 60_000)


# --- earlier releases ----------------------------------------------------------------------------------------


def test_recovery_state_written_by_an_older_operator_is_migrated() -> None:
    data = {"clusters": f"{UID}\n{cluster_of(UID, 1)}\n", "era": "1", "longest-grant": "90.5", "locks-ended": "true"}
    plan = settle(None, blanks(1), data=data, give_up=UID, locks_ended="true")
    assert (plan.era, plan.permit, plan.reason, plan.refusal) == (1, None, "DisksLost", "")
    after = settle(plan.record, blanks(1), data=data, give_up=cluster_of(UID, 1), locks_ended="true")
    assert (after.confirms, after.data) == (None, {"clusters": data["clusters"], "era": "2", "longest-grant": "90.5"})


def test_recovery_started_by_older_operator_is_completed() -> None:
    data = {"clusters": f"{UID}\n", "era": "1", "longest-grant": "3", "restart": "a b c"}
    assert settle(None, voters()[:1], data=data, give_up=UID).restart == voters()[:1]
    plan = settle(None, blanks(1), data=data, give_up=UID)
    assert (plan.era, plan.refusal) == (1, "")
    assert plan.permit is not None


def test_quorum_is_not_bootstrapped_again_if_its_status_already_has_a_cluster_id() -> None:
    plan = settle(None, blanks(), shown_cluster=cluster_of(UID, 2))
    assert (plan.era, plan.permit, plan.reason) == (2, None, "DisksLost")


def test_quorum_reinstalled_with_older_version_keeps_running() -> None:
    data = {"clusters": f"{UID}\n"}
    plan = settle(running(2), voters(disk="new"), installation="second", data=data)
    assert plan.data == {**data, "longest-grant": "60"}
    assert settle(plan.record, SILENT, installation="second", give_up=UID).era == 3


def test_recorded_maximum_lease_duration_never_decreases() -> None:
    """A holder may still rely on the longer duration that it was granted before its LeaderLease changed."""
    plan = settle(running(), voters(), longest_grant_ms=3_000)
    assert plan.data == {"clusters": f"{UID}\n", "longest-grant": "60"}


@pytest.mark.parametrize("text", ["", "two", "-1", "1e99", "nan", "²", "9" * 400, "7"])
def test_manual_edits_to_recovery_settings_of_healthy_quorum_are_reverted(text: str) -> None:
    plan = settle(running(3), voters(3), data={"era": text, "longest-grant": text})
    assert plan.data is not None
    assert (plan.data["era"], plan.data["longest-grant"], plan.restart) == ("3", "60", ())


# --- permanent locks -----------------------------------------------------------------------------------------


def test_annotation_that_unblocks_permanent_locks_applies_only_to_the_latest_recovery() -> None:
    for value, confirms in (("", None), ("1", None), ("2", 2), ("3", None), ("true", 2), ("false", None)):
        plan = settle(running(2), voters(2), locks_ended=value)
        assert (plan.confirms, plan.restart) == (confirms, ())


@pytest.mark.parametrize("value", ["1", "true"])
def test_permanent_locks_must_be_unblocked_again_after_each_recovery(value: str) -> None:
    confirmed = settle(running(1), voters(1), locks_ended=value)
    plan = settle(confirmed.record, two_lost(1), locks_ended=value, give_up=cluster_of(UID, 1))
    assert (plan.era, plan.confirms) == (2, None)


def test_annotation_that_unblocks_permanent_locks_can_be_set_before_or_after_recovery_starts() -> None:
    """The annotation states that all former lock holders have stopped.

    Here its value is ``true`` instead of a recovery counter.
    """
    before = settle(running(), two_lost(), locks_ended="true").record
    after = settle(running(), two_lost(), give_up=UID).record
    for record in (before, running(), after):
        plan = settle(record, two_lost(), locks_ended="true", give_up=UID)
        assert plan.confirms == 1


def test_annotation_left_over_from_an_earlier_outage_does_not_unblock_permanent_locks() -> None:
    in_outage = settle(running(), SILENT, locks_ended="true")
    recovered = settle(in_outage.record, voters(), locks_ended="true")
    assert settle(recovered.record, two_lost(), locks_ended="true", give_up=UID).confirms is None
