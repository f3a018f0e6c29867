"""With one bad node, every call has the result and the effect that it has on a healthy quorum, and is hardly later.

To run one cell: ``CELL=answer,one-address pytest tests/simulation/one_bad_node -k "release_lock-frozen"``.
"""

import functools
from itertools import product

import pytest

from leaderlease import OutcomeUnknown
from simulation.one_bad_node.cells import (
    FAULTS,
    HEALTHY,
    LINK_FAULTS,
    LONG_AGO,
    ONE_ADDRESS,
    Fault,
    Outcome,
    cells,
    play,
)
from simulation.one_bad_node.rows import ROWS
from support.tables import first_in_ci

SHORT_CASE = ("verify_new_lock", "no-link-to-2")
UNROUTABLE = [
    (name, "no-link-to-2") for name in ("step_down_any_term", "step_down_with_term", "step_down_obeyed_at_once")
]
"""Only the caller's node passes on a request to step down, so it needs a link to the holder's node."""
LINK_CASES = [SHORT_CASE, *(case for case in product(ROWS, LINK_FAULTS) if case not in (SHORT_CASE, *UNROUTABLE))]


@functools.cache
def healthy(name: str) -> Outcome:
    """Return the outcome of a row on a healthy quorum."""
    return play(ROWS[name].play)


def difference(found: Outcome, wanted: Outcome, fault: Fault) -> str:
    """Return how an outcome differs from the healthy one, or an empty string."""
    if found.result != wanted.result:
        return f"the result is {found.result} after {found.took_s:.2f} s, not {wanted.result}"
    if found.took_s > wanted.took_s + fault.delay_s:
        return f"it took {found.took_s:.2f} s, not {wanted.took_s:.2f} s"
    if found.effect != wanted.effect:
        return f"the effect is {found.effect}, not {wanted.effect}"
    if found.final_effect != wanted.final_effect:
        return f"after the recovery, the effect is {found.final_effect}, not {wanted.final_effect}"
    return ""


@pytest.mark.parametrize("name", ROWS)
def test_call_on_a_healthy_quorum(name: str) -> None:
    """Neither the moment nor the route changes the outcome, so one healthy run can judge all cells."""
    assert healthy(name).result == ROWS[name].result
    assert not difference(play(ROWS[name].play, HEALTHY, LONG_AGO, ONE_ADDRESS), healthy(name), HEALTHY)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", ROWS)
def test_call_with_one_bad_node(name: str, fault: str) -> None:
    check_cells(name, fault, FAULTS[fault])


@pytest.mark.parametrize(("name", "fault"), first_in_ci(LINK_CASES))
def test_call_with_one_link_down(name: str, fault: str) -> None:
    check_cells(name, fault, LINK_FAULTS[fault])


@pytest.mark.slow
@pytest.mark.parametrize(("name", "fault"), UNROUTABLE)
def test_step_down_has_an_unknown_outcome_without_a_link_to_the_holders_node(name: str, fault: str) -> None:
    assert play(ROWS[name].play, LINK_FAULTS[fault]).result is OutcomeUnknown


def check_cells(name: str, fault_name: str, fault: Fault) -> None:
    """Fail with every cell of a row and a fault that differs from the healthy outcome."""
    failures = []
    for moment, route in cells(fault, healthy(name)):
        cell = f"{name}-{fault_name} CELL={moment},{route}"
        try:
            found = play(ROWS[name].play, fault, moment, route)
        except Exception as error:
            error.add_note(cell)
            raise
        if text := difference(found, healthy(name), fault):
            failures.append(f"{cell}: {text}")
    if failures:
        pytest.fail("\n".join(failures), pytrace=False)
