"""Mutants of logs, files, checks and signals that must not hold up a renewal. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

STREAMS, RELAY = "background/test_streams.py::test_", "background/test_relay.py::test_"
HANGING, WORKER = "sidecar/test_hanging.py::test_", "background/test_worker.py::test_"
UNDER_WAY = "sidecar/test_view.py::test_h23_a_write_counts_as_published_while_it_waits_and_while_it_is_under_way"

NOT_WAITING: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("the queue of the log has no bound", BESIDES, "Backlog.put", "self._weight >= LINES_MAX or ", "",
     (f"{RELAY}records_beyond_the_bound_are_replaced_by_a_count",)),
    ("each line waits for a log that hangs", BESIDES, "Worker.wait_briefly", " or self._is_behind", "",
     (f"{WORKER}a_worker_that_hangs_is_waited_for_once_and_uses_up_the_allowance_of_all",)),
    ("a name begins a line of the log", BESIDES, "_LogFormat.formatMessage", "printable_line(", "(",
     (f"{STREAMS}text_in_a_message_or_an_exception_begins_no_line",)),
    ("a name begins a line of the application's log", BESIDES, "_divert", "printable_line(text)", "text",
     (f"{RELAY}a_quick_handler_has_the_record_when_the_call_returns",)),
    ("a reload kills the workers of a command", BESIDES, "_Watchdog._signal", "number in FOR_CMD_ALONE", "False",
     ("run/test_wrapper.py::test_a_signal_to_reload_spares_the_workers_and_sigterm_does_not",)),
    ("SIGHUP ends a service", BESIDES, "Commands.resolve_command", "args[0].strip() in SERVICES", "False",
     ("background/test_hangup.py::test_only_a_service_survives_sighup",)),
    ("a daemon outlives its health check", BESIDES, "_execute", " and has_proc()", " and False",
     ("run/test_check_watchdog.py::test_a_check_that_hangs_leaves_no_daemon",)),
    ("a check gets the result of the previous one", BESIDES, "CheckWatchdog.run", "elif self._is_busy:", "elif False:",
     ("run/test_check_watchdog.py::test_a_check_that_was_cancelled_does_not_give_its_result_to_the_next",)),
    ("a write that is under way is not published", "H23", "LeaderFile._apply", "before + change.claims", "before",
     (UNDER_WAY,)),
    ("a write that waits is not published", "H23", "LeaderFile._possible_claims", "self._next.claims", "[]",
     (UNDER_WAY,)),
    ("a release does not wait for leader.json", "H23", "Releases._until_written", "await self._leave_file()", "pass",
     (f"{HANGING}h23_a_shutdown_releases_nothing_while_the_file_can_report_the_term",)),
    ("a release does not wait for its mark", "H18", "Releases._until_written",
     "await self._directory.is_written()", "pass", (f"{HANGING}h18_a_release_waits_until_its_record_is_marked",)),
    ("a higher limit is recorded late", "H23", "StateDir.extend_horizon", "record.horizon_ms < horizon_ms", "False",
     ("sidecar/test_candidate.py::test_h23_a_higher_limit_is_recorded_before_the_term_is_resumed",)),
    ("a directory is unlocked during a write", "H19", "StateDir.close", "self.worker.backlog", "False",
     ("sidecar/test_identity.py::test_h19_a_directory_stays_locked_while_a_write_is_under_way",)),
    ("a release does not wait for the status file", "H23", "Wrapper._remove_status",
     "(self._deadline_ms - boot_ms()) / 1000", "0",
     (f"{HANGING}h23_a_permanent_lock_is_released_only_when_its_status_file_is_gone",)),
)  # fmt: skip
