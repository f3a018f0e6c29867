"""Mutants of the disk timeout, and of a node whose disk stalls (R9). The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "storage/test_timeout.py::test_"
S = "node/lifecycle/test_stalls.py::test_"

_DISK_TIMEOUT: Final = (
    ("the heir ignores the stored timeout", "R9e", "Hold.__init__", "heir_wait_s(stored_s)", "heir_wait_s(None)",
     f"{T}heir_waits_for_the_stored_timeout_and_then_stores_its_own"),
    ("the heir waits for one timeout", "R9e", "heir_wait_s", "2 *", "1 *",
     "storage/test_opening.py::test_the_heir_answers_after_the_last_word_of_the_process_before"),
    ("the heir replaces the timeout before its wait", "R9e", "_open_to_write", "None if hold.wait_s else timeout_s",
     "timeout_s", f"{T}heir_that_ends_while_it_waits_leaves_the_old_timeout"),
    ("a start stores no timeout", "R9e", "_open_to_write", "None if hold.wait_s else timeout_s", "None",
     f"{T}restart_under_the_same_kernel_replaces_the_timeout_without_a_wait"),
    ("a stop during the wait gives the disk up", "R9e", "Writer._end", " and not self._hold.wait_s", "",
     f"{T}heir_that_ends_while_it_waits_leaves_the_old_timeout"),
    ("a stop after the timeout gives the disk up", "R9e", "Writer._end", " and self._proof.holds()", "",
     f"{T}stop_after_the_timeout_leaves_timeout_and_mark_to_the_next_owner"),
    ("a timeout without a mark is ignored", "R9e", "Hold.__init__", "if last is None and stored_s is not None:",
     "if False:", f"{T}timeout_counts_although_the_mark_is_missing_or_damaged"),
    ("earlier releases open a disk in use", "R9e", "_begin", 'f"PRAGMA user_version={FORMAT}"', '"SELECT 1"',
     f"{T}restart_under_the_same_kernel_replaces_the_timeout_without_a_wait"),
    ("earlier releases open the disk of an heir", "R9e", "format_of", "if has_owner:", "if False:",
     f"{T}heir_waits_10_5_s_if_no_timeout_is_stored"),
    ("the heir waits on a clock that NTP speeds up", "R9e", "wait_for_last_owner", "while (left_s", "if (left_s",
     f"{S}wait_continues_if_the_clock_of_the_event_loop_is_fast"),
    ("a clean stop prevents a rollback", BESIDES, "Writer._give_up", "self._has_owner = False", "pass",
     f"{T}disk_has_format_3_until_a_clean_stop"),
    ("a voter writes its marks on the event loop", BESIDES, "Lifecycle._remember",
     "if self._memory_writer is not None:", "if False:", f"{S}voter_serves_while_its_marks_wait_for_the_disk"),
    ("a node starts again before its proof is durable", "F5", "Lifecycle.close",
     "if self._memory_writer is not None:", "if False:",
     f"{S}proof_ends_the_vote_at_once_and_is_durable_before_the_next_start"),
    ("a node restarts beside a stalled disk", BESIDES, "confirm_restart", "status.is_disk_stalled", "False",
     "controller/quorums/test_nodes.py::test_no_node_restarts_while_the_disk_of_another_stalls"),
)  # fmt: skip

DISK_TIMEOUT: Final = tuple((*fields, (test,)) for *fields, test in _DISK_TIMEOUT)
