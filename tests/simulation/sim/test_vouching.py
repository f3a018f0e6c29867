"""Tests for the checker that detects when a node's keepalive reply confirms a failed renewal."""

import pytest

from leaderlease.node.engine.grants.renewals import PendingKeepAlive
from simulation.sim.plan import CALLS_DIGIT, CALLS_FROM
from simulation.sim.swarm import run_seed


def test_checker_detects_keepalive_reply_that_omits_failed_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a reply would let the client keep a lease that a majority has not renewed (S1).

    The checker must detect this bug even if no second holder is elected.
    """
    finish_round = PendingKeepAlive.finish_round

    def finish_as_if_all_went_well(ask: PendingKeepAlive) -> None:
        ask.failed.clear()
        finish_round(ask)

    monkeypatch.setattr(PendingKeepAlive, "finish_round", finish_as_if_all_went_well)
    violations = (run_seed(seed).violation for seed in range(CALLS_FROM + CALLS_DIGIT, CALLS_FROM + 1_000, 10))
    assert any("was renewed after" in violation for violation in violations)
