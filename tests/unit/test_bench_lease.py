"""How bench/lease.py turns the steps of its workers into figures."""

import pytest
from lease import Step, late_writes, seconds_without_leader


def step(pod: str, began_ms: float, version: int = 0, error: str = "") -> Step:
    return Step(pod, term=0, began_ms=began_ms, ended_ms=began_ms + 100, version=version, error=error)


def test_every_change_of_the_leader_counts_but_only_long_pauses_of_one_pod() -> None:
    steps = [step("a", 0), step("a", 200), step("b", 350), step("b", 2_450)]
    assert seconds_without_leader(steps, since_ms=0) == pytest.approx(0.05 + 2)


def test_gap_that_ended_before_the_fault_does_not_count() -> None:
    steps = [step("a", 0), step("b", 5_000), step("c", 8_100)]
    assert seconds_without_leader(steps, since_ms=6_000) == pytest.approx(3)


def test_stored_and_refused_writes_of_a_woken_leader_are_counted_apart() -> None:
    frozen_in_a_step = Step("a", term=0, began_ms=100, ended_ms=9_010, version=3)
    steps = [step("a", 0, 1), frozen_in_a_step, step("b", 4_000, 2), step("a", 9_010, 4), step("a", 9_110, error="no")]
    assert late_writes(steps, frozen="a", woken_ms=9_000) == (2, 1)


def test_trial_fails_if_nobody_took_over_from_the_frozen_leader() -> None:
    with pytest.raises(AssertionError, match="nobody wrote while a was frozen"):
        late_writes([step("b", 0, 1), step("a", 200, 2), step("a", 9_000, 3)], frozen="a", woken_ms=9_000)
