"""The checks that detect two pods working at once, and a leader that lost its lease."""

import json
from pathlib import Path

import pytest

from e2e.harness.work import Work
from leaderlease.client.core.campaign import LATE
from support.checkers.history import Violation


def worked(folder: Path, times: list[tuple[int, int]]) -> Work:
    """Log one job for each pod, with its start and its end. A job that has not ended has the end 0."""
    for term, (began_ms, ended_ms) in enumerate(times, 1):
        job = {"pod": f"pod-{term}", "uid": f"uid-{term}", "term": term, "began_ms": began_ms}
        lines = [job, {**job, "ended_ms": ended_ms}] if ended_ms else [job]
        (folder / f"{term}.work").write_text("".join(json.dumps(line) + "\n" for line in lines))
    return Work("shop", folder)


@pytest.mark.parametrize(
    "times", [[(0, 10), (10, 20)], [(1, 0), (4, 8)]], ids=["one after the other", "the first was killed"]
)
def test_jobs_that_follow_each_other_are_accepted(tmp_path: Path, times: list[tuple[int, int]]) -> None:
    worked(tmp_path, times).check()


@pytest.mark.parametrize(
    "times",
    [[(0, 10), (3, 20)], [(0, 10), (1, 2), (5, 8)], [(0, 10), (4, 0)]],
    ids=["overlap", "within a long one", "the second still runs"],
)
def test_overlapping_jobs_are_detected(tmp_path: Path, times: list[tuple[int, int]]) -> None:
    with pytest.raises(Violation, match="both uid-1"):
        worked(tmp_path, times).check()


def test_lost_lease_fails_the_scenario_unless_that_term_was_allowed_to_be_lost(tmp_path: Path) -> None:
    work, log = worked(tmp_path, [(0, 10)]), f"shop/app: elected, term 1\nshop/app: term 1 was lost: {LATE}\n"
    with pytest.raises(AssertionError, match=r"terms \[1\] were lost"):
        work.check_losses(log)
    work.may_lose(work.jobs()[0])
    work.check_losses(log)
    with pytest.raises(AssertionError, match="nothing to check"):
        work.check_losses("")
