"""Tests that no late release ends a later use of its nonce, and that the scenes notice if one does (S20)."""

from collections import Counter

import pytest

from simulation.sim.removals import bring_back
from simulation.sim.reuse import REUSED, run_seed

SEEDS = 150


@pytest.mark.parametrize("seeds", [4, pytest.param(SEEDS, marks=pytest.mark.slow)])
def test_s20_nonces_that_are_used_again_violate_no_invariant(seeds: int) -> None:
    results = [run_seed(seed) for seed in range(seeds)]
    assert {result.seed: result.violation for result in results if result.violation} == {}
    counts = sum((result.counts for result in results), Counter())
    assert counts[REUSED] > 0


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["a release ends any term of its nonce", "a released term continues"])
def test_scenes_find_a_late_release_whose_fix_is_removed(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bring_back(fault, monkeypatch)
    violation = next(filter(None, (run_seed(seed).violation for seed in range(SEEDS))), "none")
    assert violation.startswith(("protection:", "proof:", "tokens:")), violation
