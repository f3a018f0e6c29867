"""Mutants for the operator's role in cluster bootstrap and recovery. Each entry lists the fields of a ``Mutant``."""

from typing import Final

from simulation.mutants.around import NO_RULE

TEST = "controller/quorums/test_recovery.py::test_"
WAITS = (f"{TEST}reinstalled_quorum_is_not_bootstrapped_while_an_old_member_may_still_exist",)
REFUSED = (f"{TEST}recovery_request_for_healthy_quorum_is_rejected_permanently",)
FOUNDERS = (f"{TEST}bootstrap_is_not_permitted_unless_every_node_is_blank_and_ready",)

RECOVERY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a working quorum is given up", NO_RULE, "_judge_give_up", "suffix != RESTORED", "False", REFUSED),
    ("Ready pods do not prevent a give-up", NO_RULE, "_judge_give_up", "counts_ready=True", "counts_ready=False",
     REFUSED),
    ("a refused give-up is judged again", NO_RULE, "_judge_give_up",
     "one.value == value for", "one.value == value and not one.refusal for", REFUSED),
    ("restored disks cannot be given up", NO_RULE, "_judge_give_up", "suffix != RESTORED", "True",
     (f"{TEST}healthy_quorum_can_be_recovered_if_its_disks_are_marked_as_restored",)),
    ("a give-up of an earlier era counts", NO_RULE, "_judge_give_up", "max(0, record.founded) <= era", "0 <= era",
     (f"{TEST}recovery_request_with_the_wrong_cluster_id_is_rejected",)),
    ("the operator ignores marks", NO_RULE, "observe", "max(one.mark, one.listed)", "one.listed",
     (f"{TEST}recovery_counter_is_set_above_the_highest_value_on_any_node",)),
    ("the operator suggests a value that it has already judged", NO_RULE, "fresh_value", "value not in judged", "True",
     REFUSED),
    ("old pods keep running in a new era", NO_RULE, "_must_restart", "(pod.name, pod.uid) in record.restart", "False",
     (f"{TEST}new_recovery_request_supersedes_stuck_bootstrap", f"{TEST}recovery_restarts_unreachable_pods_once")),
    ("the operator acts before its record is stored", NO_RULE, "plan_recovery", "record != stored", "False",
     (f"{TEST}first_bootstrap_is_permitted_when_all_nodes_are_ready_with_blank_disks",)),
    ("an era gets a second permit", NO_RULE, "_permit", " or record.is_permitted", "",
     (f"{TEST}operator_does_not_permit_a_second_bootstrap_when_the_disks_are_replaced",)),
    ("a disk with data gets a permit", NO_RULE, "_permit", " and not standing.has_data", "", FOUNDERS),
    ("a founder that is not ready gets a permit", NO_RULE, "_permit", "standing.is_ready and ", "", FOUNDERS),
    ("blank disks begin an era within one installation", NO_RULE, "_is_reinstalled_blank",
     "record.installation == site.installation or ", "",
     (f"{TEST}losing_all_disks_of_an_existing_installation_requires_manual_recovery",)),
    ("a member without a pod counts as blank", NO_RULE, "_is_reinstalled_blank", "one.name in answers", "True", WAITS),
    ("a new installation gives up a disk with data", NO_RULE, "_is_reinstalled_blank", "one.has_data or ", "", WAITS),
    ("a new installation ignores the former hosts", NO_RULE, "_unready_hosts", "- site.ready_hosts", "& set()", WAITS),
    ("another Helm release starts at term 1", NO_RULE, "_begin_era", "max(record.highest, before.highest)",
     "record.highest",
     (f"{TEST}reinstalling_under_a_new_helm_release_name_increments_the_recovery_counter",)),
    ("the operator shortens the longest grant", NO_RULE, "observe", "record.longest_grant_ms, ", "",
     (f"{TEST}recorded_maximum_lease_duration_never_decreases",)),
    ("the annotation confirms any era", NO_RULE, "_confirmed", "site.locks_ended.strip() == str(record.era)",
     "site.locks_ended.isdigit()",
     (f"{TEST}annotation_that_unblocks_permanent_locks_applies_only_to_the_latest_recovery",)),
    ("a leftover annotation confirms a later era", NO_RULE, "_confirmed", "record.bare_era == record.era",
     "record.bare_era is not None",
     (f"{TEST}permanent_locks_must_be_unblocked_again_after_each_recovery",)),
)  # fmt: skip
