"""Conversion of the end-to-end applications' journals into reigns, and the checks on them."""

import json
from pathlib import Path

import pytest

from e2e.harness.journal import Journal
from e2e.harness.kube import App
from leaderlease.client.core.campaign import LATE
from support.checkers.history import Violation

LEASE = "shop/billing"


def write(folder: Path, pod: str, *lines: dict[str, object]) -> None:
    """Append lines to a pod's journal."""
    with (folder / f"{pod}.jsonl").open("a") as file:
        for line in lines:
            file.write(json.dumps({"pod": pod, "uid": f"uid-{pod}", "node": "node-1", **line}) + "\n")


def answer(at: float, term: int = 0, until: float = 0.0) -> dict[str, object]:
    """Return a journal line for a sidecar response. A nonzero ``term`` means that the pod is the leader."""
    return {
        "kind": "answer",
        "at": at,
        "asked": at - 1,
        "status": 200,
        "believes": bool(term),
        "until": until or None,
        "lease": LEASE,
        "term": term,
        "leader": None,
        "state": None,
        "reason": "",
    }


def test_journal_accepts_a_handover_in_which_leaders_do_not_overlap(tmp_path: Path) -> None:
    """Pod ``a`` stops leading before pod ``b`` starts, and the gap is reported as time without a leader."""
    write(tmp_path, "a", {"kind": "start", "at": 0}, answer(10, 1, 3000), answer(30, 1, 3020), answer(50))
    write(tmp_path, "b", answer(20), answer(60, 2, 3050))
    journal = Journal(tmp_path)
    journal.check()
    assert [(r.pod, r.term, r.since_ms, r.until_ms) for r in journal.reigns()] == [
        ("a", 1, 10, 50),
        ("b", 2, 60, 3050),
    ]
    assert journal.leaderless_ms(10, 100) == [(50, 10)]
    assert journal.terms() == [1, 2]


@pytest.mark.parametrize("rest", [[], [answer(70)]])
def test_overlapping_leaders_are_detected(tmp_path: Path, rest: list[dict[str, object]]) -> None:
    """Pod ``b`` starts leading before pod ``a`` stops. The overlap is detected even if ``a`` logs nothing more."""
    write(tmp_path, "a", answer(10, 1, 3000), *rest)
    write(tmp_path, "b", answer(60, 2, 3050))
    with pytest.raises(Violation, match="both uid-a"):
        Journal(tmp_path).check()


def test_application_stops_counting_as_leader_when_it_exits(tmp_path: Path) -> None:
    """The application stops counting as the leader even if its sidecar's last response is still valid."""
    write(tmp_path, "a", answer(10, 1, 3000), {"kind": "end", "at": 40})
    write(tmp_path, "b", answer(60, 2, 3050))
    Journal(tmp_path).check()


def test_new_leader_is_accepted_after_lease_of_killed_leader_expires(tmp_path: Path) -> None:
    write(tmp_path, "a", answer(10, 1, 3000))
    write(tmp_path, "b", answer(3001, 2, 6000))
    Journal(tmp_path).check()


def test_journal_accepts_a_sidecar_that_resumes_the_same_term(tmp_path: Path) -> None:
    """The sidecar is briefly unreachable and then reports the same term, so the pod held the lease throughout."""
    refused = {"kind": "answer", "at": 30, "asked": 29, "status": 0, "believes": False, "until": None, "lease": None}
    write(tmp_path, "a", answer(10, 1, 3000), refused, answer(500, 1, 3400))
    Journal(tmp_path).check()


def test_term_reused_by_second_pod_is_detected(tmp_path: Path) -> None:
    """Two pods must not share a fencing token, even if they lead at different times."""
    write(tmp_path, "a", answer(10, 1, 3000), answer(50))
    write(tmp_path, "b", answer(60, 1, 3050))
    with pytest.raises(Violation, match="term 1"):
        Journal(tmp_path).check()


def test_partially_written_line_is_not_read_until_it_is_complete(tmp_path: Path) -> None:
    file = tmp_path / "a.jsonl"
    text = json.dumps({"pod": "a", "uid": "u", "node": "n", **answer(10, 1, 3000)}) + "\n"
    file.write_text(text[:20])
    journal = Journal(tmp_path)
    assert not journal.read()
    file.write_text(text)
    assert len(journal.read()) == 1
    assert not journal.read()


@pytest.mark.parametrize(
    ("later", "is_lost"),
    [
        ([{**answer(5_000), "state": "pausing", "reason": LATE}], True),
        ([{**answer(200), "state": "waiting"}], True),
        ([answer(200, 2, 3_100)], True),
        ([{**answer(120), "state": "pausing"}, {**answer(1_150), "state": "waiting"}], False),
        ([{**answer(120), "status": 0}, {**answer(600), "state": "waiting"}], False),
        ([], False),
    ],
    ids=["late", "campaigns at once", "elected again at once", "stepped down", "sidecar killed", "pod killed"],
)
def test_journal_distinguishes_losing_a_lease_from_stepping_down_or_being_killed(
    tmp_path: Path, later: list[dict[str, object]], is_lost: bool
) -> None:
    write(tmp_path, "a", answer(10, 1, 2_900), answer(100, 1, 2_900), *later)
    first = Journal(tmp_path).reigns()[0]
    assert (first.since_ms, first.is_lost) == (10, is_lost)


def test_lost_lease_fails_the_scenario_unless_that_term_was_allowed_to_be_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = App("shop", "billing", tmp_path)
    write(tmp_path, "a", answer(10, 1, 2_900), {**answer(2_000), "reason": LATE})
    with pytest.raises(AssertionError, match="term=1"):
        app.check()
    monkeypatch.setattr(app, "renewed", lambda: app.journal.lines[0])
    app.may_lose()
    app.check()
    write(tmp_path, "b", answer(3_000, 2, 5_900), {**answer(5_000), "reason": LATE})
    with pytest.raises(AssertionError, match="term=2"):
        app.check()


@pytest.mark.parametrize("written", [1, 2, 20])
def test_line_that_a_killed_process_left_incomplete_does_not_hide_the_next_one(tmp_path: Path, written: int) -> None:
    (tmp_path / "a.jsonl").write_text(json.dumps(answer(10, 1, 3000))[:written])
    write(tmp_path, "a", {"kind": "start", "at": 20})
    assert [(line.kind, line.at) for line in Journal(tmp_path).read()] == [("start", 20)]
