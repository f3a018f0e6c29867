"""The ticks of a cron expression when the clocks change."""

from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.client.core.cron_times import ticks_around

HOUR_S, DAY_S = 3_600, 86_400


def change(zone: str, time: str) -> tuple[ZoneInfo, int]:
    return ZoneInfo(zone), int(datetime.fromisoformat(time).timestamp())


CHANGES = {
    "2:00 to 3:00": change("Europe/Berlin", "2027-03-28 03:00+02"),
    "3:00 to 2:00": change("Europe/Berlin", "2027-10-31 02:00+01"),
    "2:00 to 2:30": change("Australia/Lord_Howe", "2027-10-03 02:30+11"),
    "2:00 to 1:30": change("Australia/Lord_Howe", "2027-04-04 01:30+10:30"),
    "0:00 to 1:00": change("America/Santiago", "2027-09-05 01:00-03"),
    "0:00 to 23:00": change("America/Santiago", "2027-04-03 23:00-04"),
    "1:00 to 3:00": change("Antarctica/Troll", "2027-03-28 03:00+02"),
    "3:00 to 1:00": change("Antarctica/Troll", "2027-10-31 01:00Z"),
}


def ticks_between(expression: str, zone: ZoneInfo, first_s: int, last_s: int) -> list[int]:
    ticks, tick_s = [], first_s - 1
    while (tick_s := ticks_around(expression, zone, tick_s)[1]) <= last_s:
        ticks.append(tick_s)
    return ticks


def shown_ticks(expression: str, clocks: str, hours: float) -> str:
    """Return the local times of the ticks within some hours of a change. A second occurrence has a prime."""
    zone, change_s = CHANGES[clocks]
    ticks = ticks_between(expression, zone, change_s - int(hours * HOUR_S), change_s + int(hours * HOUR_S))
    times = (datetime.fromtimestamp(tick_s, zone) for tick_s in ticks)
    return " ".join(f"{time.hour}:{time.minute:02}" + "'" * time.fold for time in times)


@pytest.mark.parametrize(
    ("expression", "clocks", "ticks"),
    [
        ("30 2 * * *", "2:00 to 3:00", "3:00"),
        ("30 2 * mar sun", "2:00 to 3:00", "3:00"),
        ("15,45 2 * * *", "2:00 to 3:00", "3:00 3:45"),
        ("30 2,3 * * *", "2:00 to 3:00", "3:00 3:30"),
        ("0 2,3 * * *", "2:00 to 3:00", "3:00"),  # One instant is one tick.
        ("30 2 * * *", "3:00 to 2:00", "2:30"),
        ("0,30 2 * * *", "3:00 to 2:00", "2:00 2:30"),
        ("0 2,3 * * *", "3:00 to 2:00", "2:00 3:00"),
        ("0 2,9,10,17 * * *", "3:00 to 2:00", "17:00 2:00 9:00 10:00"),
        ("15 2 * * *", "2:00 to 2:30", "2:30"),
        ("0 9 * * *", "2:00 to 2:30", "9:00"),
        ("45 1 * * *", "2:00 to 1:30", "1:45"),
        ("0 0 * * sun", "0:00 to 1:00", "1:00"),
        ("30 23 * * sat", "0:00 to 23:00", "23:30"),
        ("30 1 * * *", "1:00 to 3:00", "3:00"),
        ("30 1 * * *", "3:00 to 1:00", "1:30"),
    ],
)
def test_fixed_time_has_one_tick_on_the_day_of_a_change(expression: str, clocks: str, ticks: str) -> None:
    assert shown_ticks(expression, clocks, 12) == ticks


@pytest.mark.parametrize(
    ("expression", "clocks", "hours", "ticks"),
    [
        ("0 */2 * * *", "2:00 to 3:00", 3, "0:00 3:00 4:00 6:00"),
        ("30 */2 * * *", "2:00 to 3:00", 2, "0:30 3:00 4:30"),
        ("30 * * * *", "2:00 to 3:00", 1, "1:30 3:30"),
        ("30 0-5 * * *", "2:00 to 3:00", 1, "1:30 3:30"),
        ("*/20 0-2 * * *", "2:00 to 3:00", 1, "1:00 1:20 1:40 3:00 3:20 3:40"),
        ("0,15,30,45 0-5 * * *", "3:00 to 2:00", 0.75, "2:15 2:30 2:45 2:00' 2:15' 2:30' 2:45'"),
        ("30 1-3 * * *", "3:00 to 2:00", 2, "1:30 2:30 2:30' 3:30"),
        ("0 */2 * * *", "3:00 to 2:00", 3, "0:00 2:00 2:00' 4:00"),
        ("0 2,8,14,20 * * *", "3:00 to 2:00", 7, "20:00 2:00 2:00' 8:00"),
        ("0 * * * *", "2:00 to 2:30", 1.5, "1:00 2:30 3:00 4:00"),
        ("*/20 * * * *", "2:00 to 2:30", 0.5, "1:40 2:30 2:40 3:00"),
        ("0 */2 * * *", "2:00 to 2:30", 4, "22:00 0:00 2:30 4:00 6:00"),
        ("45 * * * *", "2:00 to 1:30", 1.5, "0:45 1:45 1:45' 2:45"),
        ("0 */2 * * *", "2:00 to 1:30", 3, "0:00 2:00 4:00"),
        ("0 */6 * * *", "0:00 to 1:00", 6, "18:00 1:00 6:00"),
        ("*/30 * * * sat", "0:00 to 23:00", 1, "23:00 23:30 23:00' 23:30'"),
        ("0 * * * *", "1:00 to 3:00", 1, "0:00 3:00 4:00"),
        ("0 * * * *", "3:00 to 1:00", 2, "1:00 2:00 1:00' 2:00' 3:00"),
    ],
)
def test_frequent_job_keeps_its_pace_through_a_change(expression: str, clocks: str, hours: float, ticks: str) -> None:
    assert shown_ticks(expression, clocks, hours) == ticks


def test_expression_whose_times_are_skipped_in_every_year_has_ticks() -> None:
    zone, change_s = change("America/New_York", "2027-03-14 03:00-04")
    _, next_year_s = change("America/New_York", "2028-03-12 03:00-04")
    assert ticks_around("*/5 2 * mar sun#2", zone, change_s + DAY_S) == (change_s + 55 * 60, next_year_s)


def field(values: range, *forms: str) -> st.SearchStrategy[str]:
    lists = st.lists(st.sampled_from(values).map(str), min_size=1, max_size=4).map(",".join)
    return lists | st.sampled_from(forms)


@given(
    minute=field(range(60), "*/15", "*/20", "*/7"),
    hour=field(range(5), "*", "*/2", "*/3", "0-5", "23", "22-23", "0,23", "2,14"),
    weekday=st.sampled_from(["*", "sat", "sun"]),
    clocks=st.sampled_from(list(CHANGES)),
)
def test_ticks_are_the_same_from_any_time(minute: str, hour: str, weekday: str, clocks: str) -> None:
    expression, (zone, change_s) = f"{minute} {hour} * * {weekday}", CHANGES[clocks]
    first_s, _ = ticks_around(expression, zone, change_s - 3 * HOUR_S)
    _, last_s = ticks_around(expression, zone, change_s + 3 * HOUR_S)
    ticks = ticks_between(expression, zone, first_s, last_s)
    assert (ticks[0], ticks[-1]) == (first_s, last_s)
    for start_s, end_s in pairwise(ticks):
        for now_s in (start_s, (start_s + end_s) // 2, end_s - 1, change_s - 1, change_s, change_s + DAY_S):
            if start_s <= now_s < end_s:
                assert ticks_around(expression, zone, now_s) == (start_s, end_s)


def test_jobs_with_one_expression_share_the_search() -> None:
    zone, change_s = CHANGES["3:00 to 2:00"]
    assert ticks_around("* * * * *", zone, change_s) is ticks_around("* * * * *", ZoneInfo(zone.key), change_s)
