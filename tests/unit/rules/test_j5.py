"""J5: which tick is due, if LeaderLease owns the schedule."""

import math
import random
from datetime import UTC

import pytest

from leaderlease.client.core.due_ticks import Plan, due_tick, first_missed
from leaderlease.client.core.ticks import Cron, Length
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED, JobRecord

MINUTES = Length(60)
NEW = JobRecord()
CASES = {
    # The ticks are at 540, 600 and 660. Each row has the record, the time, since when the caller has the job, and the
    # tick that is due.
    "before the tick": (JobRecord(540, SUCCEEDED), 599.999, 0, None),
    "at the tick": (JobRecord(540, SUCCEEDED), 600, 0, 600),
    "first tick of this process": (NEW, 610, 600, 600),
    "new job": (NEW, 610, 600.001, None),
    "added elsewhere before the tick": (JobRecord(added_s=600), 610, 605, 600),
    "added elsewhere after the tick": (JobRecord(added_s=601), 610, 605, None),
    "a younger replica has read first": (JobRecord(added_s=605), 610, 590, 600),
    "a clock that is ahead has read first": (JobRecord(added_s=890), 610, 590, 600),
    "missed tick": (JobRecord(540, SUCCEEDED), 650, 650, 600),
    "only the latest of many": (JobRecord(60, FAILED), 650, 650, 600),
    "moved time": (JobRecord(570, SUCCEEDED), 650, 610, None),
    "next tick of a moved time": (JobRecord(570, SUCCEEDED), 660, 610, 660),
    "succeeded": (JobRecord(600, SUCCEEDED), 610, 0, None),
    "failed": (JobRecord(600, FAILED), 610, 0, None),
    "unfinished": (JobRecord(600, 2), 659, 659, 600),
    "no start left": (JobRecord(600, 3), 610, 0, None),
    "a newer tick has come": (JobRecord(600, 1), 660, 0, 660),
    "unfinished under another schedule": (JobRecord(630, 1), 640, 640, 630),
    "finished under another schedule": (JobRecord(630, SUCCEEDED), 640, 0, None),
    "started by a clock that is ahead": (JobRecord(660, 1), 659, 0, None),
}


@pytest.mark.parametrize(("record", "now_s", "since_s", "tick_s"), CASES.values(), ids=CASES)
def test_j5_due_tick(record, now_s, since_s, tick_s) -> None:
    assert due_tick(Plan(MINUTES), record, now_s=now_s, since_s=since_s) == tick_s


@pytest.mark.parametrize("record", [JobRecord(540, SUCCEEDED), JobRecord(600, 1)])
def test_j5_nothing_starts_later_than_max_delay(record) -> None:
    plan = Plan(MINUTES, max_delay_s=10)
    assert [due_tick(plan, record, now_s=now_s, since_s=0) for now_s in (610, 610.001)] == [600, None]


def test_j5_job_that_starts_at_most_once_is_not_taken_over() -> None:
    assert due_tick(Plan(MINUTES, starts_max=1), JobRecord(600, 1), now_s=610, since_s=0) is None


@pytest.mark.parametrize(
    ("record", "missed_s"),
    [
        (NEW, None),
        (JobRecord(540, 1), None),
        (JobRecord(480, SUCCEEDED), 540),
        (JobRecord(added_s=540), 540),
        (JobRecord(added_s=541), None),
    ],
)
def test_j5_gap_begins_at_the_first_tick_after_the_record(record, missed_s) -> None:
    assert first_missed(MINUTES, record, before_s=600) == missed_s


SCHEDULES = {
    Length(7): range(0, 4_000, 7),
    Length(2.5): [math.floor(2.5 * number) for number in range(1_600)],
    Cron("0,1,5,30 * * * *", UTC): [0, 60, 300, 1_800, 3_600, 3_660, 3_900],
}


@pytest.mark.parametrize("seed", range(30))
def test_j5_replicas_that_come_and_go_start_what_a_list_of_ticks_says(seed: int) -> None:
    """The model keeps every tick with its starts, where the product has only the latest record."""
    chance = random.Random(seed)
    schedule, ticks = chance.choice(list(SCHEDULES.items()))
    plan = Plan(schedule, chance.choice((math.inf, 2, 40)), chance.choice((1, 3)))
    added_s = now_s = chance.uniform(61, 200)
    record, replicas = JobRecord(added_s=math.ceil(added_s)), [added_s] * 3
    starts, results = dict.fromkeys(ticks, 0), set()
    while (now_s := now_s + chance.expovariate(1 / chance.choice((0.5, 3, 60)))) < ticks[-1]:
        if chance.random() < 0.2:
            replicas[chance.randrange(3)] = now_s
        latest_s = max(tick_s for tick_s in ticks if tick_s <= now_s)
        is_open = latest_s not in results and starts[latest_s] < plan.starts_max
        is_due = is_open and latest_s >= added_s and now_s - latest_s <= plan.max_delay_s
        assert due_tick(plan, record, now_s=now_s, since_s=chance.choice(replicas)) == (latest_s if is_due else None)
        if is_due and chance.random() < 0.8:
            starts[latest_s] += 1
            record = JobRecord(latest_s, chance.choice((starts[latest_s], starts[latest_s], FAILED, SUCCEEDED)))
            if record.has_result:
                results.add(latest_s)
