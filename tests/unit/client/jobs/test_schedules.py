"""What people write as the period and the zone of a job."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from leaderlease.client.core.ticks import Cron, Length
from leaderlease.client.jobs.schedules import parse_schedule
from leaderlease.errors import ConfigError
from support.refusals import raises

DAY_S = 86_400
FRIDAY_NOON = datetime(2027, 7, 16, 12, tzinfo=UTC)


def latest_tick(period: str, zone: object = "UTC", **options: bool) -> str:
    start_s = parse_schedule(period, zone, **options).tick_at(FRIDAY_NOON.timestamp()).start_s
    return f"{datetime.fromtimestamp(start_s, UTC):%m-%d %H:%M}"


@pytest.mark.parametrize(
    ("period", "length_s"),
    [("1s", 1), (90, 90), ("1h 30m", 5_400), ("1d", DAY_S), ("28d", 28 * DAY_S), (timedelta(weeks=1), 7 * DAY_S)],
)
def test_length_is_from_a_second_to_four_weeks(period: object, length_s: int) -> None:
    assert parse_schedule(period, None) == Length(length_s)


@pytest.mark.parametrize(
    ("period", "tick"),
    [
        (" 30\t2  * * *\n", "07-16 02:30"),
        ("0 9 ? * MON-Wed", "07-14 09:00"),
        ("0 9 1 * ?", "07-01 09:00"),
        ("0 9 * * sat-sun", "07-11 09:00"),
        ("0 9 * * sun-sun", "07-11 09:00"),
        ("0 9 * * mon#1", "07-05 09:00"),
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
def test_expression_may_be_written_as_for_any_scheduler(period: str, tick: str) -> None:
    assert latest_tick(period) == tick


@pytest.mark.parametrize(("weekday", "day"), [("0", "11"), ("7", "11"), ("1", "12"), ("1-3", "14")])
def test_command_counts_weekdays_from_sunday(weekday: str, day: str) -> None:
    assert latest_tick(f"0 9 * * {weekday}", is_command=True) == f"07-{day} 09:00"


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


@pytest.mark.parametrize("period", ["0 * * * *", "0 * ? * *", "@hourly"])
def test_expression_that_restricts_only_the_minute_needs_no_zone(period: str) -> None:
    assert parse_schedule(period, None) == Cron("0 * * * *", UTC)


@pytest.fixture
def host_zone(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("host_zone")
@pytest.mark.parametrize("host_zone", ["IST-5:30", "NPT-5:45", "NST3:30"], indirect=True)
def test_minutes_need_a_zone_if_two_ticks_in_the_zone_of_the_host_would_share_a_period() -> None:
    with raises(ConfigError, "timezone", "missing", "0,10 * * * *"):
        parse_schedule("0,10 * * * *", None)
    assert parse_schedule("0,10 * * * *", "UTC")
    for minutes in ("0", "*", "*/20", "10,40"):
        assert parse_schedule(f"{minutes} * * * *", None) == Cron(f"{minutes} * * * *", UTC)


@pytest.mark.usefixtures("host_zone")
@pytest.mark.parametrize("host_zone", ["UTC0", "CET-1CEST"], indirect=True)
def test_uneven_minutes_need_no_zone_on_a_host_whose_offset_is_whole_hours() -> None:
    assert parse_schedule("0,10 * * * *", None) == Cron("0,10 * * * *", UTC)


@pytest.mark.parametrize(
    ("period", "reason"),
    [
        ("", "28d"),
        ("daily", "cron expression"),
        ("29d", "28d"),
        ("28d 1s", "28d"),
        ("shop/jobs/report", "first argument"),
        (None, "28d"),
        (b"0 9 * * *", "28d"),
        ("0 9 * *", "five fields"),
        ("0 0 9 * * *", "seconds"),
        ("0 0 9 ? * MON 2027", "seconds"),
        ("CRON_TZ=Europe/Berlin 0 9 * * *", "timezone"),
        ("TZ=UTC @daily", "timezone"),
        ("@reboot", "@daily"),
        ("@every 1h", "length"),
        ("0 9 * * 1", "by name"),
        ("0 9 * * mon,3", "by name"),
        ("0 9 * * */2", "by name"),
        ("0 9 1 * mon", "day or its weekday"),
        ("0 9 */2 * mon", "day or its weekday"),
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
def test_bad_period_is_refused_with_its_reason(period: object, reason: str) -> None:
    with raises(ConfigError, "period", reason):
        parse_schedule(period, "UTC")


def test_expression_whose_ticks_are_all_in_the_skipped_hour_is_refused() -> None:
    with raises(ConfigError, "period", "summer time", "America/New_York"):
        parse_schedule("*/5 2 * mar sun#2", "America/New_York")


@pytest.mark.parametrize(
    ("period", "zone", "reason"),
    [
        *((period, None, "missing") for period in ("0 9 * * *", "0 * 1 * *", "0 * * 1 *", "0 * * * mon", "@daily")),
        ("24h", "UTC", "length"),
        *(("0 * * * *", zone, "Europe/Berlin") for zone in ("", "Berlin", "Europe", "+02:00", "/UTC", "a\0", 2)),
    ],
)
def test_bad_zone_is_refused_with_its_reason(period: str, zone: object, reason: str) -> None:
    with raises(ConfigError, "timezone", reason):
        parse_schedule(period, zone)
