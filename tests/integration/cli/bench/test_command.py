"""``leaderlease bench`` runs and reports a number in every row. The tests do not judge performance."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.cli.bench.command import ROWS, SCENARIOS, Row
from leaderlease.cli.bench.raw_load import quantile
from leaderlease.cli.bench.scenarios import _scrape_ms
from support.processes import Quorum
from support.program import free_ports


def _bench(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "leaderlease", "bench", *arguments], capture_output=True, text=True, timeout=240
    )


@pytest.mark.slow
def test_quick_run_reports_every_measurement_without_failures(tmp_path: Path) -> None:
    path = tmp_path / "bench.json"
    ran = _bench("--quick", "--json", str(path))
    assert ran.returncode == 0, ran.stderr
    report = json.loads(path.read_text())
    assert [(row["scenario"], row["field"]) for row in report["rows"]] == [(row.scenario, row.field) for row in ROWS]
    assert all(isinstance(row["median"], int | float) for row in report["rows"])
    counts = {row["text"]: row["median"] for row in report["rows"] if row["aim"] == 0}
    assert counts == dict.fromkeys(counts, 0)
    assert {"machine", "fsync_ms", "runs"} <= report.keys()
    assert all(row.text.strip() in ran.stdout for row in ROWS)


@pytest.mark.slow
def test_quick_run_shows_no_verdict() -> None:
    ran = _bench("--quick", "acquire")
    assert ran.returncode == 0, ran.stderr
    assert {"met", "missed"}.isdisjoint(ran.stdout.split())


def test_only_the_named_scenario_runs() -> None:
    ran = _bench("--quick", "acquire", "-o", "json")
    assert ran.returncode == 0, ran.stderr
    assert {row["scenario"] for row in json.loads(ran.stdout)["rows"]} == {"acquire"}


@pytest.mark.slow
@pytest.mark.parametrize("scenario", ["sessions", "vacant"])
def test_scenario_for_large_sizes_reports_all_its_rows(scenario: str) -> None:
    ran = _bench("--quick", scenario, "-o", "json")
    assert ran.returncode == 0, ran.stderr
    fields = [row["field"] for row in json.loads(ran.stdout)["rows"]]
    assert fields == [row.field for row in ROWS if row.scenario == scenario]


@pytest.mark.slow
def test_unknown_scenario_is_usage_error_that_lists_valid_scenarios() -> None:
    ran = _bench("speed")
    assert ran.returncode == 2
    assert len(ran.stderr.strip().splitlines()) == 1
    assert "renewals" in ran.stderr


@pytest.mark.slow
def test_unreachable_endpoints_are_reported_without_traceback() -> None:
    ran = _bench("acquire", "--quick", "--endpoints", "127.0.0.1:9")
    assert ran.returncode != 0
    assert "could not connect to 127.0.0.1:9" in ran.stderr
    assert "Traceback" not in ran.stderr


def test_every_report_row_has_a_scenario() -> None:
    """A row without a scenario would silently stay empty."""
    assert {row.scenario for row in ROWS} == set(SCENARIOS)


@pytest.mark.parametrize(
    ("values", "share", "expected"), [([3, 1, 2], 0.5, 2), (range(1, 101), 0.99, 99), ([7], 0.99, 7), ([1, 2], 0.5, 1)]
)
def test_quantile_uses_nearest_rank_method(values: list[int], share: float, expected: int) -> None:
    assert quantile(values, share) == expected


def test_benchmark_target_can_be_an_upper_or_a_lower_bound() -> None:
    assert Row("a", "b", "c", "ms", 5.0).is_met(5.0)
    assert not Row("a", "b", "c", "ms", 5.0).is_met(5.1)
    assert Row("a", "b", "c", "/s", 5.0, is_at_least=True).is_met(6.0)


def test_scrape_of_a_local_node_ignores_the_proxy_of_the_environment(
    quorum: Quorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{free_ports(1)[0]}")
    assert _scrape_ms(quorum.nodes[0]) > 0
