"""Mutants for logging, file writes, health checks and signal handling, none of which may delay a lease renewal.

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from simulation.mutants.around import NO_RULE

STREAMS, RELAY = "background/test_streams.py::test_", "background/test_relay.py::test_"
HANGING, WORKER = "sidecar/test_hanging.py::test_", "background/test_worker.py::test_"
IN_PROGRESS = "sidecar/test_view.py::test_h23_deadline_counts_as_published_while_file_write_is_pending"

BLOCKING: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("the queue of the log has no bound", NO_RULE, "Backlog.put", "self._weight >= LINES_MAX or ", "",
     (f"{RELAY}records_beyond_backlog_limit_are_dropped_and_counted",)),
    ("each line waits for a log that hangs", NO_RULE, "Worker.wait_briefly", " or self._is_behind", "",
     (f"{WORKER}caller_stops_waiting_for_a_hung_worker_after_the_first_timeout",)),
    ("a name can inject a line into the log", NO_RULE, "_LogFormat.formatMessage", "printable_line(", "(",
     (f"{STREAMS}control_characters_in_message_or_exception_cannot_forge_log_line",)),
    ("a name can inject a line into the application's log", NO_RULE, "_divert", "printable_line(text)", "text",
     (f"{RELAY}fast_handler_receives_record_before_log_call_returns",)),
    ("a reload kills the workers of a command", NO_RULE, "_Watchdog._signal", "number in FOR_CMD_ALONE", "False",
     ("run/test_wrapper.py::test_child_processes_of_command_receive_sigterm_but_not_reload_signals",)),
    ("SIGHUP ends a service", NO_RULE, "Commands.resolve_command", "args[0].strip() in SERVICES", "False",
     ("background/test_hangup.py::test_sighup_terminates_the_get_command_but_not_the_operator",)),
    ("a daemon outlives its health check", NO_RULE, "_execute", " and has_proc()", " and False",
     ("run/test_check_watchdog.py::test_daemon_started_by_hanging_health_check_is_killed",)),
    ("a check gets the result of the previous one", NO_RULE, "CheckWatchdog.run", "elif self._is_busy:", "elif False:",
     ("run/test_check_watchdog.py::test_result_of_cancelled_check_is_not_returned_for_next_check",)),
    ("a write in progress does not count as published", "H23", "LeaderFile._apply", "before + change.claims", "before",
     (IN_PROGRESS,)),
    ("a queued write does not count as published", "H23", "LeaderFile._possible_claims", "self._next.claims", "[]",
     (IN_PROGRESS,)),
    ("a release does not wait for leader.json", "H23", "Releases._until_written", "await self._leave_file()", "pass",
     (f"{HANGING}h23_lease_is_not_released_on_shutdown_while_leader_file_still_reports_leadership",)),
    ("a release does not wait for its mark", "H18", "Releases._until_written",
     "await self._directory.is_written()", "pass",
     (f"{HANGING}h18_release_request_is_not_sent_until_it_is_recorded_on_disk",)),
    ("a higher limit is recorded late", "H23", "StateDir.extend_horizon", "record.horizon_ms < horizon_ms", "False",
     ("sidecar/test_candidate.py::test_h23_sidecar_saves_a_raised_deadline_limit_before_it_resumes_the_lease",)),
    ("a directory is unlocked during a write", "H19", "StateDir.close", "self.worker.backlog", "False",
     ("sidecar/test_identity.py::test_h19_directory_stays_locked_while_write_is_in_progress",)),
    ("a release does not wait for the status file", "H23", "Wrapper._remove_status",
     "(self._deadline_ms - boot_ms()) / 1000", "0",
     (f"{HANGING}h23_permanent_lock_is_released_only_after_status_file_is_removed",)),
)  # fmt: skip
