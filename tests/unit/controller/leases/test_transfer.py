"""The operator's decision on the annotation that asks for a handover, and the writes that follow."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import LeaseHistory, QuorumView
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.transfer import (
    AGE_MAX_S,
    ANNOTATION_TRANSFER,
    ANNOTATION_TRIED,
    Answer,
    Outcome,
    Request,
    decide,
    is_early,
    removal,
    report,
    requested_ms,
)
from leaderlease.wire.session import Spec
from support.observations import AT_MS, NOW, ended, held, observed
from support.refusals import names

NOW_MS = AT_MS + 10_000
HELD = held(term=7)
DOWN = QuorumView(error="no answer")


def asked(value: str, history: LeaseHistory = HELD, tried: str = "", status: Any = None, **changes: Any) -> Observed:
    """Return a lease in term 7 that has a request."""
    seen = observed(history, **changes)
    annotations = {ANNOTATION_TRANSFER: value, **({ANNOTATION_TRIED: tried} if tried else {})}
    metadata = {**seen.body["metadata"], "resourceVersion": "42", "annotations": annotations}
    return replace(seen, body={**seen.body, "metadata": metadata, "status": {"term": 7} if status is None else status})


@pytest.mark.parametrize(
    ("seen", "request_"),
    [
        (asked("7"), Request(7)),
        (asked(" 7\tbilling-1\n"), Request(7, "billing-1")),
        (asked("7", tried="6 billing-0"), Request(7)),
        (asked("7", tried="nonsense"), Request(7)),
        (asked("7", status={"term": 9, "repeatedTerm": 9, "history": [{"term": 7}]}), Request(7)),
    ],
)
def test_fresh_request_for_the_current_term_reaches_the_nodes(seen: Observed, request_: Request) -> None:
    assert decide(seen, NOW_MS) == request_


@pytest.mark.parametrize(
    "value",
    ["", "now", "billing-1", "0", "-7", "7.0", "7 a b", "7 a\x1b", "9" * 5_000, "7 " + "a" * 200_000],
    ids=lambda value: ascii(value[:9]),
)
def test_bad_value_gets_a_warning_with_field_value_and_form(value: str) -> None:
    seen = asked(value)
    answer = decide(seen, NOW_MS)
    assert isinstance(answer, Answer)
    posted = report(seen.body, answer, NOW).body
    assert (posted["type"], posted["reason"]) == ("Warning", Outcome.INVALID)
    names(posted["note"], ANNOTATION_TRANSFER, repr(value[:3]).rstrip("'"), "TERM POD")
    assert removal(seen.body).body["metadata"]["annotations"] == {ANNOTATION_TRANSFER: None}


REFUSALS = {
    "the holder as successor": (asked("7 billing-0"), Outcome.INVALID, "billing-0"),
    "former term": (asked("6"), Outcome.REFUSED, "7"),
    "future term": (asked("8"), Outcome.REFUSED, "7"),
    "vacant": (asked("7", ended(term=7)), Outcome.REFUSED, "holder"),
    "put back": (asked("7", tried="7"), Outcome.REFUSED, ANNOTATION_TRIED),
    "put back after another": (asked("7 a", tried="7 b"), Outcome.REFUSED, ANNOTATION_TRIED),
    "restored without a status": (asked("7", status={}), Outcome.REFUSED, "status"),
    "shards": (asked("7", spec={"shards": 4}), Outcome.REFUSED, "shards"),
    "keys": (asked("7", spec={"keys": True}), Outcome.REFUSED, "keys"),
    "replaces": (asked("7", spec={"replaces": "shop/old"}), Outcome.REFUSED, "spec.replaces"),
    "paused": (asked("7", spec={"mode": "Paused"}), Outcome.REFUSED, "Paused"),
    "observed only": (asked("7", spec={"mode": "ObserveOnly"}), Outcome.REFUSED, "ObserveOnly"),
    "other cluster": (asked("7", other_cluster="west"), Outcome.REFUSED, "west"),
    "declared by hand": (asked("7", declared=Spec(duration_ms=3_000)), Outcome.REFUSED, "spec"),
    "no majority": (asked("7", quorum=DOWN), Outcome.FAILED, "default"),
    "no quorum": (asked("7", quorum=None), Outcome.FAILED, "default"),
}


@pytest.mark.parametrize(("seen", "outcome", "word"), REFUSALS.values(), ids=REFUSALS)
def test_request_that_must_not_act_is_refused_with_its_cause(seen: Observed, outcome: Outcome, word: str) -> None:
    answer = decide(seen, NOW_MS)
    assert isinstance(answer, Answer)
    assert answer.outcome is outcome
    names(answer.note, word)


@pytest.mark.parametrize("written_ms", [NOW_MS - AGE_MAX_S * 1_000, None])
def test_request_that_has_waited_or_has_no_age_is_refused(written_ms: int | None) -> None:
    answer = decide(asked("7"), written_ms)
    assert isinstance(answer, Answer)
    assert answer.outcome is Outcome.REFUSED


def test_request_waits_for_an_operator_that_is_starting_but_not_for_a_quorum_that_is_down() -> None:
    assert is_early(asked("7", is_history_known=False))
    assert is_early(asked("7", quorum=QuorumView()))
    assert not is_early(asked("7", quorum=DOWN, is_history_known=False))
    assert not is_early(asked("7"))


def test_age_is_that_of_the_first_manager_of_the_request() -> None:
    owned: Any = {"f:metadata": {"f:annotations": {f"f:{ANNOTATION_TRANSFER}": {}}}}
    entries = [
        {"time": "2020-01-01T00:00:00Z", "fieldsV1": {"f:spec": {}}},
        {"time": "2026-01-01T00:00:09Z", "fieldsV1": owned},
        {"time": "2026-01-01T00:00:00Z", "fieldsV1": owned},
    ]
    assert requested_ms({"metadata": {"managedFields": entries}}) == AT_MS
    assert requested_ms({"metadata": {}}) is None


def test_removal_records_the_request_and_applies_only_to_the_version_that_was_read() -> None:
    annotations = {ANNOTATION_TRANSFER: None, ANNOTATION_TRIED: "8 a"}
    assert removal(asked(" 8  a").body).body == {"metadata": {"resourceVersion": "42", "annotations": annotations}}
