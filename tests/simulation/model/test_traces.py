"""Validates execution traces of protocol unit tests and simulated nodes against the TLA+ model, step by step.

All traces of one kind are checked in a single TLC run. A trace with one altered step must be rejected at that step.
"""

import importlib
import inspect
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from simulation.model import recorders
from simulation.model.forgeries import FORGERIES
from simulation.model.traces import RULES, Trace, Verdict, check
from simulation.sim.interruptions import STEPS
from simulation.sim.plan import CHANGES, Cut, Plan, make_plan, plan_of_changes
from simulation.sim.world import World
from support import tlc
from support.prerequisites import require

pytestmark = pytest.mark.slow

TIMEOUT_S = 400
SEEDS = (*range(30), 35, 41, 79)
"""The simulation seeds. Seeds 35 and 41 include handovers, and seed 79 includes a suspended client."""
ACTIVE_MS = 2_000
"""How long faults are injected in a recorded run."""
OUTSIDE = {"old_disk"}
"""Faults that the model does not cover. Peers reject a rolled-back disk."""
MODELLED = tuple(kind for kind in CHANGES if kind != "recover")
"""The membership changes that the model covers. Recovery is excluded because it creates a different quorum."""
SOUGHT = {
    "drop": ("compact",),
    "undrop": ("compact",),
    "interrupt": ("move",),
    "open": ("resize",),
    "close": ("sleep",),
    "page": ("replace",),
}
"""Maps a kind of step to the membership changes to simulate. The first run that contains such a step is checked."""
WEIGHTS = {"undrop": {**dict.fromkeys(STEPS, 0), "dropped registers": 10}}
"""Interruption weights used while searching for a rare kind of step."""
SEARCHED_MAX = 200
STORIES = ("test_walkthrough", "test_r1", "test_r2", "test_r5", "test_r7", "test_release")

Case = tuple[str, str, int | None]
"""A test case: the module in ``tests/unit/rules``, the test name and the lease duration."""


def _cases() -> list[Case]:
    """Return the tests in ``STORIES`` that need no fixture, with their parameter values."""
    cases: list[Case] = []
    for file in STORIES:
        for name, function in inspect.getmembers(importlib.import_module(f"unit.rules.{file}"), inspect.isfunction):
            if not name.startswith("test_") or "world" not in inspect.getsource(function):
                continue
            parameters = list(inspect.signature(function).parameters)
            if not parameters:
                cases.append((file, name, -1))
            elif parameters == ["duration_ms"]:
                cases += [(file, name, None), (file, name, 1_000)]
    return cases


CASES = _cases()


@pytest.fixture(scope="module", autouse=True)
def _tools() -> None:
    require(not (lack := tlc.missing()), lack)


def _plan(seed: int) -> Plan:
    plan = make_plan(seed, Cut(without=("change_members",)))
    plan.faults = tuple(fault for fault in plan.faults if fault not in OUTSIDE)
    plan.active_ms = min(plan.active_ms, ACTIVE_MS)
    return plan


def _changed(seed: int, changes: tuple[str, ...]) -> tuple[Counter[str], list[Trace]]:
    """Simulate a run with membership changes, and return its event counts and the trace of one lease."""
    plan = plan_of_changes(seed, changes, interruptions=0.1)
    plan.active_ms, plan.leases = 2 * ACTIVE_MS, plan.leases[:1]
    result, traces = recorders.record(plan)
    return result.counts, traces


def _play(case: Case) -> list[Trace]:
    """Run a protocol unit test with ``RecordingWorld``, and return the recorded traces."""
    file, name, duration_ms = case
    module = importlib.import_module(f"unit.rules.{file}")
    recorders.RecordingWorld.made = []
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(module, "World", recorders.RecordingWorld, raising=False)
        story: Callable[..., None] = getattr(module, name)
        story(**({} if duration_ms == -1 else {"duration_ms": duration_ms}))
    traces = [world.trace for world in recorders.RecordingWorld.made if world.trace.events]
    for trace in traces:
        trace.name = name
    return traces


@pytest.fixture(scope="module")
def stories(tmp_path_factory: pytest.TempPathFactory) -> dict[Case, list[Verdict]]:
    """Return TLC's results for the traces of the protocol unit tests."""
    played = {case: _play(case) for case in CASES}
    verdicts = iter(check([t for traces in played.values() for t in traces], tmp_path_factory.mktemp("t"), TIMEOUT_S))
    return {case: [next(verdicts) for _ in traces] for case, traces in played.items()}


@pytest.fixture(scope="module")
def runs() -> dict[int | str, tuple[Counter[str], list[Trace]]]:
    """Return, for each seed, the run's event counts and the traces of its first leases."""
    found = {}
    for seed in SEEDS:
        # The swarm tests assert on the simulator's own checkers. Here, only the recorded steps matter.
        result, traces = recorders.record(_plan(seed))
        found[seed] = (result.counts, traces)
    for kind, changes in SOUGHT.items():
        tried = (_changed(seed, changes) for seed in range(SEARCHED_MAX))
        with pytest.MonkeyPatch.context() as monkeypatch:
            for step, weight in WEIGHTS.get(kind, {}).items():
                monkeypatch.setitem(STEPS, step, weight)
            found[kind] = next(run for run in tried if any(e["kind"] == kind for trace in run[1] for e in trace.events))
    return found


@pytest.fixture(scope="module")
def verdicts(runs: Any, tmp_path_factory: pytest.TempPathFactory) -> dict[int | str, list[Verdict]]:
    """Return TLC's verdicts on the simulated runs."""
    # Check the groups separately: in one TLC run, the largest member and ballot counts slow down every trace.
    groups = [[trace for key in keys for trace in runs[key][1]] for keys in (SEEDS, SOUGHT)]
    found = iter([one for group in groups for one in check(group, tmp_path_factory.mktemp("t"), TIMEOUT_S)])
    return {seed: [next(found) for _ in traces] for seed, (_, traces) in runs.items()}


@pytest.fixture(scope="module")
def forged(runs: Any, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Verdict]:
    """Return TLC's verdict on each forgery, applied to the first suitable simulated trace."""
    true = [trace for _, traces in runs.values() for trace in traces]

    def places() -> Iterator[Trace]:
        yield from true
        for seed in range(SEARCHED_MAX):
            yield from _changed(seed, ("compact", "move"))[1]

    made = {name: next(filter(None, map(forge, places())), None) for name, (_, forge) in FORGERIES.items()}
    assert None not in made.values(), made
    found = check([trace for trace in made.values() if trace is not None], tmp_path_factory.mktemp("t"), TIMEOUT_S)
    return dict(zip(made, found, strict=True))


@pytest.mark.timeout(TIMEOUT_S)
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case[1]}-{case[2]}" if case[2] != -1 else case[1])
def test_traces_of_protocol_unit_tests_conform_to_tla_model(case: Case, stories: dict[Case, list[Verdict]]) -> None:
    """The model must allow every recorded step of the acceptors, proposers and holders."""
    assert stories[case]
    assert not [verdict.refused for verdict in stories[case] if not verdict.is_allowed]


@pytest.mark.timeout(TIMEOUT_S)
@pytest.mark.parametrize("seed", [*SEEDS, *SOUGHT])
def test_traces_of_simulated_nodes_conform_to_tla_model(
    seed: int | str, verdicts: dict[int | str, list[Verdict]]
) -> None:
    """The nodes run the production driver under crashes, restarts, partitions, and disk and clock faults."""
    assert not [verdict.refused for verdict in verdicts[seed] if not verdict.is_allowed]


@pytest.mark.timeout(2 * TIMEOUT_S)
def test_traces_of_mixed_membership_changes_conform_to_tla_model(tmp_path: Path) -> None:
    """The membership changes occur in any order and are interrupted by crashes and partitions."""
    traces = [trace for seed in range(30) for trace in _changed(seed, MODELLED)[1]]
    assert not [verdict.refused for verdict in check(traces, tmp_path, TIMEOUT_S) if not verdict.is_allowed]


def test_simulated_traces_cover_every_kind_of_step(
    runs: dict[int | str, tuple[Counter[str], list[Trace]]],
) -> None:
    """Trace validation would pass trivially if the traces contained no meaningful steps."""
    traces = [trace for _, found in runs.values() for trace in found]
    kinds = Counter(event["kind"] for trace in traces for event in trace.events)
    values = [value for trace in traces for value in trace.values.values()]
    counts = sum((counts for counts, _ in runs.values()), Counter[str]())
    print(f"\n{len(runs)} seeds, {len(traces)} leases, {sum(kinds.values())} steps: {dict(kinds)}")
    assert len(traces) >= 20
    assert not RULES.keys() - kinds.keys()
    assert any(value.is_permanent for value in values)
    assert any(value.holder is None for value in values), "nothing was vacated durably"
    wanted = {"chosen: transferred", "granted for ever", "evidence shown", "NEED_VALUE: a renewal of what is not there"}
    wanted |= {"the next ballot proposed the next holder"}
    wanted |= {f"fault: {kind}" for kind in ("kill", "power", "split", "isolate", "one_way", "suspend_client")}
    assert not {event for event in wanted if not counts[event]}


@pytest.mark.timeout(TIMEOUT_S)
@pytest.mark.parametrize("name", FORGERIES)
def test_trace_with_one_altered_step_is_rejected_at_that_step(name: str, forged: dict[str, Verdict]) -> None:
    """The test shows that trace validation can fail. The error names the step and the rules that it violates."""
    kind, verdict = FORGERIES[name][0], forged[name]
    assert (verdict.kind, verdict.steps) == (kind, verdict.total - 1), verdict
    assert RULES[kind] in verdict.refused


def test_recording_does_not_change_simulation_result() -> None:
    assert recorders.record(_plan(1))[0].digest == World(_plan(1)).run().digest
