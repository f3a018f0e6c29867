"""Tests that simulated nodes keep all invariants with vacant leases on disk, and that the checkers detect bugs."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.members.catchup import CatchUp
from leaderlease.paxos import partial_table, unloaded
from leaderlease.paxos.copies import Copy
from simulation.sim import convergence
from simulation.sim.plan import SHELVING_FROM, make_plan, plan_of_vacancies
from simulation.sim.reaching import assert_reaches
from simulation.sim.world import Result, World

SEEDS_MAX = 200
"""A test runs up to this many seeds until it sees the expected events, so it depends on no particular seed."""
COMMON = {
    "a node started with leases only on its disk",
    "a lease left memory",
    "an expired lease left memory",
    "a lease was read from disk",
    "a copy omitted leases",
    "buckets were compared",
    "an epoch was opened with leases only on disk",
    "a compaction dropped a lease that was only on disk",
    "a learner took over a lease",
}
RARE = {
    "a closed member took over a lease",
    "a lease that the guide lacks was dropped",
    "a left-over lease was dropped",
    "a member lacked a value after the faults",
    *(f"written: {kind}" for kind in convergence.KINDS),
}


def _runs(*kinds: str, interruptions: float = 0.03) -> Iterator[Result]:
    return (World(plan_of_vacancies(seed, kinds, interruptions)).run() for seed in range(SEEDS_MAX))


@pytest.mark.slow
def test_members_change_while_vacant_leases_are_only_on_disk() -> None:
    kept = unloaded.VACANT_KEPT
    assert_reaches(_runs("compact", "move"), COMMON)
    assert kept == unloaded.VACANT_KEPT


@pytest.mark.slow
def test_vacant_leases_on_disk_survive_all_kinds_of_faults() -> None:
    plans = map(make_plan, range(SHELVING_FROM, SHELVING_FROM + 10 * SEEDS_MAX))
    assert_reaches((World(plan).run() for plan in plans if plan.shelving), COMMON | RARE)


@pytest.mark.slow
def test_checker_detects_a_promise_that_is_not_written_with_its_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    record_of = partial_table._record_of
    monkeypatch.setattr(
        partial_table, "_record_of", lambda key, one: replace(record_of(key, one), promised=one.accepted)
    )
    assert any("had promised" in result.violation for result in _runs("move"))


@pytest.mark.slow
def test_checker_detects_an_epoch_that_opens_with_an_unconfirmed_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Copy, "is_confirmed", lambda copy, own, limit=None: True)
    assert any("its sources had" in result.violation for result in _runs("move"))


@pytest.mark.slow
def test_checker_detects_members_that_repair_only_their_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(CatchUp, "_on_compared", lambda catchup, origin, is_equal: None)
    plans = map(make_plan, range(SHELVING_FROM, SHELVING_FROM + 10 * SEEDS_MAX))
    runs = (World(plan).run() for plan in plans if plan.shelving and plan.weather.loss and not plan.changes)
    assert any(result.violation.startswith("convergence") for result in runs)
