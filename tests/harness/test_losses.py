"""Tests for deciding, from measured process pauses, whether a lost lease violates the availability guarantee."""

import math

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
def test_lease_loss_is_violation_if_pause_was_short_unrelated_or_long_ago(pause: Pause) -> None:
    with pytest.raises(Violation, match="shop/a"):
        weigh([LOST], around(pause)).check()


@pytest.mark.parametrize("who", ["app", "n1", MACHINE])
def test_lease_loss_during_long_pause_is_not_a_violation(who: str) -> None:
    losses = weigh([LOST], around(Pause(who, 19_000, 25_000)))
    assert (losses.broken, losses.excused, losses.longest_pause_ms) == ([], [LOST], 6_000)


def test_run_is_reported_as_not_tested_if_availability_guarantee_never_applied() -> None:
    assert "NOT TESTED" in str(weigh([LOST], around(Down("n1", 0), Down("n2", 0))))
    assert "NOT TESTED" not in str(weigh([LOST], around()))


def test_lease_counts_as_lost_at_soft_deadline_unless_holder_detected_loss_earlier() -> None:
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=9_000) == pytest.approx(2_337, abs=1)
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=1_000) == 1_000


def test_node_counts_as_down_between_restarts_but_not_while_briefly_unready() -> None:
    answers = [0, 7, 0, 7, 0, 8, 8]
    readiness = Readiness("n0", iter(answers).__next__)
    for _ in answers:
        readiness.look()
    before, between, after = readiness.downs()
    assert (before.since_ms, after.until_ms) == (-math.inf, math.inf)
    assert before.until_ms <= between.since_ms <= between.until_ms <= after.since_ms
