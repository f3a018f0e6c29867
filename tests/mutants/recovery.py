"""Mutants for the operator's role in cluster bootstrap and recovery. Each entry lists the fields of a ``Mutant``."""

from typing import Final

from mutants.around import NO_RULE

TEST = "controller/quorums/test_recovery.py::test_"
WAITS = (f"{TEST}reinstall_waits_while_an_old_member_may_still_exist",)
REFUSED = (f"{TEST}recovery_request_for_healthy_quorum_is_rejected_permanently",)
FOUNDERS = (f"{TEST}bootstrap_is_not_permitted_unless_every_node_is_blank_and_ready",)

RECOVERY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a working quorum is given up", NO_RULE, "_judge_give_up", "suffix != RESTORED", "False", REFUSED),
    ("Ready pods do not prevent a give-up", NO_RULE, "_judge_give_up", "counts_ready=True", "counts_ready=False",
     REFUSED),
    ("a refused give-up is judged again", NO_RULE, "_judge_give_up",
     "one.value == value for", "one.value == value and not one.refusal for", REFUSED),
    ("restored disks cannot be given up", NO_RULE, "_judge_give_up", "suffix != RESTORED", "True",
     (f"{TEST}recovery_request_for_restored_disks_is_accepted_despite_healthy_quorum",)),
    ("a give-up of an earlier era counts", NO_RULE, "_judge_give_up", "max(0, record.founded) <= era", "0 <= era",
     (f"{TEST}recovery_request_for_another_cluster_or_era_is_rejected",)),
    ("the operator ignores marks", NO_RULE, "observe", "max(one.mark, one.listed)", "one.listed",
     (f"{TEST}new_recovery_era_is_higher_than_any_era_recorded_by_a_node",)),
    ("the operator suggests a value that it has already judged", NO_RULE, "fresh_value", "value not in judged", "True",
     REFUSED),
    ("old pods keep running in a new era", NO_RULE, "_must_restart", "(pod.name, pod.uid) in record.restart", "False",
     (f"{TEST}new_recovery_request_supersedes_stuck_bootstrap", f"{TEST}recovery_restarts_unreachable_pods_once")),
    ("the operator acts before its record is stored", NO_RULE, "plan_recovery", "record != stored", "False",
     (f"{TEST}first_bootstrap_is_permitted_when_all_nodes_are_ready_with_blank_disks",)),
    ("an era gets a second permit", NO_RULE, "_permit", " or record.is_permitted", "",
     (f"{TEST}only_one_bootstrap_permit_is_issued_per_recovery_era",)),
    ("a disk with data gets a permit", NO_RULE, "_permit", " and not standing.has_data", "", FOUNDERS),
    ("a founder that is not ready gets a permit", NO_RULE, "_permit", "standing.is_ready and ", "", FOUNDERS),
    ("blank disks begin an era within one installation", NO_RULE, "_is_reinstalled_blank",
     "record.installation == site.installation or ", "",
     (f"{TEST}blank_disks_without_reinstall_require_manual_recovery",)),
    ("a member without a pod counts as blank", NO_RULE, "_is_reinstalled_blank", "one.name in answers", "True", WAITS),
    ("a new installation gives up a disk with data", NO_RULE, "_is_reinstalled_blank", "one.has_data or ", "", WAITS),
    ("a new installation ignores the former hosts", NO_RULE, "_unready_hosts", "- site.ready_hosts", "& set()", WAITS),
    ("another Helm release starts at term 1", NO_RULE, "_begin_era", "max(record.highest, before.highest)",
     "record.highest",
     (f"{TEST}reinstall_under_new_helm_release_name_increments_recovery_era",)),
    ("the operator shortens the longest grant", NO_RULE, "observe", "record.longest_grant_ms, ", "",
     (f"{TEST}recorded_maximum_lease_duration_never_decreases",)),
    ("the annotation confirms any era", NO_RULE, "_confirmed", "site.locks_ended.strip() == str(record.era)",
     "site.locks_ended.isdigit()",
     (f"{TEST}confirming_end_of_permanent_locks_applies_only_to_latest_recovery_and_restarts_no_pod",)),
    ("a leftover annotation confirms a later era", NO_RULE, "_confirmed", "record.bare_era == record.era",
     "record.bare_era is not None",
     (f"{TEST}old_confirmation_that_permanent_locks_have_ended_does_not_apply_to_later_recovery",)),
)  # fmt: skip
