"""Losses of real processes are judged by the promise, with the pauses that were measured around them."""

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
def test_a_pause_that_is_short_or_foreign_or_long_over_excuses_nothing(pause: Pause) -> None:
    with pytest.raises(Violation, match="shop/a"):
        weigh([LOST], around(pause)).check()


@pytest.mark.parametrize("who", ["app", "n1", MACHINE])
def test_a_long_pause_excuses_a_loss_even_if_it_ends_later(who: str) -> None:
    losses = weigh([LOST], around(Pause(who, 19_000, 25_000)))
    assert (losses.broken, losses.excused, losses.longest_pause_ms) == ([], [LOST], 6_000)


def test_a_run_that_the_promise_never_covered_says_so() -> None:
    assert "NOT TESTED" in str(weigh([LOST], around(Down("n1", 0), Down("n2", 0))))
    assert "NOT TESTED" not in str(weigh([LOST], around()))


def test_a_loss_counts_at_the_soft_deadline_unless_it_was_noticed_before() -> None:
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=9_000) == pytest.approx(2_337, abs=1)
    assert lost_at_ms(Timing(3_000), valid_until_ms=2_937, noticed_ms=1_000) == 1_000


def test_a_node_is_down_only_between_its_processes() -> None:
    answers = [0, 7, 0, 7, 0, 8, 8]
    readiness = Readiness("n0", iter(answers).__next__)
    for _ in answers:
        readiness.look()
    before, between, after = readiness.downs()
    assert (before.since_ms, after.until_ms) == (-math.inf, math.inf)
    assert before.until_ms <= between.since_ms <= between.until_ms <= after.since_ms
