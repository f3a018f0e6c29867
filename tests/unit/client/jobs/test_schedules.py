"""What people write as the period and the zone of a job."""

from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from zoneinfo import ZoneInfo

import pytest

from leaderlease.client.core.ticks import Cron, Length
from leaderlease.client.jobs.schedules import parse_own_schedule, parse_schedule
from leaderlease.errors import ConfigError
from support.refusals import raises

DAY_S = 86_400
FRIDAY_NOON = datetime(2027, 7, 16, 12, tzinfo=UTC)
PARSERS = {
    "period": parse_schedule,
    "--once-per": partial(parse_schedule, is_command=True),
    "schedule": parse_own_schedule,
}
"""The parsers of ``once_per``, ``run`` and ``Jobs``, by the name of their field."""
ALL = pytest.mark.parametrize("field", PARSERS)
LIKE_CRON = pytest.mark.parametrize("field", ["--once-per", "schedule"])


def latest_tick(period: str, zone: object = "UTC", field: str = "period") -> str:
    start_s = PARSERS[field](period, zone).tick_at(FRIDAY_NOON.timestamp()).start_s
    return f"{datetime.fromtimestamp(start_s, UTC):%m-%d %H:%M}"


@pytest.mark.parametrize(
    ("period", "length_s"),
    [("1s", 1), (90, 90), ("1h 30m", 5_400), ("1d", DAY_S), ("28d", 28 * DAY_S), (timedelta(weeks=1), 7 * DAY_S)],
)
@ALL
def test_length_is_from_a_second_to_four_weeks(field: str, period: object, length_s: int) -> None:
    assert PARSERS[field](period, None) == Length(length_s)


@pytest.mark.parametrize(
    ("period", "tick"),
    [
        (" 30\t2  * * *\n", "07-16 02:30"),
        ("0 9 ? * MON-Wed", "07-14 09:00"),
        ("0 9 1 * ?", "07-01 09:00"),
        ("0 9 * * sat-sun", "07-11 09:00"),
        ("0 9 * * sun-sun", "07-11 09:00"),
        ("0 9 */1 * mon", "07-12 09:00"),
        ("0 9 1 2-12/3 *", "05-01 09:00"),
        ("0 30 2 * * *", "07-16 02:30"),
        ("00 0 9 ? * MON-WED", "07-14 09:00"),
        ("0 0 9 1 * ?", "07-01 09:00"),
        ("0 9 L Feb *", "02-28 09:00"),
        ("0 9 29 2 *", "02-29 09:00"),
        ("@hourly", "07-16 12:00"),
        (" @Daily ", "07-16 00:00"),
        ("@midnight", "07-16 00:00"),
        ("@weekly", "07-11 00:00"),
        ("@monthly", "07-01 00:00"),
        ("@yearly", "01-01 00:00"),
        ("@annually", "01-01 00:00"),
    ],
)
@ALL
def test_expression_may_be_written_as_for_any_scheduler(field: str, period: str, tick: str) -> None:
    assert latest_tick(period, field=field) == tick


@LIKE_CRON
@pytest.mark.parametrize(("weekday", "day"), [("0", "11"), ("7", "11"), ("1", "12"), ("1-3", "14")])
@pytest.mark.parametrize("time", ["0 9", "0 0 9"])
def test_weekdays_count_from_sunday(field: str, time: str, weekday: str, day: str) -> None:
    assert latest_tick(f"{time} * * {weekday}", field=field) == f"07-{day} 09:00"


@LIKE_CRON
@pytest.mark.parametrize(
    ("period", "tick", "reason"),
    [
        ("0 0 1,15 * 1", "07-15 00:00", "day or its weekday"),
        ("0 0 1,20 * mon", "07-12 00:00", "day or its weekday"),
        ("0 0 1-31/2 * mon", "07-15 00:00", "day or its weekday"),
        ("0 0 30 feb mon", "02-22 00:00", "day or its weekday"),
        ("0 9 * * mon#1", "07-05 09:00", "number after a name"),
        ("0 0 9 ? * MON#2", "07-12 09:00", "number after a name"),
        ("0 9 * * mon-fri/3", "07-15 09:00", "number after a name"),
        ("0 9 1 jan-dec/4 *", "05-01 09:00", "number after a name"),
        ("0 9 1 feb/3 *", "05-01 09:00", "number after a name"),
        ("0 9 1 dec,jan-6 *", "06-01 09:00", "number after a name"),
        ("0 9 * * 1", "07-12 09:00", "by name"),
        ("0 9 * * mon,3", "07-14 09:00", "by name"),
        ("0 9 * * */2", "07-15 09:00", "by name"),
        ("0 0 9 * * 1", "07-12 09:00", "by name"),
    ],
)
def test_only_once_per_refuses_what_apscheduler_reads_differently(field: str, period: str, tick: str, reason: str):
    assert latest_tick(period, field=field) == tick
    with raises(ConfigError, "period", reason):
        parse_schedule(period, "UTC")


@LIKE_CRON
@pytest.mark.parametrize(
    ("period", "reason"),
    [
        ("0 0 */2 * 1", "1-31/2"),
        ("0 0 1 * */2", "1-31/2"),
        ("0 0 1,* * mon", "1-31/2"),
        ("0 0 0 1-7 * mon", "Spring"),
        ("0 0 9 * * */2", "by name"),
        ("0 0 9 ? * 2", "Quartz"),
        ("0 0 9 ? * 6#3", "Quartz"),
    ],
)
def test_days_that_versions_of_cron_read_differently_are_refused(field: str, period: str, reason: str) -> None:
    with raises(ConfigError, field, reason):
        PARSERS[field](period, "UTC")


@pytest.mark.parametrize(
    ("zone", "hour"),
    [
        ("Europe/Berlin", 7),
        (" europe/berlin ", 7),
        (ZoneInfo("Europe/Berlin"), 7),
        (timezone(timedelta(hours=3)), 6),
        ("utc", 9),
        (UTC, 9),
    ],
    ids=repr,
)
def test_zone_is_a_name_or_an_object(zone: object, hour: int) -> None:
    assert latest_tick("0 9 * * *", zone) == f"07-16 {hour:02}:00"


@ALL
@pytest.mark.parametrize("period", ["0 * * * *", "0 * ? * *", "0 */1 * * *", "0 0 * * * *", "@hourly"])
def test_expression_that_restricts_only_the_minute_needs_no_zone(field: str, period: str) -> None:
    assert PARSERS[field](period, None) == Cron("0 * * * *", UTC)


@pytest.mark.parametrize("minutes", ["*", "*/20", "10,40", "5-59/15"])
def test_even_minutes_need_no_zone(minutes: str) -> None:
    assert parse_schedule(f"{minutes} * * * *", None) == Cron(f"{minutes} * * * *", UTC)


@pytest.mark.parametrize("minutes", ["0,10", "*/7", "*/45", "0-30", "0-58"])
def test_uneven_minutes_need_a_zone_only_beside_another_scheduler(minutes: str) -> None:
    period = f"{minutes} * * * *"
    for field in ("period", "--once-per"):
        with raises(ConfigError, "timezone", "missing", period):
            PARSERS[field](period, None)
        assert PARSERS[field](period, UTC) == Cron(period, UTC)
    assert parse_own_schedule(period, None) == Cron(period, UTC)


@pytest.mark.parametrize(
    ("period", "reason"),
    [
        ("", "28d"),
        ("daily", "cron expression"),
        ("29d", "28d"),
        ("28d 1s", "28d"),
        ("shop/jobs/report", "28d"),
        (None, "28d"),
        (b"0 9 * * *", "28d"),
        ("0 9 * *", "five fields"),
        ("*/10 * * * * *", "length"),
        ("0,30 * * * * *", "length"),
        ("30 0 9 * * *", "leading 0"),
        ("0 0 9 ? * MON 2027", "year"),
        ("0 9 * * * 2027", "year"),
        ("0 9 * * ? *", "year"),
        ("0 9 ? * MON *", "year"),
        ("0 9 * * * root", "first of six"),
        ("CRON_TZ=Europe/Berlin 0 9 * * *", "timezone"),
        ("TZ=UTC @daily", "timezone"),
        ("@reboot", "@daily"),
        ("@every 1h", "length"),
        ("60 9 * * *", "minute"),
        ("*/0 9 * * *", "minute"),
        ("0 22-2 * * *", "hour"),
        ("0 9 32 * *", "day-of-month"),
        ("0 9 * 13 *", "month"),
        ("0 9 * * monday", "day-of-week"),
        ("0 9 30 feb *", "no such day"),
        ("0 9 31 4,6 *", "no such day"),
        pytest.param("9" * 5_000 + " * * * *", "1000 characters", id="long"),
    ],
)
@ALL
def test_bad_period_is_refused_with_its_reason(field: str, period: object, reason: str) -> None:
    with raises(ConfigError, f"{field}: ", reason) as caught:
        PARSERS[field](period, "UTC")
    assert "scheduler" not in str(caught.value)


@pytest.mark.parametrize("field", ["period", "schedule"])
def test_name_in_place_of_the_period_is_recognised(field: str) -> None:
    with raises(ConfigError, field, "swapped"):
        PARSERS[field]("shop/jobs/report", None)


@pytest.mark.parametrize(
    ("period", "zone", "reason"),
    [
        *((period, None, "missing") for period in ("0 9 * * *", "0 * 1 * *", "0 * * 1 *", "0 * * * mon", "@daily")),
        ("24h", "UTC", "length"),
        *(("0 * * * *", zone, "Europe/Berlin") for zone in ("", "Berlin", "Europe", "+02:00", "/UTC", "a\0", 2)),
    ],
)
@ALL
def test_bad_zone_is_refused_with_its_reason(field: str, period: str, zone: object, reason: str) -> None:
    with raises(ConfigError, reason) as caught:
        PARSERS[field](period, zone)
    assert str(caught.value).startswith("--timezone" if field == "--once-per" else "timezone")
    assert field != "schedule" or "scheduler" not in str(caught.value)
