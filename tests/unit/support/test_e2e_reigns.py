"""The check of overlap and terms in the cluster scenarios, and how an unmodified program's reign begins."""

import math
from datetime import UTC, datetime

import pytest

from e2e.harness.pod_logs import acquired_at
from e2e.harness.reigns import Reign, check_reigns
from support.checkers.history import Violation

RUNTIME = b"2026-03-04T05:06:09.5Z stderr F "
Row = tuple[str, int, float, float]
"""A pod, its term, and the start and end of its reign."""


def check(*rows: Row) -> list[Reign]:
    return check_reigns(lambda: [Reign("shop/app", pod, pod, *rest) for pod, *rest in rows])


@pytest.mark.parametrize(
    "rows",
    [
        pytest.param([("a", 1, 0, 10), ("b", 2, 10, math.inf)], id="handover"),
        pytest.param([("a", 1, 0, 10), ("a", 1, 15, 20)], id="resumed term"),
        pytest.param([("a", 0, 0, 10), ("b", 0, 10, 20)], id="unknown terms"),
    ],
)
def test_reigns_that_follow_each_other_are_accepted(rows: list[Row]) -> None:
    assert len(check(*rows)) == len(rows)


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        pytest.param([], "nothing to check", id="no reign"),
        pytest.param([("a", 1, 0, 10), ("b", 2, 9, 20)], "both a", id="overlap"),
        pytest.param([("a", 0, 0, 10), ("b", 0, 3, 4)], "both a", id="within another, without terms"),
        pytest.param([("a", 0, 0, math.inf), ("b", 0, 20, 21)], "both a", id="the first has not ended"),
        pytest.param([("a", 2, 0, 10), ("b", 1, 10, 20)], "after term 2", id="lower term"),
        pytest.param([("a", 1, 0, 10), ("b", 1, 10, 20)], "to a and to b", id="shared term"),
        pytest.param([("a", 1, 0, 5), ("b", 2, 5, 9), ("a", 1, 9, 12)], "after term 2", id="old term returns"),
    ],
)
def test_forbidden_reigns_are_detected(rows: list[Row], words: str) -> None:
    with pytest.raises(Violation, match=words):
        check(*rows)


def test_reigns_of_different_leases_may_overlap() -> None:
    assert len(check_reigns(lambda: [Reign(lease, "a", "a", 1, 0, 10) for lease in ("shop/a", "shop/b")])) == 2


def test_reign_begins_at_the_time_of_the_process_not_of_the_runtime() -> None:
    line = RUNTIME + b"I0304 05:06:07.250000       1 leaderelection.go:271] successfully acquired lease a/b\n"
    assert acquired_at(line) == datetime(2026, 3, 4, 5, 6, 7, 250_000, UTC).timestamp()


def test_attempt_begins_no_reign() -> None:
    line = RUNTIME + b"I0304 05:06:07.250000       1 leaderelection.go:257] attempting to acquire leader lease a/b\n"
    assert acquired_at(line) is None
