"""Mutants for the disk timeout and the handling of stalled disks (R9). Each entry lists the fields of a ``Mutant``."""

from typing import Final

from simulation.mutants.around import NO_RULE

TIMEOUT = "storage/test_timeout.py::test_"
STALLS = "node/lifecycle/test_stalls.py::test_"

_DISK_TIMEOUT: Final = (
    ("a successor process ignores the stored timeout", "R9e", "Hold.__init__", "heir_wait_s(stored_s)",
     "heir_wait_s(None)",
     f"{TIMEOUT}startup_delay_on_a_new_machine_is_based_on_the_previous_disk_timeout"),
    ("a successor process waits for only one timeout", "R9e", "heir_wait_s", "2 *", "1 *",
     "storage/test_opening.py::test_new_process_waits_until_previous_process_no_longer_owns_disk"),
    ("a successor process replaces the timeout before its wait", "R9e", "_open_to_write",
     "None if hold.wait_s else timeout_s",
     "timeout_s", f"{TIMEOUT}stored_disk_timeout_is_preserved_if_process_exits_during_startup_delay"),
    ("a start stores no timeout", "R9e", "_open_to_write", "None if hold.wait_s else timeout_s", "None",
     f"{TIMEOUT}node_starts_without_delay_after_a_process_restart_on_the_same_machine"),
    ("a stop during the wait marks the disk as free", "R9e", "Writer._end", " and not self._hold.wait_s", "",
     f"{TIMEOUT}stored_disk_timeout_is_preserved_if_process_exits_during_startup_delay"),
    ("a stop after the timeout marks the disk as free", "R9e", "Writer._end", " and self._proof.holds()", "",
     f"{TIMEOUT}shutdown_is_not_recorded_as_clean_if_the_disk_has_timed_out"),
    ("a timeout without a mark is ignored", "R9e", "Hold.__init__", "if last is None and stored_s is not None:",
     "if False:", f"{TIMEOUT}startup_is_delayed_after_a_crash_even_if_the_marker_file_is_missing_or_corrupt"),
    ("earlier releases open a disk in use", "R9e", "_begin", 'f"PRAGMA user_version={FORMAT}"', '"SELECT 1"',
     f"{TIMEOUT}node_starts_without_delay_after_a_process_restart_on_the_same_machine"),
    ("earlier releases open the disk of a successor process", "R9e", "format_of", "if has_owner:", "if False:",
     f"{TIMEOUT}startup_delay_falls_back_to_a_default_if_no_disk_timeout_is_stored"),
    ("a successor process waits on a clock that NTP speeds up", "R9e", "wait_for_last_owner", "while (left_s",
     "if (left_s",
     f"{STALLS}fast_event_loop_clock_does_not_shorten_the_wait_to_take_over_a_disk"),
    ("a clean stop prevents a rollback", NO_RULE, "Writer._give_up", "self._has_owner = False", "pass",
     f"{TIMEOUT}clean_shutdown_restores_the_original_database_format_version"),
    ("a voter writes its marks on the event loop", NO_RULE, "Lifecycle._remember",
     "if self._memory_writer is not None:", "if False:",
     f"{STALLS}member_keeps_serving_while_a_metadata_write_is_stalled"),
    ("a node starts again before its proof is durable", "F5", "Lifecycle.close",
     "if self._memory_writer is not None:", "if False:",
     f"{STALLS}excluded_node_stops_voting_immediately_even_if_its_disk_is_stalled"),
    ("a node restarts while another's disk is stalled", NO_RULE, "confirm_restart", "status.is_disk_stalled", "False",
     "controller/quorums/test_nodes.py::test_restart_is_blocked_while_another_node_has_stalled_disk"),
)  # fmt: skip

DISK_TIMEOUT: Final = tuple((*fields, (test,)) for *fields, test in _DISK_TIMEOUT)
