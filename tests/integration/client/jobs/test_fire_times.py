"""The ticks of a cron expression, compared with the times at which APScheduler, Celery and robfig/cron call."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import cache, partial
from itertools import pairwise
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
import pytz
from apscheduler.triggers.cron import CronTrigger
from celery import Celery
from celery.schedules import crontab
from cronsim import CronSim

from integration.clients.languages import GO_VARIABLES
from leaderlease.client.core.ticks import Schedule
from leaderlease.client.jobs.schedules import parse_own_schedule, parse_schedule
from leaderlease.errors import ConfigError
from support.prerequisites import require

HOUR_S, DAY_S = 3_600, 86_400
BERLIN, LORD_HOWE = "Europe/Berlin", "Australia/Lord_Howe"
ZONES = (BERLIN, "America/Santiago", LORD_HOWE, "Asia/Kolkata")
"""Santiago changes its clocks at midnight, and Lord Howe by half an hour. Kolkata is half an hour off, and stays so."""
FIXED = (
    "30 2 * * *",
    "45 1 * * *",
    "0 0 * * *",
    "59 23 * * *",
    "0 3 * * *",
    "15,45 2 * * *",
    "30 2,3 * * *",
    "0 9 * * mon",
    "30 2 * * sun",
    "0 9-17 * * mon-fri",
    "0 0 1 * *",
    "0 4 31 * *",
)
FREQUENT = ("0 */2 * * *", "30 */6 * * *", "15 * * * *", "0,15,30,45 0-5 * * *")
Calls = Callable[[str, ZoneInfo, range], Iterator[int]]


def unix(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


TWO_YEARS = range(unix("2027-01-01 12:07Z"), unix("2029-01-01 12:07Z"))


@cache
def changes(zone: ZoneInfo) -> dict[int, int]:
    """Return when the clocks change in the two years, and by how many seconds."""
    offsets = {time_s: datetime.fromtimestamp(time_s, zone).utcoffset() for time_s in TWO_YEARS[23 * 60 :: 1_800]}
    moves = {after: int((offsets[after] - offsets[before]).total_seconds()) for before, after in pairwise(offsets)}
    return {time_s: move_s for time_s, move_s in moves.items() if move_s}


def apscheduler_calls(expression: str, zone: ZoneInfo, span: range) -> Iterator[int]:
    trigger = CronTrigger.from_crontab(expression, timezone=zone)
    previous, now_s = None, span.start
    while (fire := trigger.get_next_fire_time(previous, datetime.fromtimestamp(now_s, zone))).timestamp() < span.stop:
        assert fire.timestamp() >= now_s
        yield int(fire.timestamp())
        previous, now_s = fire, fire.timestamp() + 0.01


def celery_calls(expression: str, zone: ZoneInfo, span: range) -> Iterator[int]:
    """Do what Celery's beat does. Its sleep of at most five minutes matters only near a change of the clocks."""
    app, now_s, near = Celery(set_as_current=False), span.start, changes(zone)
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
        now_s += min(sleep_s + 0.01, 300 if any(abs(now_s - time_s) < 2 * DAY_S for time_s in near) else DAY_S)


def printed_calls(command: list[str], expression: str, zone: ZoneInfo, span: range) -> Iterator[int]:
    arguments = [expression, zone.key, str(span.start), str(span.stop)]
    return map(int, subprocess.check_output([*command, *arguments], text=True).split())


@pytest.fixture(scope="module")
def robfig(tmp_path_factory: pytest.TempPathFactory) -> Calls:
    """Return the calls of the library that Kubernetes uses for CronJobs."""
    require(shutil.which("go"), "no go")
    program = tmp_path_factory.mktemp("robfig") / "robfig"
    # -race shares the compiled standard library with the libraries' tests. Without the other, build/ is read-only.
    command = ["go", "build", "-race", "-modcacherw", "-o", program]
    subprocess.run(command, cwd=Path(__file__).with_name("robfig"), env=os.environ | GO_VARIABLES, check=True)
    return partial(printed_calls, [str(program)])


@pytest.fixture(scope="module")
def apscheduler() -> Calls:
    return apscheduler_calls


@pytest.fixture(scope="module")
def celery() -> Calls:
    return celery_calls


def ticks(schedule: Schedule, span: range) -> Iterator[int]:
    tick_s = span.start
    while (tick_s := schedule.around(tick_s)[1]) < span.stop:
        yield tick_s


def is_repeated(time_s: int, zone: ZoneInfo) -> bool:
    return datetime.fromtimestamp(time_s, zone).fold == 1


def is_skipped_by_old_clock(time_s: int, zone: ZoneInfo) -> bool:
    """Return whether the clock would show a skipped time now, if it had not moved forwards."""
    return any(change_s <= time_s < change_s + move_s for change_s, move_s in changes(zone).items())


def is_call_dropped(scheduler: str, expression: str, zone: ZoneInfo, call_s: int) -> bool:
    """Return whether we skip this call on purpose."""
    # APScheduler and robfig/cron call twice for a fixed time that occurs twice.
    if expression in FIXED and is_repeated(call_s, zone):
        return True
    # robfig/cron checks the hour again only at minute 0. If that is skipped, it also calls at 2:45 for 1:45.
    is_wrong_hour = (scheduler, expression, zone.key) == ("robfig", "45 1 * * *", LORD_HOWE)
    return is_wrong_hour and is_skipped_by_old_clock(call_s, zone)


def may_lack_call(scheduler: str, schedule: Schedule, tick_s: int) -> bool:
    """Return whether we have this tick on purpose, although the scheduler does not call at that time."""
    zone = schedule.zone
    # robfig/cron omits skipped times. The others call only for the first, and by the old clock, as at 3:30 for 2:30.
    if is_skipped_by_old_clock(tick_s, zone):
        return True
    # Celery pauses during a repeated hour.
    if scheduler == "celery":
        return is_repeated(tick_s, zone)
    # robfig/cron searches in whole hours, so after a change by half an hour it can miss the next hour with ticks.
    is_soon_after = any(0 <= tick_s - schedule.around(change_s - 1)[1] < HOUR_S for change_s in changes(zone))
    return (scheduler, zone.key) == ("robfig", LORD_HOWE) and is_soon_after


def compare(scheduler: str, calls_of: Calls, expression: str, zone: ZoneInfo, span: range) -> None:
    """Check that ticks and calls are the same but for the differences above, and that no two calls share a period."""
    schedule = parse_schedule(expression, zone, is_command=scheduler == "robfig")
    assert schedule == parse_own_schedule(expression, zone)
    calls, ours = list(calls_of(expression, zone, span)), set(ticks(schedule, span))
    dropped = {call_s for call_s in calls if is_call_dropped(scheduler, expression, zone, call_s)}
    kept = [call_s for call_s in calls if call_s not in dropped]
    assert len(kept) > 1
    assert not dropped & ours
    unexplained = {tick_s for tick_s in ours - set(calls) if not may_lack_call(scheduler, schedule, tick_s)}
    unexplained |= {call_s for call_s in set(kept) - ours if not is_skipped_by_old_clock(call_s, zone)}
    assert [str(datetime.fromtimestamp(time_s, zone)) for time_s in sorted(unexplained)] == []

    near = [call_s for call_s in calls if any(abs(call_s - change_s) < 2 * DAY_S for change_s in changes(zone))]
    for before_s, call_s in pairwise(near):
        start_s = schedule.tick_at(call_s).start_s
        assert (start_s == schedule.tick_at(before_s).start_s) == (call_s in dropped)
        if call_s not in dropped:
            assert {schedule.tick_at(call_s + offset_s).start_s for offset_s in (-5, 0.5, 290)} == {start_s}


@pytest.mark.parametrize("scheduler", ["apscheduler", "celery"])
@pytest.mark.parametrize("begin", ["2027-03-26 12:07Z", "2027-10-29 12:07Z"])
@pytest.mark.parametrize("expression", ["30 2 * * *", "0 */2 * * *"])
def test_calls_have_their_own_periods_when_the_clocks_change(request, scheduler: str, begin: str, expression: str):
    span = range(unix(begin), unix(begin) + 4 * DAY_S)
    compare(scheduler, request.getfixturevalue(scheduler), expression, ZoneInfo(BERLIN), span)


@pytest.mark.slow
@pytest.mark.parametrize("scheduler", ["apscheduler", "celery", "robfig"])
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("expression", [*FIXED, *FREQUENT])
def test_ticks_of_two_years_are_the_calls_of_a_real_scheduler(request, scheduler: str, zone: str, expression: str):
    compare(scheduler, request.getfixturevalue(scheduler), expression, ZoneInfo(zone), TWO_YEARS)


@pytest.mark.slow
@pytest.mark.parametrize("scheduler", ["apscheduler", "celery", "robfig"])
@pytest.mark.parametrize("zone", ZONES[:3])
@pytest.mark.parametrize("expression", ["*/15 * * * *", "*/20 * * * *", "0 * * * *", "0,10 * * * *", "*/15 2 * * *"])
def test_frequent_job_loses_no_call_at_a_change(request, scheduler: str, zone: str, expression: str) -> None:
    assert len(changes(ZoneInfo(zone))) == 4
    for change_s in changes(ZoneInfo(zone)):
        span = range(change_s - 2 * DAY_S + 420, change_s + 2 * DAY_S + 420)
        compare(scheduler, request.getfixturevalue(scheduler), expression, ZoneInfo(zone), span)


@pytest.mark.slow
@pytest.mark.parametrize(
    "days", ["1,15 * 1", "1-31/2 * mon", "13 * 5-6", "*/1 * 0", "? * */2", "*/2 * ?", "1 jan-dec/3 *", "30 feb 1-5/2"]
)
def test_days_are_those_of_a_cronjob(robfig: Calls, days: str) -> None:
    compare("robfig", robfig, f"0 9 {days}", ZoneInfo(BERLIN), TWO_YEARS)


@pytest.mark.slow
def test_weekday_with_an_open_step_reaches_sunday_as_7_unlike_in_a_cronjob(robfig: Calls) -> None:
    ours = list(ticks(parse_own_schedule("0 9 * * 1/2", UTC), TWO_YEARS))
    assert ours == list(robfig("0 9 * * 1/2,0", ZoneInfo("UTC"), TWO_YEARS))
    assert set(robfig("0 9 * * 1/2", ZoneInfo("UTC"), TWO_YEARS)) < set(ours)


@pytest.mark.slow
def test_step_over_all_days_beside_a_weekday_is_refused_because_a_cronjob_and_cron_differ(robfig: Calls) -> None:
    """cronsim follows Debian's cron, which requires both. The advised range has a tick for each call of either."""
    expression, debian = "0 9 */2 * 1", CronSim("0 9 */2 * 1", datetime.fromtimestamp(TWO_YEARS.start, UTC))
    with pytest.raises(ConfigError):
        parse_schedule(expression, UTC, is_command=True)
    advised = set(ticks(parse_schedule("0 9 1-31/2 * 1", UTC, is_command=True), TWO_YEARS))
    assert set(robfig(expression, ZoneInfo("UTC"), TWO_YEARS)) == advised
    both = [int(next(debian).timestamp()) for _ in range(10)]
    assert set(both) < {tick_s for tick_s in advised if tick_s <= both[-1]}


def forms(first: str, last: str) -> list[str]:
    return [first, f"{first}-{last}", f"{first},{last}", f"{first}/2", f"{first}-{last}/2", f"{first}#2", f"{first}L"]


@pytest.mark.slow
def test_once_per_accepts_no_form_for_which_apscheduler_calls_at_other_ticks() -> None:
    steps, span = ["*/1", "*/2", "*/5", "?"], TWO_YEARS[: 366 * DAY_S]
    days = [*steps, *forms("3", "30"), "L", "LW", "last"]
    months = [*steps, *forms("2", "11"), *forms("feb", "nov"), *forms("feb", "11"), *forms("2", "nov")]
    weekdays = [*steps, *forms("1", "5"), *forms("mon", "fri"), *forms("fri", "sun"), *forms("sun", "sun"), "mon-5"]
    compared = 0
    for fields in (
        *(f"{day} * *" for day in days),
        *(f"1 {month} *" for month in months),
        *(f"* * {weekday}" for weekday in weekdays),
        "1-7 * mon",
    ):
        try:
            schedule = parse_schedule(f"0 9 {fields}", UTC)
            calls = list(apscheduler_calls(f"0 9 {fields}", ZoneInfo("UTC"), span))
        except ConfigError, ValueError:  # If APScheduler refuses it, no run is lost in silence.
            continue
        assert list(ticks(schedule, span)) == calls, fields
        compared += 1
    assert compared > 30


@pytest.mark.parametrize(("zone", "tick"), [(BERLIN, "2027-03-28 09:00+02"), ("UTC", "2027-03-28 09:00Z")])
def test_zone_may_be_the_pytz_object_of_an_older_program(zone: str, tick: str) -> None:
    assert parse_schedule("0 9 * * *", pytz.timezone(zone)).tick_at(unix(tick)).start_s == unix(tick)
