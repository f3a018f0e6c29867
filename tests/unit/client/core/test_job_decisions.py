"""Which period a call of a scheduled job belongs to, and what its record allows."""

from itertools import pairwise

import pytest

from leaderlease.client.core.job_decisions import Period
from leaderlease.client.core.ticks import Length
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED, JobRecord

DAY_S = 86_400
MIDNIGHT_S = 20_000 * DAY_S
PERIOD = Period(600, 3)


@pytest.mark.parametrize(("length_s", "early_s"), [(1, 0.1), (10, 1), (49, 4.9), (50, 5), (60, 5), (DAY_S, 5)])
def test_call_may_be_early_by_a_tenth_of_the_period_and_by_at_most_5_s(length_s: int, early_s: float) -> None:
    start_s = MIDNIGHT_S - MIDNIGHT_S % length_s
    offsets_s = (-early_s - 0.002, -early_s + 0.002, 0, length_s - early_s - 0.002, length_s - early_s + 0.002)
    found = [Length(length_s).tick_at(start_s + offset_s).start_s - start_s for offset_s in offsets_s]
    assert found == [-length_s, 0, 0, 0, length_s]


def test_periods_count_from_the_unix_epoch_even_if_they_do_not_divide_a_day() -> None:
    assert Length(DAY_S).tick_at(MIDNIGHT_S + 4 * 3_600).start_s == MIDNIGHT_S
    assert Length(7 * 3_600).tick_at(DAY_S).start_s == 21 * 3_600


@pytest.mark.parametrize("length_ms", [1_000, 1_001, 1_100, 1_500, 1_999, 2_500, 59_999])
def test_periods_with_a_fraction_of_a_second_have_different_starts_and_do_not_drift(length_ms: int) -> None:
    first = MIDNIGHT_S * 1_000 // length_ms
    ticks_ms = [number * length_ms for number in range(first, first + 1_100)]
    starts_s = [Length(length_ms / 1_000).tick_at(tick_ms / 1_000).start_s for tick_ms in ticks_ms]
    assert starts_s == [tick_ms // 1_000 for tick_ms in ticks_ms]
    assert all(before < after for before, after in pairwise(starts_s))


@pytest.mark.parametrize(
    ("record", "step", "step_at_most_once"),
    [
        (JobRecord(), 1, 1),
        (JobRecord(540, 2), 1, 1),
        (JobRecord(540, 3), 1, 1),
        (JobRecord(540, SUCCEEDED), 1, 1),
        (JobRecord(600, 1), 2, None),
        (JobRecord(600, 2), 3, None),
        (JobRecord(600, 3), None, None),
        (JobRecord(600, FAILED), None, None),
        (JobRecord(600, SUCCEEDED), None, None),
        (JobRecord(601, 1), None, None),
    ],
)
def test_j2_next_start_follows_the_record_up_to_the_limit(
    record: JobRecord, step: int | None, step_at_most_once: int | None
) -> None:
    assert Period.of(Length(60).tick_at(600)).next_start(record) == step
    assert Period.of(Length(60).tick_at(600), at_most_once=True).next_start(record) == step_at_most_once


@pytest.mark.parametrize(
    ("record", "is_over"),
    [
        (JobRecord(), False),
        (JobRecord(540, SUCCEEDED), False),
        (JobRecord(600, 3), False),
        (JobRecord(600, FAILED), True),
        (JobRecord(600, SUCCEEDED), True),
        (JobRecord(601, 1), True),
    ],
)
def test_j3_period_is_over_after_a_result_or_a_later_start(record: JobRecord, is_over: bool) -> None:
    assert PERIOD.is_over(record) == is_over


def test_j2_own_start_is_exactly_the_period_and_the_step() -> None:
    assert PERIOD.is_own_start(JobRecord(600, 2, succeeded_s=545), 2)
    others = (JobRecord(600, 1), JobRecord(600, 3), JobRecord(600, FAILED), JobRecord(540, 2), JobRecord(660, 2))
    assert [other for other in others if PERIOD.is_own_start(other, 2)] == []


@pytest.mark.parametrize(
    ("record", "lacks"),
    [
        (JobRecord(600, 3), True),
        (JobRecord(600, FAILED), True),
        (JobRecord(600, SUCCEEDED), False),
        (JobRecord(660, FAILED), False),
    ],
)
def test_skipped_call_lacks_a_success_only_in_its_own_period(record: JobRecord, lacks: bool) -> None:
    assert PERIOD.lacks_success(record) == lacks
