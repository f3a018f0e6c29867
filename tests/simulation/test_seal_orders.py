"""In every interleaving of L21 to L23, at most one side can elect. ``support/migration.py`` has the model."""

import pytest

from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.seals.steps import Step
from leaderlease.controller.seals.values import EndpointState
from support.migration import Exploration, Omit, Scope, settle

LONG = [pytest.mark.slow, pytest.mark.timeout(900)]
PAIRS = (("edits", "eras"), ("edits", "ghosts"), ("eras", "ghosts"))
"""All three together would need gigabytes."""


@pytest.fixture(scope="module")
def explored() -> Exploration:
    """The exploration without further events, which takes about a second."""
    return Exploration(Scope())


def test_l22_l23_two_operators_never_let_both_sides_elect(explored: Exploration) -> None:
    assert explored.violation == []
    assert {step for step in Step if step.name.startswith(("IN_", "OUT_"))} <= explored.steps
    assert {"leading"} <= {one.program for one in explored.worlds} & {one.endpoint for one in explored.worlds}


@pytest.mark.parametrize(
    "scope",
    [
        *(pytest.param(Scope(**{one: True}), id=one, marks=pytest.mark.slow) for one in ("edits", "eras")),
        *(pytest.param(Scope(**dict.fromkeys(pair, True)), id="-".join(pair), marks=LONG) for pair in PAIRS),
        pytest.param(Scope(meddling=True), id="meddling", marks=LONG),
    ],
)
def test_l21_further_events_never_let_both_sides_elect(scope: Scope) -> None:
    assert Exploration(scope).violation == []


NEEDS = {
    Omit.CLOSING_BY_ERA: Scope(eras=True),
    Omit.SAME_ORIGIN: Scope(eras=True),
    Omit.CONDITION_OF_REDECLARATION: Scope(edits=True),
    Omit.IN_4_DRY_RUN: Scope(meddling=True),
    Omit.IN_4_READ: Scope(meddling=True),
}


@pytest.mark.slow
@pytest.mark.parametrize("omit", [one for one in Omit if one not in (Omit.NOTHING, Omit.IN_2_CLOSING)])
def test_both_sides_can_elect_if_a_step_is_left_out(omit: Omit) -> None:
    assert Exploration(NEEDS.get(omit, Scope())._replace(omit=omit)).violation


@pytest.mark.slow
def test_safety_does_not_depend_on_the_write_of_step_2() -> None:
    """In needs a generation from before the seal, and the round has read one. The write is for a new era (L21)."""
    assert Exploration(Scope(omit=Omit.IN_2_CLOSING)).violation == []


def test_l22_l23_one_operator_finishes_from_every_reachable_state(explored: Exploration) -> None:
    for reached in explored.worlds:
        world = reached._replace(program="idle", endpoint="idle")
        moved, rest = settle(world, EndpointState.RUNNING)
        assert (moved.is_open, moved.is_sealed, moved.has_holder) == (True, True, False)
        assert rest.verdict is not None
        assert rest.verdict.reason is SealReason.QUORUM_ELECTS
        back, rest = settle(world, EndpointState.NONE)
        assert (back.is_open, back.is_sealed) == (False, False)
        assert rest.verdict is not None
        assert rest.verdict.reason is SealReason.API_SERVER_ELECTS
