"""Mutants of the sidecar's routes for scheduled jobs."""

from simulation.mutants.mutant import Mutant

INVENTS = ("test_j2_finish_creates_neither_a_record_nor_a_tick",)
INTERRUPTED = ("test_j3_failure_without_the_lock_of_the_run_is_an_interruption",)
HEALTH = ("test_failed_health_check_ends_no_run_whose_start_has_begun",)
LIMITS = ("test_runs_and_locks_have_separate_limits",)
BOUNDED = ("test_requests_about_jobs_are_bounded_in_number_and_time_while_no_node_answers",)
ENDING = ("test_pod_that_is_ending_starts_no_job_but_finishes_its_run",)

MUTANTS = (
    Mutant("a result creates a tick", "J2", "JobsApi.finish",
           "record.start_s != tick_s", "False", INVENTS),
    Mutant("a failure after the end of the lock prevents the takeover", "J3", "JobsApi.finish",
           "and not is_running", "and False", INTERRUPTED),
    Mutant("a repeated failure is refused", "J3", "JobsApi.finish",
           "and not record.has_result", "", ("test_j3_result_ends_the_tick_keeps_the_lock_and_may_be_repeated",)),
    Mutant("a plain lock can fail a run", "J3", "LockTable.is_running",
           "or not lock.is_run", "", INTERRUPTED),
    Mutant("the run of another job can fail a run", "J3", "LockTable.is_running",
           "or lock.lease.name != name", "", INTERRUPTED),
    Mutant("a run that was told to stop can fail", "J3", "LockTable.is_running",
           "not lock.promise.refusal and", "", INTERRUPTED),
    Mutant("a run without its lease can fail", "J3", "LockTable.is_running",
           "lock.lease.remaining() > 0 and", "", INTERRUPTED),
    Mutant("a run can fail after its deadline", "J3", "LockTable.is_running",
           "and self._clock().boot_ms < lock.promise.due_ms", "", INTERRUPTED),
    Mutant("a failed health check ends a run", "", "LockTable.handle",
           "lock.is_run and", "False and", HEALTH),
    Mutant("a failed health check wastes a recorded start", "", "LockTable.add",
           "and not is_run", "", HEALTH),
    Mutant("a pod that may not start takes a job", "", "JobsApi._check_start",
           "if why := await self._why_no_start():", 'if why := "":', ("test_pod_that_may_not_start_uses_up_no_start",)),
    Mutant("a job starts after the preStop hook", "", "Sidecar._why_no_job_starts",
           "await self._hook.has_run()", "False", ENDING),
    Mutant("a job starts after SIGTERM", "", "Sidecar._why_no_job_starts",
           "self._stop.is_set()", "False", ENDING),
    Mutant("a job starts before the first health check", "", "Sidecar._why_no_job_starts",
           "return UNCHECKED", 'return ""', ("test_no_job_starts_before_the_first_result_of_the_health_check",)),
    Mutant("a job starts in an unhealthy pod", "", "Sidecar._why_no_job_starts",
           '"" if self.health.is_healthy', '"" if True', ("test_job_starts_only_while_the_health_check_passes",)),
    Mutant("a sidecar exits during a start", "", "Sidecar._has_locks",
           "is_starting or", "", ("test_sidecar_that_is_stopped_during_a_start_stays_for_the_run",)),
    Mutant("runs count as locks", "", "LocksApi._check_admission",
           "- self.table.runs", "", LIMITS),
    Mutant("starts exceed the limit of runs", "", "JobsApi._check_start",
           "+ self.starting", "", LIMITS),
    Mutant("all jobs ask the quorum at once", "", "_Queue.__init__",
           "Semaphore(ASKING_MAX)", "Semaphore(limit)", ("test_flood_of_jobs_delays_neither_a_lock_nor_a_result",)),
    Mutant("requests about jobs have no limit", "", "_Queue.place",
           "self._requests >= self._limit", "False", BOUNDED),
    Mutant("requests about jobs wait without end", "", "_Queue.place",
           "asyncio.timeout(ANSWER_MAX_S)", "asyncio.timeout(None)", BOUNDED),
    Mutant("the time limit of a request uses up a start", "", "JobsApi.next",
           "timeout.reschedule(None)", "pass", ("test_start_is_not_cancelled_at_the_time_limit_of_its_request",)),
    Mutant("a queue makes a new job miss its tick", "", "JobsApi.next",
           "loop_s() - added_s", "age_s", ("test_wait_for_a_place_counts_toward_the_age_of_a_job",)),
    Mutant("a sidecar defers a takeover again and again", "", "JobsApi.next",
           "self._turns(name, plan)", "self._new_turns(name, plan)",
           ("test_release_without_a_result_is_taken_over_up_to_the_limit",)),
    Mutant("a caller wakes before its tick", "", "JobsApi._sleep",
           "+ SLEEP_MARGIN_MS", "", ("test_caller_of_a_new_job_sleeps_once_and_then_gets_the_tick",)),
    Mutant("a sleep overflows a timer", "", "JobsApi._sleep",
           "min(sleep_ms, SLEEP_MAX_MS)", "sleep_ms", ("test_sleep_until_a_distant_tick_fits_a_timer_of_32_bits",)),
)  # fmt: skip
