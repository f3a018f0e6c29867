"""Locks by key and shards under partitions, stale and racing declarations, compactions and changes of members.

``SIM_FIRST`` sets the first new seed (default: random). To replay one seed with its log, add it to ``SEEDS``.
"""

import logging
from collections.abc import Callable
from typing import Any

import pytest

from leaderlease import Lease
from leaderlease.client.core import balance
from leaderlease.client.shards import balancer
from leaderlease.node.engine.requests import declaring
from simulation.sets.new_seeds import events_of_new_seeds
from simulation.sets.world import run_seed
from support.checkers.history import Violation

SEEDS = (
    3,
    936343182835,  # The work ends after a loss, and its release arrives before the validity ends.
)
NEW_SEEDS = 50
FEW = 12
EVENTS = {
    *("shard taken", "shard drained", "shard lost", "key locked", "race won", "race lost"),
    *("candidate stops", "candidate vanishes", "client cut off", "node cut off", "all nodes apart"),
    *("contest won", "waiter timed out", "call failed", "waiter cut from its node"),
    *("set paused", "set withdrawn", "stale declaration", "compacted", "member added", "member replaced"),
}


@pytest.mark.parametrize("seed", SEEDS)
def test_parts_have_one_believer_and_shards_settle_evenly(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "simulation")
    run_seed(seed)


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_new_seeds_of_sets_violate_no_invariant_and_reach_every_event(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, "leaderlease")
    assert not EVENTS - events_of_new_seeds(run_seed, NEW_SEEDS)


@pytest.mark.slow
def test_seed_of_sets_repeats_its_run() -> None:
    first, again = run_seed(0), run_seed(0)
    assert (first.seen, first.moved_ms) == (again.seen, again.moved_ms)


def never_drain(*given: Any, **named: Any) -> balance.Moves:
    return balance.step(*given, **named)._replace(drain=())


def forget_remainder(view: balance.ShardView, seat: int) -> int:
    return view.total // len({*view.seats, seat})


def drain_at_quota(view: balance.ShardView, own: balance.Holdings, **named: Any) -> balance.Moves:
    moves = balance.step(view, own, **named)
    return moves if any(moves) else balance.Moves(drain=own.owned[:1])


def promise_too_much(lease: Lease, remaining: Callable[[Lease], float] = Lease.remaining) -> float:
    return 3 * remaining(lease)


BROKEN: dict[str, tuple[Any, str, Any]] = {
    "uneven": (balancer, "step", never_drain),
    "vacant": (balance, "quota", forget_remainder),
    "moves": (balancer, "step", drain_at_quota),
    "count": (declaring, "_refusal", lambda current, spec: ""),
    "belief": (Lease, "remaining", promise_too_much),
}
"""For each check, a change of the product that it must notice."""


@pytest.mark.slow
@pytest.mark.parametrize("check", BROKEN)
def test_check_of_sets_fails_for_a_broken_product(check: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BROKEN[check])
    with pytest.raises(Violation, match=f"^{check}:"):
        list(map(run_seed, range(FEW)))
