"""Keys under contention with random delays, stalls and timeouts, and without a fault.

``SIM_FIRST`` sets the first new seed (default: random). To replay one seed with its log, add it to ``SEEDS``.
"""

import logging

import pytest

from leaderlease.client.core.campaign import Campaign
from simulation.sets.new_seeds import events_of_new_seeds
from simulation.sets.starved import run_seed
from support.checkers.history import Violation

SEEDS = (8, 9)
NEW_SEEDS = 100
FEW = 20
EVENTS = {"contest won", "waiter timed out", "other node asked"}


@pytest.mark.parametrize("seed", SEEDS)
def test_no_key_stays_held_on_starved_machines(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "simulation")
    run_seed(seed)


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_new_seeds_on_starved_machines_leave_no_key_held(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, "leaderlease")
    assert not EVENTS - events_of_new_seeds(run_seed, NEW_SEEDS)


@pytest.mark.slow
def test_key_stays_held_on_starved_machines_if_holders_release_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Campaign, "may_strand", False)
    with pytest.raises(Violation, match=r"^stranded: .* which has released it"):
        list(map(run_seed, range(FEW)))
