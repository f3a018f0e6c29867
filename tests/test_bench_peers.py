"""The table of ``make bench-peers``: with which system LeaderLease is compared, and how figures are shown."""

import pytest

from peers.report import compare, table

RUNS = {"LeaderLease": [1.0, 2.0, 90.0], "etcd": [4.0], "ZooKeeper": [8.0]}


@pytest.mark.parametrize(
    ("unit", "redis", "expected"),
    [("ms", 0.1, ("etcd", 0.5)), ("MiB", 0.1, ("etcd", 0.5)), ("per s", 99, ("ZooKeeper", 0.25))],
)
def test_the_ratio_is_to_the_best_system_with_a_quorum(unit: str, redis: float, expected: tuple[str, float]) -> None:
    """Redis is the best in each case, and does not count."""
    row = compare("Work", unit, {**RUNS, "Redis": [redis]})
    assert (row.best_peer, row.ratio) == expected


@pytest.mark.parametrize("name", RUNS)
def test_one_system_alone_has_no_ratio(name: str) -> None:
    """A ratio needs LeaderLease and a peer."""
    assert compare("Work", "ms", {name: RUNS[name]}).ratio is None


def test_the_table_shows_median_spread_and_gaps() -> None:
    """Figures have three digits, and a system that cannot do the work has none."""
    row = compare("Work", "per s", {"LeaderLease": [0.1234, 5678.0, 1_234_567.0], "etcd": [2000.0]})
    line = table([row], ["LeaderLease", "etcd", "Redis"]).splitlines()[-1]
    cells = [cell.strip() for cell in line.strip("|").split("|")]
    assert cells == ["Work (per s)", "5,680 (0.123–1,230,000)", "2,000", "n/a", "2.8 × etcd"]
