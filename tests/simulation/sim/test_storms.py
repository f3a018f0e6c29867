"""Tests that holders keep their leases under combined faults, and that the simulator detects when they do not."""

from collections import Counter
from collections.abc import Iterator
from itertools import islice

import pytest

from leaderlease.node.engine.grants.renewals import Renewals
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.messages import Renew, Renewed
from simulation.sim.plan import DEEDS, STORM_DIGIT, STORMS, Cut, make_plan
from simulation.sim.storms import FAILURES
from simulation.sim.swarm import Tally, explain, run_all
from simulation.sim.world import Result, World

SEEDS_MAX = 100
NIGHTLY_SEEDS = 300
COVERED_SHARE_MIN = 0.75
HELD, COVERED = "ms held in storms", "ms held in storms under the promise"


def _seeds(count: int) -> range:
    return range(STORM_DIGIT, 10 * count, 10)


def _runs(storm: str) -> Iterator[Result]:
    """Yield the results of short runs that inject only the given fault combination."""
    for seed in _seeds(SEEDS_MAX):
        plan = make_plan(seed, Cut(without=DEEDS, active_ms=30_000.0))
        plan.faults = plan.drawn = (storm,)
        plan.leases = plan.leases[:6]
        yield World(plan).run()


@pytest.mark.slow
@pytest.mark.parametrize("storm", STORMS)
def test_holders_keep_leases_under_each_fault_combination(storm: str) -> None:
    counts = Counter[str]()
    for result in islice(_runs(storm), 3):
        assert not result.violation, result.seed
        counts += result.counts
    assert counts[f"fault: {storm}"] >= 3
    assert counts[COVERED] > COVERED_SHARE_MIN * counts[HELD] > 0


@pytest.mark.slow
@pytest.mark.timeout(1_200)
def test_holders_keep_leases_under_combined_faults_across_many_seeds() -> None:
    tally = Tally()
    for result in run_all(_seeds(NIGHTLY_SEEDS)):
        tally.add(result)
    print(f"storms: {tally.report()}")
    assert not tally.failed, explain(tally.failed[0])
    assert all(tally.counts[f"a storm left a node {how}"] for how in FAILURES)
    assert tally.counts[COVERED] > COVERED_SHARE_MIN * tally.counts[HELD] > 0


@pytest.mark.slow
def test_checker_detects_that_a_hung_node_blocks_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Renewals, "_is_decided", lambda renewals, round_: False)
    monkeypatch.setattr(Renewals, "_expire", lambda renewals, attempt: None)
    assert any(result.violation.startswith("kept") for result in _runs("minority"))


@pytest.mark.slow
def test_checker_detects_that_a_stalled_disk_blocks_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    """The injected bug rejects every renewal, so each one needs a new ballot and a disk write."""

    def refuse(acceptor: Acceptor, msg: Renew, now_ms: int) -> Renewed:
        return Renewed(msg.attempt, nacked=tuple(range(len(msg.items))))

    monkeypatch.setattr(Acceptor, "renew", refuse)
    assert any(result.violation.startswith("kept") for result in _runs("minority_and_stall"))
