"""What the status says after the quorum has gone back to earlier terms, and when it must not say so."""

import pytest
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import EMPTY, TERMS_MAX, LeaseHistory, QuorumView, Term
from leaderlease.controller.kube.conditions import ConditionType
from leaderlease.controller.kube.resource import LEASE
from leaderlease.controller.leases.observed import Observed
from support.observations import AT_MS, HEALTHY, condition, done, holder, observed, of, plan, reasons, status

REPEAT = ("True", "QuorumWentBack")
ERA = 1 << 40
LATER_MS = AT_MS + 60_000


def granted(term: int, nonce: str = "a", at_ms: int = AT_MS, reason: str = "") -> LeaseHistory:
    return LeaseHistory((Term(term, replace(holder(), nonce=nonce * 32), at_ms + term, reason=reason),))


def again(term: int, reason: str = "") -> LeaseHistory:
    return granted(term, "b", LATER_MS, reason)


def after(*histories: LeaseHistory) -> Observed:
    """Return an observation of the last history, after the operator has reported all others."""
    seen = observed()
    for history in histories[:-1]:
        seen = done(replace(seen, history=history))
    return replace(seen, history=histories[-1])


BEFORE = (granted(3), granted(4), granted(7))


@pytest.mark.parametrize("term", [1, 4, 5, 7], ids=["before the history", "in it", "in a gap", "the highest"])
def test_repeated_term_is_reported_once_and_the_status_keeps_the_highest(term: int) -> None:
    seen = after(*BEFORE, again(term))
    found = status(seen)
    assert (found["term"], found["repeatedTerm"], found["transitions"]) == (7, 7, 6)
    assert (condition(seen, "TermsRepeat"), condition(seen, "Ready")) == (REPEAT, ("True", "LeaderElected"))
    assert found["history"][0]["term"] == term
    assert found["history"][0]["acquireTime"] == found["acquireTime"] > "2026-01-01T00:01"
    assert {one["term"] for one in found["history"]} == {3, 4, 7, term}
    assert [one for one in reasons(seen) if one != "LeaderTermEnded"] == ["LeaderElected", "TermsRepeat"]
    assert plan(done(seen)) == []


def test_mirror_has_the_term_of_its_holder() -> None:
    (mirror,) = of(LEASE, plan(after(*BEFORE, again(4))))
    assert mirror.body["metadata"]["annotations"]["leaderlease.dev/term"] == "4"


def test_each_repeated_term_has_its_events() -> None:
    assert reasons(after(*BEFORE, again(4), again(4, "Released"))) == ["LeaderStepDown"]
    assert reasons(after(*BEFORE, again(4, "Released"), again(5))) == ["LeaderElected"]


def test_lower_term_is_reported_if_only_the_term_of_the_status_was_restored() -> None:
    seen = observed(again(1))
    assert condition(replace(seen, body={**seen.body, "status": {"term": 7}}), "TermsRepeat") == REPEAT


@pytest.mark.parametrize(
    "history",
    [granted(4), granted(5), granted(7, nonce=""), granted(8, "b"), granted(ERA + 1, "b"), EMPTY],
    ids=["replica lags", "lags at a missed term", "seen at one node", "next term", "recovery", "compaction"],
)
def test_quorum_that_is_in_order_is_not_reported(history: LeaseHistory) -> None:
    found = done(after(*BEFORE, history)).status
    assert (found.term, found.repeated_term) == (max(7, history.term), None)
    assert not found.condition(ConditionType.TERMS_REPEAT)


@pytest.mark.parametrize("name", ["billing-0", "billing-2"], ids=["same pod", "another pod"])
def test_grant_that_only_one_node_had_accepted_may_give_way_to_another(name: str) -> None:
    chosen = LeaseHistory((Term(7, replace(holder(name), nonce="b" * 32), LATER_MS),))
    seen = after(granted(7, nonce=""), chosen)
    assert condition(seen, "TermsRepeat") == ("", "")
    assert [one["holder"] for one in status(seen)["history"]] == [name]


@pytest.mark.parametrize("history", [granted(7), granted(8, "b", LATER_MS)], ids=["same term", "next term"])
def test_term_that_was_raised_by_hand_is_repaired_and_not_reported(history: LeaseHistory) -> None:
    seen = done(after(*BEFORE))
    edited = {**seen.body, "status": {**seen.body["status"], "term": 1_000}}
    found = status(replace(seen, body=edited, history=history))
    assert (found["term"], found.get("repeatedTerm")) == (history.term, None)


def test_highest_term_stays_after_its_grant_has_left_the_history() -> None:
    repeats = [again(term, "Released") for term in range(1, TERMS_MAX + 2)]
    seen = done(after(granted(50), *repeats))
    assert (seen.status.term, seen.status.repeated_term) == (50, 50)
    raised = done(done(replace(seen, quorum=replace(HEALTHY, floor=50))))
    assert (raised.body["status"]["term"], raised.status.repeated_term) == (50, None)


@pytest.mark.parametrize(
    ("history", "quorum", "expected"),
    [
        (again(8), HEALTHY, 7),
        (EMPTY, QuorumView(), 7),
        (again(7), replace(HEALTHY, floor=6), 7),
        (again(4), replace(HEALTHY, floor=7), 7),
        (again(7), replace(HEALTHY, floor=7), 7),
        (again(4, "Released"), replace(HEALTHY, floor=7), None),
        (again(8), replace(HEALTHY, floor=7), None),
        (again(ERA + 1), replace(HEALTHY, era=1), None),
    ],
    ids=[
        "counted past",
        "outage",
        "raised too little",
        "old holder",
        "holder of the highest term",
        "raised",
        "raised and held",
        "new era",
    ],
)
def test_report_lasts_until_the_terms_were_raised(
    history: LeaseHistory, quorum: QuorumView, expected: int | None
) -> None:
    found = done(replace(after(*BEFORE, again(4), history), quorum=quorum)).status
    assert (found.repeated_term, bool(found.condition(ConditionType.TERMS_REPEAT))) == (expected, bool(expected))
