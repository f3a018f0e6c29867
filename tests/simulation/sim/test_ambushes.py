"""Tests that faults which wait for steps of the protocol break nothing, and that they find a missing rule (K5)."""

from collections.abc import Iterator

import pytest

from leaderlease.node.engine.core.client_session import Session
from leaderlease.node.engine.lease import attempts
from simulation.sim.ambushes import BEGINNINGS
from simulation.sim.plan import AMBUSH_EVERY, AMBUSH_FROM, make_plan
from simulation.sim.reaching import assert_reaches
from simulation.sim.world import Result, World

SEEDS_MAX = 200
"""A test runs up to this many seeds with ambushes, so it depends on no particular one."""


def _runs() -> Iterator[Result]:
    plans = map(make_plan, range(AMBUSH_FROM, AMBUSH_FROM + AMBUSH_EVERY * SEEDS_MAX))
    return (World(plan).run() for plan in plans if plan.has_ambushes)


@pytest.mark.slow
def test_ambush_at_each_step_violates_no_invariant() -> None:
    assert_reaches(_runs(), {f"ambush: {step}" for step in BEGINNINGS})


@pytest.mark.slow
def test_checker_detects_a_late_grant_that_is_confirmed_under_an_earlier_epoch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attempts, "_may_confirm", lambda context, candidate: context.remaining_ms != 0)
    # The grant needs running timers. The keepalive of a client that was paused does not restart them (S4).
    monkeypatch.setattr(Session, "lapsed", lambda session, now_ms: {})
    assert any(result.violation.startswith("protection") for result in _runs())
