"""Tests for the choice of baseline system and the number formatting in the ``make bench-peers`` report."""

import pytest

from peers.report import compare, table

RUNS = {"LeaderLease": [1.0, 2.0, 90.0], "etcd": [4.0], "ZooKeeper": [8.0]}


@pytest.mark.parametrize(
    ("unit", "redis", "expected"),
    [("ms", 0.1, ("etcd", 0.5)), ("MiB", 0.1, ("etcd", 0.5)), ("per s", 99, ("ZooKeeper", 0.25))],
)
def test_leaderlease_is_compared_with_the_best_competitor_that_uses_a_quorum(
    unit: str, redis: float, expected: tuple[str, float]
) -> None:
    """Redis has the best result in each case, but is excluded because it has no quorum."""
    row = compare("Work", unit, {**RUNS, "Redis": [redis]})
    assert (row.best_peer, row.ratio) == expected


@pytest.mark.parametrize("name", RUNS)
def test_performance_ratio_is_omitted_when_only_one_system_was_measured(name: str) -> None:
    assert compare("Work", "ms", {name: RUNS[name]}).ratio is None


def test_results_table_shows_the_median_and_range_of_the_runs() -> None:
    """Results are rounded to three significant digits. A system without a result is shown as "n/a"."""
    row = compare("Work", "per s", {"LeaderLease": [0.1234, 5678.0, 1_234_567.0], "etcd": [2000.0]})
    line = table([row], ["LeaderLease", "etcd", "Redis"]).splitlines()[-1]
    cells = [cell.strip() for cell in line.strip("|").split("|")]
    assert cells == ["Work (per s)", "5,680 (0.123–1,230,000)", "2,000", "n/a", "2.8 × etcd"]
