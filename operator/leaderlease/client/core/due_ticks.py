"""Decides which tick of a job is due, if LeaderLease owns its schedule (J5)."""

import math
from dataclasses import dataclass

from leaderlease.client.core.ticks import Schedule
from leaderlease.wire.session.job_records import STARTS_MAX, JobRecord


@dataclass(frozen=True, slots=True)
class Plan:
    """When a job may start.

    Attributes:
        max_delay_s: How long after its tick the job may still start.
        starts_max: How often it may start for one tick.
    """

    schedule: Schedule
    max_delay_s: float = math.inf
    starts_max: int = STARTS_MAX

    def is_in_time(self, tick_s: int, now_s: float) -> bool:
        """Return whether the clock allows a start for this tick."""
        return tick_s <= now_s <= tick_s + self.max_delay_s


def due_tick(plan: Plan, record: JobRecord, *, now_s: float, since_s: float) -> int | None:
    """Return the tick that needs a start now, or None.

    Args:
        since_s: Since when the caller has had the job with this plan, by the same clock as ``now_s``.
    """
    latest_s, _ = plan.schedule.around(now_s)
    if record.start_s < latest_s:
        tick_s, is_wanted = latest_s, since_s <= latest_s or _has_existed(plan.schedule, record, latest_s)
    else:
        tick_s, is_wanted = record.start_s, record.step < plan.starts_max
    return tick_s if is_wanted and plan.is_in_time(tick_s, now_s) else None


def first_missed(schedule: Schedule, record: JobRecord, *, before_s: int) -> int | None:
    """Return the first tick after the record, if that is earlier than ``before_s``. It has no start."""
    if not record.start_s and not record.added_s:
        return None
    _, following_s = schedule.around(record.start_s or record.added_s - 1)
    return following_s if following_s < before_s else None


def _has_existed(schedule: Schedule, record: JobRecord, tick_s: int) -> bool:
    """Return whether the job is older than a tick without a start, and nothing shows that it had another schedule."""
    if record.start_s:
        return schedule.around(record.start_s)[0] == record.start_s
    return 0 < record.added_s <= tick_s
