"""Mutants of the operator's part in the first start and in a recovery. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "controller/quorums/test_recovery.py::test_"
WAITS = (f"{T}reinstall_waits_while_an_old_member_may_still_exist",)
REFUSED = (f"{T}recovery_request_for_healthy_quorum_is_rejected_permanently",)
FOUNDERS = (f"{T}bootstrap_is_not_permitted_unless_every_node_is_blank_and_ready",)

RECOVERY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a working quorum is given up", BESIDES, "_judge_give_up", "suffix != RESTORED", "False", REFUSED),
    ("Ready pods do not prevent a give-up", BESIDES, "_judge_give_up", "counts_ready=True", "counts_ready=False",
     REFUSED),
    ("a refused give-up is judged again", BESIDES, "_judge_give_up",
     "one.value == value for", "one.value == value and not one.refusal for", REFUSED),
    ("restored disks cannot be given up", BESIDES, "_judge_give_up", "suffix != RESTORED", "True",
     (f"{T}recovery_request_for_restored_disks_is_accepted_despite_healthy_quorum",)),
    ("a give-up of an earlier era counts", BESIDES, "_judge_give_up", "max(0, record.founded) <= era", "0 <= era",
     (f"{T}recovery_request_for_another_cluster_or_era_is_rejected",)),
    ("the operator ignores marks", BESIDES, "observe", "max(one.mark, one.listed)", "one.listed",
     (f"{T}new_era_is_higher_than_any_era_recorded_by_a_node",)),
    ("the operator prints a value that was judged", BESIDES, "fresh_value", "value not in judged", "True", REFUSED),
    ("old pods keep running in a new era", BESIDES, "_must_restart", "(pod.name, pod.uid) in record.restart", "False",
     (f"{T}new_recovery_request_supersedes_stuck_bootstrap", f"{T}recovery_restarts_unreachable_pods_once")),
    ("the operator acts before its record is stored", BESIDES, "plan_recovery", "record != stored", "False",
     (f"{T}first_bootstrap_is_permitted_when_all_blank_disks_are_ready",)),
    ("an era gets a second permit", BESIDES, "_permit", " or record.is_permitted", "",
     (f"{T}only_one_bootstrap_permit_is_issued_per_era",)),
    ("a disk with data gets a permit", BESIDES, "_permit", " and not standing.has_data", "", FOUNDERS),
    ("a founder that is not ready gets a permit", BESIDES, "_permit", "standing.is_ready and ", "", FOUNDERS),
    ("blank disks begin an era within one installation", BESIDES, "_is_reinstalled_blank",
     "record.installation == site.installation or ", "",
     (f"{T}blank_disks_without_reinstall_require_manual_recovery",)),
    ("a member without a pod counts as blank", BESIDES, "_is_reinstalled_blank", "one.name in answers", "True", WAITS),
    ("a new installation gives up a disk with data", BESIDES, "_is_reinstalled_blank", "one.has_data or ", "", WAITS),
    ("a new installation ignores the former hosts", BESIDES, "_unready_hosts", "- site.ready_hosts", "& set()", WAITS),
    ("another release starts at term 1", BESIDES, "_begin_era", "max(record.highest, before.highest)", "record.highest",
     (f"{T}renamed_helm_release_starts_higher_era_than_its_predecessor",)),
    ("the operator shortens the longest grant", BESIDES, "observe", "record.longest_grant_ms, ", "",
     (f"{T}recorded_longest_grant_never_decreases",)),
    ("the annotation confirms any era", BESIDES, "_confirmed", "site.locks_ended.strip() == str(record.era)",
     "site.locks_ended.isdigit()", (f"{T}locks_ended_annotation_confirms_only_current_era_without_restart",)),
    ("a leftover annotation confirms a later era", BESIDES, "_confirmed", "record.bare_era == record.era",
     "record.bare_era is not None", (f"{T}stale_locks_ended_annotation_does_not_confirm_later_era",)),
)  # fmt: skip
