"""With a fix removed, random seeds find its fault. ``-s`` shows how many seeds each takes."""

from collections.abc import Callable

import pytest

from simulation.sets import world as sets
from simulation.sim.plan import CALLS_DIGIT, CALLS_FROM, SLOW_EVERY, SLOW_FROM, SLOW_REST
from simulation.sim.removals import REMOVALS, bring_back
from simulation.sim.swarm import run_seed
from support.checkers.history import Violation
from support.tables import first_in_ci

SEEDS_MAX = 200
"""A test runs up to this many seeds, so it depends on no particular one."""


def calls(number: int) -> str:
    """Return the violation in one of the simulator's seeds with many calls."""
    return run_seed(CALLS_FROM + CALLS_DIGIT + 10 * number).violation


def slow(number: int) -> str:
    """Return the violation in one of the simulator's seeds whose nodes are far apart."""
    return run_seed(SLOW_FROM + SLOW_REST + SLOW_EVERY * number).violation


def keys(number: int) -> str:
    """Return the violation in a seed of the simulation of sets."""
    try:
        sets.run_seed(number)
    except Violation as violation:
        return str(violation)
    return ""


@pytest.mark.timeout(3_600)
@pytest.mark.parametrize(
    ("fault", "run", "check"),
    first_in_ci(
        [
            ("verify says no while members disagree", calls, "answer"),
            ("a view keeps a holder that was never chosen", calls, "view"),
            ("an outbid candidate waits for no round trip", slow, "election"),
            ("a try without a majority releases nothing", keys, "stranded"),
            ("a waiter that times out only cancels", keys, "stranded"),
            ("a request stays at the node that its client has left", keys, "stranded"),
        ]
    ),
)
def test_random_seeds_find_a_fault_whose_fix_is_removed(
    fault: str, run: Callable[[int], str], check: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bring_back(fault, monkeypatch)
    for number in range(SEEDS_MAX):
        if violation := run(number):
            print(f"{fault}: found by seed {number + 1} of its kind")
            assert violation.startswith(f"{check}:"), violation
            return
    pytest.fail(f"{SEEDS_MAX} seeds found nothing")


@pytest.mark.parametrize("fault", REMOVALS)
def test_removal_applies_to_the_product(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before = [getattr(edit.owner, edit.function) for edit in REMOVALS[fault]]
    bring_back(fault, monkeypatch)
    assert not {*before} & {getattr(edit.owner, edit.function) for edit in REMOVALS[fault]}
