"""The table of scheduled jobs that ``get`` and ``why`` print."""

import time
from typing import Final

import click

from leaderlease.cli.output import Table, age, show_table
from leaderlease.diagnosis.explanation import Job
from leaderlease.diagnosis.jobs import AHEAD_MS, running, troubled
from leaderlease.wire.session.job_records import shown_period

JOBS_SHOWN: Final = 20
"""How many jobs a summary shows. JSON and YAML have all."""


def show_jobs(jobs: dict[str, Job], *, is_summary: bool) -> None:
    """Print jobs by name. A summary is short, and begins with those that need attention or may hang."""
    now_ms = round(time.time() * 1_000)
    names = list(dict.fromkeys([*troubled(jobs), *running(jobs), *jobs]))[:JOBS_SHOWN] if is_summary else list(jobs)
    columns = ("JOB", "RESULT", "PERIOD", "LAST SUCCESS", "RAN AT")
    show_table(Table(columns, [_row(name, jobs[name], now_ms) for name in names], shrinking=("RAN AT",), together=2))
    if len(jobs) > len(names):
        click.echo(f"and {len(jobs) - len(names)} more; to see all, use -o yaml, or give `get` the name of their set")


def _row(name: str, job: Job, now_ms: int) -> tuple[str, ...]:
    period = shown_period(job.period_start_ms // 1_000) + (" (in the future)" if job.is_ahead else "")
    success = "never" if job.succeeded_at_ms is None else _when(job.succeeded_at_ms, now_ms)
    result = job.result if job.failed_at_ms is None else f"{job.result} {_when(job.failed_at_ms, now_ms)}"
    return (name, result, period, success, job.ran_at)


def _when(at_ms: int, now_ms: int) -> str:
    return shown_period(at_ms // 1_000) if at_ms > now_ms + AHEAD_MS else f"{age(at_ms)} ago"
