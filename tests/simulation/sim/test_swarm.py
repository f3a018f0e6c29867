"""Simulations of whole quorums under all kinds of faults.

No seed may fail, every interesting state must be reached, and runs must be deterministic.

``SIM_MINUTES`` sets how long new seeds run, and ``SIM_FIRST`` sets the first new seed (default: random).
"""

import os
import secrets
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

import msgspec
import pytest

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.messages import Renew, Renewed
from simulation.sim.events import EVENTS
from simulation.sim.plan import FAULTS, Cut, Lease, make_plan
from simulation.sim.seeds import FOUND
from simulation.sim.swarm import Shrinker, Tally, explain, main, run_all, run_seed
from simulation.sim.world import Result, World

SEEDS = 500
MINUTES = float(os.environ.get("SIM_MINUTES", "5"))
FIRST = int(os.environ.get("SIM_FIRST") or secrets.randbelow(1 << 40))
FEW = 5
WITHOUT_LIMIT = pytest.mark.timeout(3_600 + 60 * MINUTES)


def _tally(name: str, results: Iterable[Result]) -> Tally:
    total = Tally()
    for result in results:
        total.add(result)
    print(f"{name}: {total.report()}")
    return total


@pytest.fixture(scope="module")
def fixed() -> Tally:
    """The results of the fixed seeds."""
    return _tally("fixed seeds", run_all(sorted({*FOUND, *range(SEEDS)})))


def _explained(tally: Tally) -> str:
    others = (f"seed {result.seed}: {result.violation}" for result in tally.failed[3:])
    return "\n".join([*map(explain, tally.failed[:3]), *others])


@pytest.fixture(scope="module")
def few() -> list[Result]:
    """The simulation results for the first ``FEW`` seeds."""
    return [run_seed(seed) for seed in range(FEW)]


@WITHOUT_LIMIT
def test_seeds_that_once_found_a_fault_violate_no_invariant() -> None:
    found = _tally("regression seeds", run_all(FOUND))
    assert not found.failed, _explained(found)


@WITHOUT_LIMIT
@pytest.mark.slow
def test_fixed_seeds_violate_no_invariant(fixed: Tally) -> None:
    """The invariants cover mutual exclusion, fencing tokens, agreement, Paxos promises and durability.

    They also cover the accuracy of responses, progress and linearizability.
    """
    assert not fixed.failed, _explained(fixed)


@WITHOUT_LIMIT
@pytest.mark.slow
def test_new_seeds_violate_no_invariant() -> None:
    """A failing run is printed, shrunk and saved."""
    new = _tally(f"new seeds from {FIRST} on", run_all(range(FIRST, 1 << 62), time.monotonic() + 60 * MINUTES))
    assert not new.failed, _explained(new)


@WITHOUT_LIMIT
@pytest.mark.slow
def test_fixed_seeds_trigger_every_expected_event(fixed: Tally) -> None:
    """The simulator tests only the states that at least one seed reaches."""
    assert len(EVENTS) >= 40
    assert not fixed.missing()


@WITHOUT_LIMIT
@pytest.mark.slow
def test_every_kind_of_fault_is_injected(fixed: Tally) -> None:
    """Without this check, renaming a fault could silently disable it."""
    assert not [fault for fault in FAULTS if not fixed.counts[f"fault: {fault}"]]


@pytest.mark.slow
@WITHOUT_LIMIT
def test_run_is_identical_under_different_hash_seeds(few: list[Result]) -> None:
    """This detects code that depends on the iteration order of a set."""
    script = Path(__file__).parent / "swarm.py"
    command = [sys.executable, str(script), "--seeds", f"0:{FEW}", "--digests", "--workers", "1"]
    other_seed = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    output = subprocess.check_output(command, env=dict(os.environ, PYTHONHASHSEED=other_seed), text=True)
    assert output.splitlines()[:FEW] == [f"{result.seed} {result.digest}" for result in few]


@pytest.mark.slow
def test_tracing_logs_messages_without_changing_the_run(few: list[Result]) -> None:
    lines: list[str] = []
    traced = run_seed(1, trace=lines.append)
    assert traced.digest == few[1].digest
    assert any("-> " in line and "Prepare(" in line for line in lines)
    assert any("BELIEVES" in line for line in lines)


def test_removing_one_fault_leaves_rest_of_plan_unchanged() -> None:
    """Shrinking a failing run depends on being able to remove one fault at a time."""
    plan = make_plan(3)
    smaller = make_plan(3, Cut(without=plan.faults[:1], active_ms=1_000))
    assert smaller.faults == plan.faults[1:]
    assert (smaller.rates, smaller.leases, smaller.weather) == (plan.rates, plan.leases, plan.weather)


def test_replaying_a_subset_of_the_faults_preserves_their_timing() -> None:
    """Each fault has its own time and random generator, so the remaining faults keep their numbers and times."""

    def faults(cut: Cut) -> list[str]:
        lines: list[str] = []
        run_seed(3, cut, lines.append)
        return [line for line in lines if " fault " in line]

    every = faults(Cut(active_ms=10_000))
    assert len(every) > 2
    assert faults(Cut(active_ms=10_000, only=(1, 2))) == every[:2]


def test_failing_run_is_minimized_and_its_trace_is_saved(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The test breaks R2 on purpose. The shrunk run must reproduce the same kind of violation."""
    renew = Acceptor.renew

    def renew_whatever_was_promised(acceptor: Acceptor, msg: Renew, now_ms: int) -> Renewed:
        return msgspec.structs.replace(renew(acceptor, msg, now_ms), nacked=())

    monkeypatch.setattr(Acceptor, "renew", renew_whatever_was_promised)
    failed = next(result for result in map(run_seed, range(100)) if result.violation)
    said = explain(failed, tmp_path)
    story = (tmp_path / f"seed-{failed.seed}.txt").read_text()
    shrinker = Shrinker(failed)
    cut = shrinker.run()
    again = run_seed(failed.seed, cut)
    assert again.violation == shrinker.result.violation
    assert again.violation.partition(":")[0] == failed.violation.partition(":")[0]
    assert cut.active_ms is not None
    assert cut.active_ms < make_plan(failed.seed).active_ms
    assert len(again.faults) <= len(failed.faults)
    assert f"make sim SEED={failed.seed} {cut.variables()}" in said
    assert again.violation in story
    assert "Renew(" in story


def test_checker_detects_violation_when_clock_drift_exceeds_bound() -> None:
    """A holder whose clock is much slower than the nodes' clocks considers its lease valid for too long.

    The invariant would see that at the first grant. Without it, the check for two believers must.
    """
    violations = []
    for seed in range(20):
        plan = make_plan(seed, may_have_storms=False)
        plan.faults = plan.drawn = ("cut_client",)
        plan.leases = [Lease("sim/l0", 500)]
        plan.rates = {host: (1.3,) * 3 if host.startswith("n") else (0.7,) * 3 for host in plan.hosts}
        world = World(plan)
        world.engine.after_step = lambda: None
        violations.append(world.run().violation)
        if violations[-1].startswith("belief"):
            break
    assert violations[-1].startswith("belief"), violations


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("--minutes -1", "MINUTES: invalid value -1"),
        ("--minutes 0", "MINUTES: invalid value 0"),
        ("--seeds 5:5", "no seed"),
        ("--seed 51 --without slep", "WITHOUT: invalid value 'slep'"),
        ("--seed 51 --leases sim/nothing", "LEASES: invalid value 'sim/nothing'"),
        ("--seed 51 --only 3.17", "ONLY: invalid value '3.17'"),
    ],
)
def test_command_fails_if_it_cannot_simulate_what_was_asked(
    arguments: str, error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main([*arguments.split(), "--workers", "1"])
    assert error in capsys.readouterr().err
