"""Tests for deciding, from measured process pauses, whether a lost lease violates the availability guarantee."""

import math
from dataclasses import replace

import pytest

from support.checkers.history import Violation
from support.losses import lost_at_ms, weigh
from support.promise import Down, Holding, Members, Pause, Surroundings, Timing, Trouble
from support.witness import MACHINE, Readiness

LOST = Holding("app", "shop/a", Timing(3_000), 0, 20_000, is_lost=True)


def around(*troubles: Trouble) -> Surroundings:
    return Surroundings([Members(("n0", "n1", "n2"))], [Down("n0", 18_000), *troubles])


@pytest.mark.parametrize(
    "pause", [Pause("app", 19_000, 19_100), Pause("other", 18_000, 20_000), Pause("app", 10_000, 12_000)]
)
def test_lease_loss_is_a_violation_if_the_recorded_pause_cannot_explain_it(pause: Pause) -> None:
    with pytest.raises(Violation, match="shop/a"):
        weigh([LOST], around(pause)).check(covered_min=0.01)


@pytest.mark.parametrize("who", ["app", "n1", MACHINE])
def test_lease_loss_during_long_pause_is_not_a_violation(who: str) -> None:
    losses = weigh([LOST], around(Pause(who, 19_000, 25_000)))
    assert (losses.broken, losses.excused, losses.longest_pause_ms) == ([], [LOST], 6_000)


def test_check_fails_if_ten_leases_are_lost_and_no_member_was_observed() -> None:
    lost = [replace(LOST, lease=f"shop/{number}") for number in range(10)]
    with pytest.raises(Violation, match="covered 0%"):
        weigh(lost, Surroundings([])).check(covered_min=0.01)


def test_check_fails_if_no_lease_was_held() -> None:
    with pytest.raises(Violation, match="covered 0%"):
        weigh([], around()).check(covered_min=0.01)


def test_check_passes_only_if_the_guarantee_covered_enough_of_the_held_time() -> None:
    """The majority is down for the second half of the time."""
    losses = weigh([LOST], around(Down("n1", 10_000), Down("n2", 10_000)))
    losses.check(covered_min=0.3)
    with pytest.raises(Violation, match="at least 70%"):
        losses.check(covered_min=0.7)


def test_lease_counts_as_lost_no_later_than_the_time_its_holder_must_stop_work() -> None:
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=9_000) == pytest.approx(2_337, abs=1)
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=1_000) == 1_000


def test_unready_node_is_counted_as_down_if_it_restarted_but_not_if_it_kept_running() -> None:
    answers = [0, 7, 0, 7, 0, 8, 8]
    readiness = Readiness("n0", iter(answers).__next__)
    for _ in answers:
        readiness.look()
    before, between, after = readiness.downs()
    assert (before.since_ms, after.until_ms) == (-math.inf, math.inf)
    assert before.until_ms <= between.since_ms <= between.until_ms <= after.since_ms
