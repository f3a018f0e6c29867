"""Mutants of the disk timeout, and of a node whose disk stalls (R9). The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "storage/test_timeout.py::test_"
S = "node/lifecycle/test_stalls.py::test_"

_DISK_TIMEOUT: Final = (
    ("the heir ignores the stored timeout", "R9e", "Hold.__init__", "heir_wait_s(stored_s)", "heir_wait_s(None)",
     f"{T}new_disk_owner_waits_based_on_stored_timeout_then_stores_its_own"),
    ("the heir waits for one timeout", "R9e", "heir_wait_s", "2 *", "1 *",
     "storage/test_opening.py::test_new_process_waits_until_previous_disk_ownership_proof_expires"),
    ("the heir replaces the timeout before its wait", "R9e", "_open_to_write", "None if hold.wait_s else timeout_s",
     "timeout_s", f"{T}stored_timeout_is_kept_if_new_disk_owner_exits_while_waiting"),
    ("a start stores no timeout", "R9e", "_open_to_write", "None if hold.wait_s else timeout_s", "None",
     f"{T}restart_on_same_kernel_replaces_stored_timeout_without_waiting"),
    ("a stop during the wait gives the disk up", "R9e", "Writer._end", " and not self._hold.wait_s", "",
     f"{T}stored_timeout_is_kept_if_new_disk_owner_exits_while_waiting"),
    ("a stop after the timeout gives the disk up", "R9e", "Writer._end", " and self._proof.holds()", "",
     f"{T}close_after_disk_timeout_keeps_stored_timeout_and_marker_file"),
    ("a timeout without a mark is ignored", "R9e", "Hold.__init__", "if last is None and stored_s is not None:",
     "if False:", f"{T}stored_timeout_applies_even_if_marker_file_is_missing_or_corrupt"),
    ("earlier releases open a disk in use", "R9e", "_begin", 'f"PRAGMA user_version={FORMAT}"', '"SELECT 1"',
     f"{T}restart_on_same_kernel_replaces_stored_timeout_without_waiting"),
    ("earlier releases open the disk of an heir", "R9e", "format_of", "if has_owner:", "if False:",
     f"{T}new_disk_owner_uses_fallback_wait_if_no_timeout_is_stored"),
    ("the heir waits on a clock that NTP speeds up", "R9e", "wait_for_last_owner", "while (left_s", "if (left_s",
     f"{S}wait_for_previous_disk_owner_is_not_shortened_by_fast_event_loop_clock"),
    ("a clean stop prevents a rollback", BESIDES, "Writer._give_up", "self._has_owner = False", "pass",
     f"{T}disk_uses_format_3_until_clean_shutdown"),
    ("a voter writes its marks on the event loop", BESIDES, "Lifecycle._remember",
     "if self._memory_writer is not None:", "if False:", f"{S}voter_keeps_serving_while_metadata_write_is_stalled"),
    ("a node starts again before its proof is durable", "F5", "Lifecycle.close",
     "if self._memory_writer is not None:", "if False:",
     f"{S}excluded_node_stops_voting_immediately_and_persists_reason_before_exit"),
    ("a node restarts beside a stalled disk", BESIDES, "confirm_restart", "status.is_disk_stalled", "False",
     "controller/quorums/test_nodes.py::test_restart_is_blocked_while_another_node_has_stalled_disk"),
)  # fmt: skip

DISK_TIMEOUT: Final = tuple((*fields, (test,)) for *fields, test in _DISK_TIMEOUT)
