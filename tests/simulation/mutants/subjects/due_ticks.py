"""Mutants of ``Jobs``: which tick is due, and when a run's lease ends."""

from simulation.mutants.mutant import Mutant

DUE = ("test_j5_due_tick",)
DELAY = ("test_j5_nothing_starts_later_than_max_delay",)
IGNORED = ("test_j3_function_that_ignores_its_timeout_keeps_its_lease_until_the_expiry_and_is_not_called_again",)
CAUGHT = ("test_j3_job_that_catches_its_cancellation_after_the_grace_has_no_result_and_its_check_raises",)
ENDED = ("test_job_does_not_start_if_it_ends_while_its_record_is_read",)

MUTANTS = (
    Mutant("a job starts before its tick", "J5", "Plan.is_in_time", "tick_s <= now_s", "now_s", DUE),
    Mutant("a job starts after max_delay", "J5", "Plan.is_in_time", "self.max_delay_s", "math.inf", DELAY),
    Mutant("a new job runs at once", "J5", "due_tick", "since_s <= latest_s", "True", DUE),
    Mutant("a process misses its first tick", "J5", "due_tick", "since_s <= latest_s", "False", DUE),
    Mutant("a tick with a result is due again", "J5", "due_tick", "record.step < plan.starts_max", "True", DUE),
    Mutant("an unfinished run is not due", "J5", "due_tick", "record.step < plan.starts_max", "False", DUE),
    Mutant("a moved time runs at once", "J5", "_has_existed", "== record.start_s", "> 0", DUE),
    Mutant("a restart loses the first tick", "J5", "_has_existed", "0 < record.added_s <= tick_s", "False", DUE),
    Mutant("a job that was added after a tick runs it", "J5", "_has_existed", "<= tick_s", "", DUE),
    Mutant("an early call of once_per starts before its tick", "", "JobCall._wait_for_tick",
           "await asyncio.sleep(early_s)", "pass",
           ("test_early_call_of_an_expression_waits_for_its_tick_without_the_lease",)),
    Mutant("a gap in the ticks is silent", "J5", "Recorder._start", "elif self._ticks and", "elif False and",
           ("test_start_after_a_tick_without_a_start_warns_if_the_ticks_are_known",)),
    Mutant("a slow start runs after max_delay", "J5", "Turns.start",
           "is_started and plan.is_in_time(due.tick_s, self._wall_s())", "is_started",
           ("test_j5_run_does_not_begin_if_max_delay_passes_while_its_start_is_recorded",)),
    Mutant("an old process takes over at once", "J5", "Turns.look", "since_s < tick_s", "False",
           ("test_older_process_takes_over_within_6_s_after_the_release",)),
    Mutant("a young process defers its takeover", "J5", "Turns.look", "since_s < tick_s", "True",
           ("test_takeover_is_left_to_a_process_that_is_younger_than_the_tick",)),
    Mutant("a clock that is set back stops the jobs", "J5", "Agenda.now_s", "now_s < self._seen_s", "False",
           ("test_clock_that_was_a_year_ahead_stops_no_job_after_it_is_set",)),
    Mutant("a removed job starts", "J5", "Scheduler._take_turn", "self._jobs.get(name) is not job or", "", ENDED),
    Mutant("the lease of a running function is released", "J3 H23", "Execution.supervise",
           "self._client.let_expire(lease)", "await lease.release()", IGNORED),
    Mutant("a function runs beside itself", "J3", "Scheduler._serve", "await turn.outlast()", "pass", IGNORED),
    Mutant("a stopped job hands over during its allowed work", "J3 H23", "Execution.supervise",
           "await Grant.of(lease).leave(self._end.result()[1], is_cancelled=bool(self._checks.stop))",
           "await lease.release()",
           ("test_j3_stopped_job_hands_over_only_after_the_time_that_check_has_allowed",)),
    Mutant("a job of Jobs that catches its cancellation has a result", "J3", "Execution._call_async",
           "None, is_cancelled=task.is_cancelled()", "None", CAUGHT),
    Mutant("the check of a stopped job passes", "J3", "Checks.check", "if self.stop:", "if False:", CAUGHT),
)  # fmt: skip
