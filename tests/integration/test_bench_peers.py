"""Tests for ``make bench-peers``: percentiles, ratios, tables, the chart, the order of turns, and failures."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from peers import __main__ as command
from peers import chart, profiles
from peers.profiles import PROBE, PROFILES
from peers.report import ROWS, Cell, Outcome, Results, markdown, ratio
from peers.systems import SYSTEMS
from peers.work import SCENARIOS, Figures, percentiles

ROOT = Path(__file__).parents[2]
CELLS = {"LeaderLease": Cell([1.0, 2.0, 90.0]), "etcd": Cell([4.0]), "ZooKeeper": Cell([8.0])}
MACHINE = {"cpu": "Z80 <A&B>", "cores": 2, "python": "3.13.0", "python_is_optimized": True}


def results_of(*outcomes: tuple[str, str, Figures | str], profile: str = "loopback") -> Results:
    """Return the results of outcomes, each with its system, scenario and result."""
    measured = [
        Outcome(profile=profile, system=system, scenario=scenario, result=result, version="1.2")
        for system, scenario, result in outcomes
    ]
    systems = ["LeaderLease", "etcd", "Redis"]
    return Results(machine=MACHINE, runs=3, scale=1, systems=systems, profiles=[profile], outcomes=measured)


def report_of(*outcomes: tuple[str, str, Figures | str], profile: str = "loopback") -> str:
    return markdown(results_of(*outcomes, profile=profile))


def bars_of(svg: str) -> dict[tuple[str, str, str], ET.Element]:
    """Return the bars of a chart by profile title, row and system."""
    bars = {}
    for panel in ET.fromstring(svg).findall("{*}g"):
        row, subtitle = texts_of(panel)
        for bar in panel.findall("{*}g"):
            bars[subtitle.partition(";")[0], row, texts_of(bar)[0]] = bar
    return bars


def texts_of(group: ET.Element) -> list[str]:
    return [text.text or "" for text in group.findall("{*}text")]


def lengths_of(bar: ET.Element) -> list[float]:
    """Return where a bar draws its median, its lowest and its highest value."""
    _, median, spread, _ = bar
    return [float(length) for length in (median.attrib["width"], *re.findall(r"[MH]([\d.]+)", spread.attrib["d"]))]


def cells_of(report: str, row: str) -> list[str]:
    (line,) = (line for line in report.splitlines() if line.startswith(f"| {row} ("))
    return [cell.strip() for cell in line.split("|")[2:-1]]


@pytest.mark.parametrize(
    ("unit", "other", "expected"),
    [("ms", 0.1, (0.5, "etcd")), ("MiB", 0.1, (0.5, "etcd")), ("per s", 99, (0.25, "ZooKeeper"))],
)
def test_ratio_divides_by_the_better_of_etcd_and_zookeeper(
    unit: str, other: float, expected: tuple[float, str]
) -> None:
    assert ratio(unit, {**CELLS, "Redis": Cell([other]), "client-go": Cell([other])}) == expected


@pytest.mark.parametrize("name", CELLS)
def test_ratio_is_omitted_when_only_one_system_was_measured(name: str) -> None:
    assert ratio("ms", {name: CELLS[name]}) is None


@pytest.mark.parametrize("name", CELLS)
@pytest.mark.parametrize("cell", [Cell([], "failed"), Cell([], "not measured"), Cell([3.0], "1 failed")])
def test_ratio_is_omitted_when_a_figure_is_missing(name: str, cell: Cell) -> None:
    assert ratio("ms", {**CELLS, name: cell}) is None


def test_ratio_ignores_a_rival_that_cannot_do_the_work() -> None:
    assert ratio("ms", {**CELLS, "etcd": Cell([], "n/a")}) == (0.25, "ZooKeeper")


def test_ratio_is_omitted_when_the_rival_has_zero() -> None:
    assert ratio("% of a core", {**CELLS, "etcd": Cell([0.0])}) is None


def test_table_shows_the_median_and_range_with_three_digits() -> None:
    runs = [("LeaderLease", "killed", {"longest": value}) for value in (0.1234, 5678.0, 1_234_567.0)]
    report = report_of(*runs, ("etcd", "killed", {"longest": 2000.0}))
    assert cells_of(report, "Server killed, longest pause") == ["5,680 (0.123–1,230,000)", "2,000", "n/a", "2.8 × etcd"]


def test_table_tells_failed_from_unmeasured() -> None:
    report = report_of(("LeaderLease", "new", {"p50": 1.0}), ("LeaderLease", "new", "why"), ("etcd", "new", "why"))
    assert cells_of(report, "Acquire a new name, p50") == ["1, 1 failed", "failed", "not measured", ""]


def test_only_leaderlease_has_different_figures_with_and_without_its_sdk() -> None:
    rest = {"p99": 1.0, "peak_mib": 1.0}
    report = report_of(
        ("LeaderLease", "protocol", {"per_second": 30.0}),
        ("LeaderLease", "library", {"per_second": 20.0, **rest}),
        ("etcd", "library", {"per_second": 10.0, **rest}),
    )
    assert cells_of(report, "Acquire and release, 100 clients") == ["30", "10", "not measured", "3 × etcd"]
    assert cells_of(report, "Acquire and release, 100 clients, SDK") == ["20", "10", "not measured", "2 × etcd"]


def test_report_states_the_measured_delays_and_omits_rows_that_do_not_run_with_them() -> None:
    report = report_of(
        ("LeaderLease", PROBE, {"round_trip_ms": 1.1, "fsync_ms": 2.2}),
        ("etcd", PROBE, {"round_trip_ms": 1.3, "fsync_ms": 2.6}),
        profile="delays",
    )
    assert "round trip 1.2 (1.1–1.3), fsync 2.4 (2.2–2.6)" in report
    assert "Handover" in report
    assert "TLS" not in report


def test_chart_draws_the_medians_and_ranges_of_a_panel_to_one_scale() -> None:
    runs = [("LeaderLease", "new", {"p50": value}) for value in (1.0, 2.0, 10.0)]
    bars = bars_of(chart.svg(results_of(*runs, ("etcd", "new", {"p50": 5.0}))))
    own, rival = (bars["On loopback", "Acquire a new name, p50 (ms)", name] for name in ("LeaderLease", "etcd"))
    assert texts_of(own) == ["LeaderLease", "2 (1–10)"]
    assert lengths_of(own) == pytest.approx([share * chart.BAR_MAX_PX for share in (0.2, 0.1, 1)])
    assert lengths_of(rival) == pytest.approx([chart.BAR_MAX_PX / 2] * 3)


def test_chart_tells_failed_and_unmeasured_from_zero() -> None:
    bars = bars_of(chart.svg(results_of(("LeaderLease", "new", {"p50": 0.0}), ("etcd", "new", "why"))))
    is_drawn = {texts_of(bar)[1]: bar.find("{*}rect") is not None for bar in bars.values()}
    assert is_drawn == {"0": True, "failed": False, "not measured": False}


def test_chart_and_tables_of_the_manual_agree() -> None:
    page = (ROOT / "docs" / "performance.md").read_text()
    tables = page + (ROOT / "bench" / "README.md").read_text()
    svg = (ROOT / "docs" / "peers.svg").read_text()
    empty = Results(machine=MACHINE, runs=3, scale=1, systems=list(SYSTEMS), profiles=list(PROFILES))
    assert "](peers.svg)" in page
    assert texts_of(ET.fromstring(svg))[0] in page
    bars = bars_of(svg)
    assert bars
    assert bars.keys() == bars_of(chart.svg(empty)).keys()
    for (profile, row, system), bar in bars.items():
        table = tables.partition(f"### {profile}\n")[2].partition("\n#")[0]
        cells = cells_of(table, row.rpartition(" (")[0])
        assert texts_of(bar)[1] == cells[list(SYSTEMS).index(system)], (profile, row, system)


def test_every_scenario_has_a_row() -> None:
    assert {row.scenario_of(system) for row in ROWS for system in SYSTEMS} == SCENARIOS.keys()


def test_each_server_counts_equally_in_a_percentile() -> None:
    """The fast leader has most of the samples, but two of three clients are at a follower."""
    found = percentiles([[1.0] * 100, [2.0] * 10, [3.0] * 10])
    assert found == {"p50": 2.0, "p90": 3.0, "p99": 3.0, "first_p50": 1.0, "samples": 30}


def test_systems_of_a_ratio_follow_each_other_and_take_turns_to_begin() -> None:
    assert command.turns(["LeaderLease", "etcd", "Redis"], ["a", "b"], run=1) == [
        *(("a", "etcd"), ("a", "LeaderLease"), ("b", "etcd"), ("b", "LeaderLease")),
        *(("a", "Redis"), ("b", "Redis")),
    ]


@pytest.mark.parametrize(("script", "reason"), [("#!/bin/sh\nexit 3\n", "code 3"), (None, "No such file")])
def test_turn_that_cannot_start_fails_each_of_its_scenarios(
    script: str | None, reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "BUILT", tmp_path)
    monkeypatch.setattr(profiles, "BUILT", tmp_path)
    if script:
        (tmp_path / "delay").write_text(script)
        (tmp_path / "delay").chmod(0o700)
    outcomes = list(command.measure("delays", "etcd", 0))
    assert [outcome.scenario for outcome in outcomes] == [PROBE, *PROFILES["delays"].scenarios("etcd")]
    assert all(reason in outcome.result for outcome in outcomes)


@pytest.mark.slow
def test_leaderlease_fills_every_row_on_loopback(tmp_path: Path) -> None:
    path = tmp_path / "peers.json"
    done = subprocess.run(
        [sys.executable, "-m", "peers", "--runs=1", "--scale=0", "--profile=loopback", f"--json={path}", "LeaderLease"],
        env={**os.environ, "PYTHONPATH": f"{ROOT / 'bench'}:{ROOT / 'tests'}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == path.with_suffix(".md").read_text()
    assert "not measured" not in done.stdout
    assert "not measured" not in path.with_suffix(".svg").read_text()
    assert [outcome["scenario"] for outcome in json.loads(path.read_text())["outcomes"]] == [PROBE, *SCENARIOS]
