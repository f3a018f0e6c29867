"""TLC finds no violation with all rules enabled, but does when any required rule is disabled.

``docs/internals/testing.md`` describes what the model covers.
"""

import os
import re
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from simulation.model.configurations import CHECKS, LIVENESS, MUTANTS, RULES, SPARE, Check
from support import tlc
from support.prerequisites import require
from support.tlc import Result

TIMEOUT_S = 600
"""The timeout for one check. The longest takes half a minute on an idle core."""
AT_ONCE = min(4, os.cpu_count() or 1)
"""The number of parallel checks. Each JVM has one worker, so the first violation found is deterministic."""


@pytest.fixture(scope="module")
def results(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Future[Result]]]:
    """Run the checks that the selected tests need, a few at a time, in test order."""
    require(not (lack := tlc.missing()), lack)
    mine = [item for item in request.session.items if item.path == request.path]
    wanted = dict.fromkeys(item.callspec.params["name"] for item in mine if hasattr(item, "callspec"))

    def run(check: Check, work: Path) -> Result:
        configuration, mutant = check
        return tlc.run(configuration.module, configuration.text(mutant), work, timeout_s=TIMEOUT_S, workers=1)

    with ThreadPoolExecutor(AT_ONCE) as pool:
        # Only this thread makes folders: the factory is not thread-safe.
        yield {name: pool.submit(run, CHECKS[name], tmp_path_factory.mktemp("tlc")) for name in wanted}
        pool.shutdown(cancel_futures=True)


@pytest.mark.slow
@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.parametrize("name", RULES)
def test_safety_invariants_hold_in_every_reachable_state(name: str, results: dict[str, Future[Result]]) -> None:
    """The invariants are agreement, a single holder at a time, fencing tokens, and continuity."""
    _holds(name, results[name].result())


@pytest.mark.slow
@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.parametrize("name", LIVENESS)
def test_candidate_eventually_acquires_lease_after_holder_stops(name: str, results: dict[str, Future[Result]]) -> None:
    """The liveness check assumes fair scheduling and that faults eventually stop."""
    _holds(name, results[name].result())


@pytest.mark.slow
@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.parametrize("name", MUTANTS)
def test_tlc_finds_expected_violation_when_rule_is_disabled(name: str, results: dict[str, Future[Result]]) -> None:
    rule, what, _, violated = MUTANTS[name]
    result = results[name].result()
    print(f"\n{name} ({rule}: {what}): {violated} broken after {result.distinct} states")
    assert result.violated == violated, result.report


@pytest.mark.slow
@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.parametrize("name", SPARE)
def test_safety_invariants_still_hold_when_a_nonessential_rule_is_disabled(
    name: str, results: dict[str, Future[Result]]
) -> None:
    """``SPARE`` lists the rule clauses that safety should not depend on. This test fails if that changes."""
    _holds(name, results[name].result())


def test_every_mutation_switch_in_tla_spec_is_tested() -> None:
    text = (tlc.SPEC / "Lease.tla").read_text()
    sets = re.findall(r"Mut \\cap \{([^}]*)\}", text)
    switches = set(re.findall(r'M\("(\w+)"\)', text)) | {word for one in sets for word in re.findall(r'"(\w+)"', one)}
    assert switches == MUTANTS.keys() | SPARE.keys()


def test_every_modeled_protocol_rule_can_be_disabled_in_tla_spec() -> None:
    """``configurations.py`` lists which rule clauses can be disabled, and explains why the others cannot."""
    named = {word for rule, *_ in MUTANTS.values() for word in re.findall(r"[RK]\d", rule)}
    assert named >= {f"R{number}" for number in range(1, 10)} | {"K2", "K3", "K4", "K6", "K7", "K9"}


def test_truncated_tlc_report_starts_with_error_message() -> None:
    """A long Java stack trace or printed trace steps must not push the error out of the report."""
    steps = [f'<<"step", 1, {number}>>' for number in range(1_000)]
    stack = ["\tat tlc2.tool.impl.Tool.getNextStatesApplSwitch"] * 1_000
    output = ["TLC2 Version 2.15", *steps, "Error: java.lang.StackOverflowError", *stack, "7 states left on queue."]
    report = tlc.read("\n".join(output)).report
    assert report.startswith("Error: java.lang.StackOverflowError\n")
    assert report.endswith("7 states left on queue.")
    assert len(report) < 3 * tlc.REPORT_CHARS


def _holds(name: str, result: Result) -> None:
    print(f"\n{name}: {result.distinct} states of {result.generated} generated, depth {result.depth}")
    assert result.is_complete, result.report
