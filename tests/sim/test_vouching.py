"""The checker of answers to keepalives finds a node that says too much."""

import pytest

from leaderlease.node.engine.grants.renewals import PendingKeepAlive
from sim.swarm import run_seed


def test_an_answer_that_leaves_out_what_failed_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """S1: a client would go on holding what no majority guards, and the checker needs no second holder to see it."""
    finish_round = PendingKeepAlive.finish_round

    def finish_as_if_all_went_well(ask: PendingKeepAlive) -> None:
        ask.failed.clear()
        finish_round(ask)

    monkeypatch.setattr(PendingKeepAlive, "finish_round", finish_as_if_all_went_well)
    violations = (run_seed(seed).violation for seed in range(40))
    assert any("was renewed after" in violation for violation in violations)
