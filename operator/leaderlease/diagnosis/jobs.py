"""Explains the record of a scheduled job. Performs no I/O.

The nodes know neither the schedule nor the length of the period. So ``why`` says when the job last succeeded, and only
the reader can tell whether a later run is missing.
"""

from typing import Final

from leaderlease.diagnosis import causes
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import Job
from leaderlease.diagnosis.facts import Facts
from leaderlease.parsing.times import format_rounded
from leaderlease.wire.session import periods
from leaderlease.wire.session.periods import shown_period

SUCCEEDED: Final = "Succeeded"
FAILED: Final = "Failed"
RUNNING: Final = "Running"
UNFINISHED: Final = "Unfinished"
"""The values of ``Job.result``."""


def job_of(facts: Facts) -> Job | None:
    """Return the latest period of the job with this name, or None if no such job is known to have started."""
    record = facts.record
    if record is None or record.step == periods.NO_STEP:
        return None
    is_held = facts.lease is not None and facts.lease.leader is not None
    result = {periods.FAILED: FAILED, periods.SUCCEEDED: SUCCEEDED}.get(record.step)
    return Job(
        period_start_ms=record.start_s * 1_000,
        result=result or (RUNNING if is_held else UNFINISHED),
        starts=None if result else record.step,
        succeeded_at_ms=record.succeeded_s * 1_000 or None,
        ran_at=record.caller,
    )


def job_summary(job: Job, *, now_ms: int) -> str:
    """Return the latest period, its result and the latest success, as clauses."""
    starts = "once" if job.starts == 1 else f"{job.starts} times"
    what = {
        SUCCEEDED: "succeeded",
        FAILED: "failed",
        RUNNING: f"has started {starts}, and has no result yet,",
        UNFINISHED: f"started {starts}, and did not finish,",
    }[job.result]
    success = "it has never succeeded"
    if job.succeeded_at_ms is not None:
        age = format_rounded(max(0, now_ms - job.succeeded_at_ms))
        success = f"its latest success was {age} ago, at {shown_period(job.succeeded_at_ms // 1_000)}"
    return (
        f"the job {what} in its latest period, which began at {shown_period(job.period_start_ms // 1_000)}; {success}"
    )


def between_runs(job: Job) -> Cause:
    """Return the state of a job whose lease nobody holds or waits for. ``job_summary`` has the details."""
    if job.result == SUCCEEDED:
        advice = "If the job should have run since, read the log of its scheduler"
        return Cause(causes.JOB_SUCCEEDED, "the lease is vacant between two runs, as it should be", advice)
    if job.result == FAILED:
        advice = f"Read the log of {job.ran_at}, which ran the job"
        return Cause(causes.JOB_FAILED, "the next run is due in a later period", advice)
    advice = f"Find out why {job.ran_at} has stopped, and whether the work must be repeated before the next period"
    return Cause(causes.JOB_UNFINISHED, "the latest run was interrupted, and no caller has taken over", advice)
