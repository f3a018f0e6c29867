"""The periods of a cron expression, at the times at which real schedulers call."""

from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
import pytz
from apscheduler.triggers.cron import CronTrigger
from celery import Celery
from celery.schedules import crontab

from leaderlease.client.core.ticks import Cron
from leaderlease.client.jobs.schedules import parse_schedule

HOUR_S, DAY_S = 3_600, 86_400
BERLIN = "Europe/Berlin"
ZONES = (BERLIN, "America/New_York", "America/Santiago", "Australia/Lord_Howe")
"""Santiago changes its clocks at midnight, and Lord Howe by half an hour."""


def unix(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


def changes(zone: ZoneInfo, span: range) -> list[int]:
    """Return the hours in which the clocks change."""
    offsets = {hour_s: datetime.fromtimestamp(hour_s, zone).utcoffset() for hour_s in span[::HOUR_S]}
    return [after for before, after in pairwise(offsets) if offsets[before] != offsets[after]]


def apscheduler_calls(expression: str, zone: ZoneInfo, span: range) -> Iterator[int]:
    trigger = CronTrigger.from_crontab(expression, timezone=zone)
    previous, now_s = None, span.start
    while (fire := trigger.get_next_fire_time(previous, datetime.fromtimestamp(now_s, zone))).timestamp() < span.stop:
        assert fire.timestamp() >= now_s
        yield int(fire.timestamp())
        previous, now_s = fire, fire.timestamp() + 0.01


def celery_calls(expression: str, zone: ZoneInfo, span: range) -> Iterator[int]:
    """Do what Celery's beat does. Its sleep of at most five minutes matters only near a change of the clocks."""
    app, now_s, near = Celery(set_as_current=False), span.start, changes(zone, span)
    app.conf.timezone = zone.key

    def now() -> datetime:
        return datetime.fromtimestamp(now_s, zone)

    fields = zip(("minute", "hour", "day_of_month", "month_of_year", "day_of_week"), expression.split(), strict=True)
    schedule, last = crontab(**dict(fields), app=app, nowfun=now), now()
    while now_s < span.stop:
        is_due, sleep_s = schedule.is_due(last)
        if is_due:
            yield int(now_s)
            last, sleep_s = now(), 0
        now_s += min(sleep_s + 0.01, 300 if any(abs(now_s - hour_s) < 2 * DAY_S for hour_s in near) else DAY_S)


def check_calls(scheduler, expression: str, zone: ZoneInfo, span: range, *, losses: int = 0) -> None:
    """Check that each call has a period of its own, which is its time, except when the clocks change.

    Args:
        losses: How many calls may be skipped, beside second calls for a time that occurs twice.
    """
    cron, near = Cron(expression, zone), changes(zone, span)
    calls = list(scheduler(expression, zone, span))
    starts = {call_s: cron.tick_at(call_s).start_s for call_s in calls}
    assert len(calls) > 1
    assert list(starts.values()) == sorted(starts.values())
    skipped = [after for before, after in pairwise(calls) if starts[before] == starts[after]]
    for call_s, start_s in starts.items():
        assert start_s == call_s or any(abs(call_s - hour_s) <= 2 * HOUR_S for hour_s in near)
        others = [cron.tick_at(call_s + offset_s).start_s for offset_s in (-5, 0.5, 290)]
        assert others == (sorted(others) if call_s in skipped else [start_s] * 3)
    lost = [call_s for call_s in skipped if not datetime.fromtimestamp(call_s, zone).fold]
    assert len(lost) <= losses, [str(datetime.fromtimestamp(s, zone)) for s in lost]


TWO_YEARS = range(unix("2027-01-01 12:07Z"), unix("2029-01-01 12:07Z"))
SCHEDULERS = pytest.mark.parametrize("scheduler", [apscheduler_calls, celery_calls])


@SCHEDULERS
@pytest.mark.parametrize("begin", ["2027-03-26 12:07Z", "2027-10-29 12:07Z"])
def test_daily_job_runs_once_a_day_when_the_clocks_change(scheduler, begin: str) -> None:
    span, cron = range(unix(begin), unix(begin) + 4 * DAY_S), Cron("30 2 * * *", ZoneInfo(BERLIN))
    check_calls(scheduler, cron.expression, cron.zone, span)
    assert len({cron.tick_at(call_s).start_s for call_s in scheduler(cron.expression, cron.zone, span)}) == 4


@pytest.mark.slow
@SCHEDULERS
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize(
    "expression",
    [
        "30 2 * * *",
        "30 1 * * *",
        "0 0 * * *",
        "59 23 * * *",
        "0 3 * * *",
        "0 9 * * mon",
        "30 2 * * sun",
        "0 9-17 * * mon-fri",
        "0 0 1 * *",
        "0 4 31 * *",
    ],
)
def test_every_call_of_a_real_scheduler_in_two_years_has_its_own_period(scheduler, zone: str, expression: str) -> None:
    check_calls(scheduler, expression, ZoneInfo(zone), TWO_YEARS)


@pytest.mark.slow
@SCHEDULERS
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("expression", ["*/15 * * * *", "0 * * * *", "0 */2 * * *"])
def test_frequent_job_loses_only_a_tick_that_a_change_of_the_clocks_moves(scheduler, zone: str, expression: str):
    is_moved = expression == "0 */2 * * *" or (expression, zone) == ("0 * * * *", "Australia/Lord_Howe")
    found = changes(ZoneInfo(zone), TWO_YEARS)
    assert len(found) == 4
    for hour_s in found:
        check_calls(scheduler, expression, ZoneInfo(zone), range(hour_s - DAY_S, hour_s + DAY_S), losses=int(is_moved))


@pytest.mark.parametrize(("zone", "tick"), [(BERLIN, "2027-03-28 09:00+02"), ("UTC", "2027-03-28 09:00Z")])
def test_zone_may_be_the_pytz_object_of_an_older_program(zone: str, tick: str) -> None:
    assert parse_schedule("0 9 * * *", pytz.timezone(zone)).tick_at(unix(tick)).start_s == unix(tick)
