"""The Events planned for a LeaderLease. Each change since the last reconciliation is reported once."""

import msgspec
import pytest

from leaderlease.controller.actions import Post
from leaderlease.controller.connections.quorum_view import Term
from support.observations import AT_MS, LATER, done, ended, held, holder, observed, of, plan, pod, reasons


@pytest.mark.parametrize(
    ("reason", "told"),
    [
        ("Released", "LeaderStepDown"),
        ("Transferred", "LeaderStepDown"),
        ("Expired", "LeaderLost"),
        ("Revoked", "LeaderLost"),
        ("Unknown", "LeaderTermEnded"),
    ],
)
def test_one_event_reports_why_a_term_ended(reason: str, told: str) -> None:
    seen = done(observed(held(), pods=(pod(),)))
    after = msgspec.structs.replace(seen, history=ended(reason), holder_pod=None)
    assert reasons(after) == [told]
    (post,) = of(Post, plan(after))
    assert post.body["type"] == ("Warning" if told == "LeaderLost" else "Normal")
    verb = {"Released": "released", "Transferred": "handed over", "Unknown": "no longer holds"}.get(reason, "lost")
    assert post.body["note"].startswith(f"billing-0 {verb} term 1")
    assert post.body["related"]["name"] == "billing-0"
    assert post.body["regarding"]["uid"] == "11111111-2222"


def test_events_for_several_terms_are_emitted_in_order_with_unique_names() -> None:
    seen = done(observed(held()))
    older = (Term(2, holder("billing-1"), AT_MS, AT_MS, "Released"), Term(1, holder(), AT_MS, AT_MS, "Expired"))
    after = msgspec.structs.replace(seen, history=held("billing-2", 3, *older))
    assert reasons(after) == ["LeaderLost", "LeaderElected", "LeaderStepDown", "LeaderElected"]
    names = [post.body["metadata"]["name"].split(".") for post in of(Post, plan(after))]
    assert [(name[:2], name[2], name[4]) for name in names] == [
        (["billing", "11111111"], *change)
        for change in (("1", "ended"), ("2", "elected"), ("2", "ended"), ("3", "elected"))
    ]
    assert len({name[3] for name in names}) == 3, "each grant has its own name, even if a term repeats"


def test_first_reconcile_emits_no_events_for_past_terms() -> None:
    """The quorum may still have history from an earlier LeaderLease with the same name."""
    assert reasons(observed(held("billing-1", 9, Term(8, holder(), AT_MS, AT_MS, "Released")))) == ["LeaderElected"]
    assert reasons(observed(ended())) == []


def test_event_name_is_deterministic() -> None:
    """A deterministic name prevents a retry or another operator replica from creating a duplicate Event."""
    seen = observed(held())
    again = msgspec.structs.replace(seen, now=LATER)
    assert [p.body["metadata"]["name"] for p in of(Post, plan(seen))] == [
        p.body["metadata"]["name"] for p in of(Post, plan(again))
    ]
