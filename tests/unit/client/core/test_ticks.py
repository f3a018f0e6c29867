"""To which tick of a cron expression a call belongs, and how long it waits."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from leaderlease.client.core.ticks import Cron, Length

DAY_S = 86_400
BERLIN = "Europe/Berlin"


def unix(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


MONDAY_S = unix("2027-01-04 00:00Z")


@pytest.mark.parametrize(
    ("expression", "gap_s", "early_s"),
    [("* * * * *", 60, 6), ("0,55 * * * *", 300, 30), ("0,5 * * * *", 3_300, 60), ("0 0 * * mon", 7 * DAY_S, 60)],
)
def test_call_may_be_early_for_a_tick_by_a_tenth_of_the_gap_before_it_and_by_at_most_60_s(expression, gap_s, early_s):
    offsets_s = (-early_s - 0.001, -early_s, -0.5, 0, 0.5, 50)
    found = [Cron(expression, UTC).tick_at(MONDAY_S + offset_s).start_s - MONDAY_S for offset_s in offsets_s]
    assert found == [-gap_s, 0, 0, 0, 0, 0]


@pytest.mark.parametrize(
    ("schedule", "late_s", "wait_s", "trying_s"),
    [
        (Cron("* * * * *", UTC), -5, 62, 62),
        (Cron("* * * * *", UTC), 53, 4, 4),
        (Cron("0 0 * * mon", UTC), 0, DAY_S, DAY_S),
        (Length(1), 0, 1, 0.5),
        (Length(60), 50, 60, 57),
        (Length(7 * DAY_S), 0, DAY_S, 7 * DAY_S - 3),
    ],
)
def test_call_waits_until_3_s_before_the_next_tick_and_for_at_most_a_day(schedule, late_s, wait_s, trying_s) -> None:
    tick = schedule.tick_at(MONDAY_S + late_s)
    assert (tick.wait_s, tick.trying_s) == (wait_s, trying_s)


@pytest.mark.parametrize(
    ("expression", "zone", "call", "tick"),
    [
        ("30 2 * * *", BERLIN, "2027-03-28 03:00+02", "2027-03-28 03:00+02"),
        ("30 2 * * *", BERLIN, "2027-03-28 03:30+02", "2027-03-28 03:00+02"),
        ("30 2 * * *", BERLIN, "2027-10-31 02:10+01", "2027-10-31 02:30+02"),
        ("30 2 * * *", BERLIN, "2027-10-31 02:30+01", "2027-10-31 02:30+02"),
        ("30 * * * *", BERLIN, "2027-10-31 02:30+01", "2027-10-31 02:30+01"),
        ("*/15 * * * sat", "America/Santiago", "2027-04-04 09:00-04", "2027-04-03 23:45-04"),
    ],
)
def test_tick_when_the_clocks_change(expression: str, zone: str, call: str, tick: str) -> None:
    assert Cron(expression, ZoneInfo(zone)).tick_at(unix(call)).start_s == unix(tick)


@pytest.mark.parametrize("schedule", [Cron("* * * * *", UTC), Length(60)])
def test_tick_begins_at_its_whole_second(schedule: Cron | Length) -> None:
    assert schedule.around(MONDAY_S - 0.001) == (MONDAY_S - 60, MONDAY_S)
    assert schedule.around(MONDAY_S) == schedule.around(MONDAY_S + 59.999) == (MONDAY_S, MONDAY_S + 60)
