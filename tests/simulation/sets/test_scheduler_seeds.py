"""``Jobs`` under cuts, restarts, changes of members, rollouts, kills and wrong clocks (J5).

``SIM_FIRST`` sets the first new seed (default: random). To replay one seed with its log, add it to ``SEEDS``.
"""

import logging
from typing import Any

import pytest

from leaderlease.client.core.due_ticks import Plan
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs.agenda import Agenda
from simulation.sets.new_seeds import events_of_new_seeds
from simulation.sets.schedulers import run_seed
from support.checkers.history import Violation

SEEDS = (0,)
NEW_SEEDS = 60
FEW = 40
EVENTS = {
    *("run 1", "run 2", "made up", "success", "failure", "interruption"),
    *("replica replaced", "replica killed", "replica cut off", "clock set"),
    *("node killed", "node cut off", "node frozen", "all nodes apart", "compacted", "member added"),
}


@pytest.mark.parametrize("seed", SEEDS)
def test_schedulers_start_each_tick_only_as_its_plan_allows(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "simulation")
    assert run_seed(seed).seen["run 1"]


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_new_seeds_of_schedulers_violate_no_rule_and_reach_every_event(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, "leaderlease")
    assert not EVENTS - events_of_new_seeds(run_seed, NEW_SEEDS)


def a_second_early(agenda: Agenda, now_s: Any = Agenda.now_s) -> float:
    return now_s(agenda) + 1


def every_other_tick(length: Length, now_s: float, around: Any = Length.around) -> tuple[int, int]:
    return around(Length(length.length_s * (2 if length.length_s < 60 else 1)), now_s)


BROKEN: dict[str, tuple[Any, str, Any]] = {
    "early": (Agenda, "now_s", a_second_early),
    "late": (Plan, "is_in_time", lambda plan, tick_s, now_s: tick_s <= now_s),
    "made up": (Plan, "is_in_time", lambda plan, tick_s, now_s: 0 <= now_s - tick_s <= 2),
    "progress": (Length, "around", every_other_tick),
}
"""For each check that the simulation of records lacks, a change of the product that it must notice."""


@pytest.mark.slow
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("check", BROKEN)
def test_check_of_schedulers_fails_for_a_broken_product(check: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BROKEN[check])
    with pytest.raises(Violation, match=f"^{check}:"):
        list(map(run_seed, range(FEW)))
