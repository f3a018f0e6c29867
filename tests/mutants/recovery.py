"""Mutants of the operator's part in the first start and in a recovery. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "controller/quorums/test_recovery.py::test_"
WAITS = (f"{T}new_installation_waits_while_an_old_member_may_exist",)
REFUSED = (f"{T}give_up_of_a_working_quorum_is_refused_for_good",)
FOUNDERS = (f"{T}no_permit_unless_every_founder_is_blank_and_ready",)

RECOVERY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a working quorum is given up", BESIDES, "_judge_give_up", "suffix != RESTORED", "False", REFUSED),
    ("Ready pods do not prevent a give-up", BESIDES, "_judge_give_up", "counts_ready=True", "counts_ready=False",
     REFUSED),
    ("a refused give-up is judged again", BESIDES, "_judge_give_up",
     "one.value == value for", "one.value == value and not one.refusal for", REFUSED),
    ("restored disks cannot be given up", BESIDES, "_judge_give_up", "suffix != RESTORED", "True",
     (f"{T}restored_disks_are_given_up_although_they_work",)),
    ("a give-up of an earlier era counts", BESIDES, "_judge_give_up", "max(0, record.founded) <= era", "0 <= era",
     (f"{T}give_up_of_another_cluster_or_era_is_refused",)),
    ("the operator ignores marks", BESIDES, "observe", "max(one.mark, one.listed)", "one.listed",
     (f"{T}new_era_is_above_every_mark",)),
    ("the operator prints a value that was judged", BESIDES, "fresh_value", "value not in judged", "True", REFUSED),
    ("old pods keep running in a new era", BESIDES, "_must_restart", "(pod.name, pod.uid) in record.restart", "False",
     (f"{T}fresh_value_replaces_a_founding_that_is_stuck", f"{T}recovery_restarts_silent_pods_once")),
    ("the operator acts before its record is stored", BESIDES, "plan_recovery", "record != stored", "False",
     (f"{T}first_start_is_permitted_for_the_disks_that_are_ready",)),
    ("an era gets a second permit", BESIDES, "_permit", " or record.is_permitted", "", (f"{T}an_era_gets_one_permit",)),
    ("a disk with data gets a permit", BESIDES, "_permit", " and not standing.has_data", "", FOUNDERS),
    ("a founder that is not ready gets a permit", BESIDES, "_permit", "standing.is_ready and ", "", FOUNDERS),
    ("blank disks begin an era within one installation", BESIDES, "_is_reinstalled_blank",
     "record.installation == site.installation or ", "",
     (f"{T}blank_disks_wait_for_a_person_within_one_installation",)),
    ("a member without a pod counts as blank", BESIDES, "_is_reinstalled_blank", "one.name in answers", "True", WAITS),
    ("a new installation gives up a disk with data", BESIDES, "_is_reinstalled_blank", "one.has_data or ", "", WAITS),
    ("a new installation ignores the former hosts", BESIDES, "_unready_hosts", "- site.ready_hosts", "& set()", WAITS),
    ("another release starts at term 1", BESIDES, "_begin_era", "max(record.highest, before.highest)", "record.highest",
     (f"{T}release_with_another_name_continues_above_its_predecessor",)),
    ("the operator shortens the longest grant", BESIDES, "observe", "record.longest_grant_ms, ", "",
     (f"{T}the_longest_grant_is_never_shortened",)),
    ("the annotation confirms any era", BESIDES, "_confirmed", "site.locks_ended.strip() == str(record.era)",
     "site.locks_ended.isdigit()", (f"{T}confirmation_names_one_era_and_may_come_later",)),
    ("a leftover annotation confirms a later era", BESIDES, "_confirmed", "record.bare_era == record.era",
     "record.bare_era is not None", (f"{T}leftover_confirmation_confirms_no_later_era",)),
)  # fmt: skip
