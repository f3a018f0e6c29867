"""Tests for the chosen values that a node stores and the events it sends to watchers."""

import pytest

from leaderlease.base.log_fields import ATTRIBUTE
from leaderlease.node.engine.core.stats import Stats
from leaderlease.node.engine.views.chosen import HISTORY_MAX, ChosenValues, Watch
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.wire.session import Transition
from support.core import ALICE, BOB
from support.nodes import NAME


class Watched:
    """A ``ChosenValues`` store with a watch that collects the transitions of one lease."""

    def __init__(self) -> None:
        self.stats = Stats()
        self.now_ms = 0
        self.values = ChosenValues(self.stats, lambda: 0, lambda: self.now_ms, lambda name: None)
        self.seen: list[Transition] = []
        self.values.subscribe(Watch(1, NAME, True, self.seen.append), 0)

    def chosen(self, counter: int, term: int, holder: Holder | None = ALICE, reason: str = "acquired") -> None:
        """Record a chosen value."""
        self.values.record(NAME, Ballot(counter, "1", 1), Value(term, holder, 1_000), reason)

    def told(self) -> list[tuple[str, int]]:
        """Return the kind and term of each event received."""
        return [(transition.kind, transition.term) for transition in self.seen]


def test_h21_chosen_value_with_older_ballot_is_ignored() -> None:
    watched = Watched()
    watched.chosen(5, 2, BOB)
    watched.chosen(3, 1, ALICE)
    watched.chosen(4, 3, ALICE)
    assert watched.told() == [("resync", 2)]
    assert watched.values.views[NAME].holder == BOB


def test_same_holder_with_higher_ballot_is_not_a_leader_change() -> None:
    """The term is unchanged when a holder gets a new ballot, so no event is sent and no leader change is counted."""
    watched = Watched()
    watched.chosen(1, 1)
    watched.chosen(1, 1)
    watched.chosen(9, 1, reason="")
    assert watched.told() == [("acquired", 1)]
    assert watched.stats.leader_changes["acquired"] == 1
    watched.chosen(5, 1)
    assert watched.values.views[NAME].ballot == Ballot(9, "1", 1)


def test_end_of_term_is_reported_once() -> None:
    """A release message, the expiry timer and a durable write can each end a term. Only the first is reported."""
    watched = Watched()
    watched.chosen(1, 1)
    watched.values.ended(NAME, 1, "released")
    watched.values.ended(NAME, 1, "expired")
    watched.chosen(2, 1, None, "released")
    assert watched.told() == [("acquired", 1), ("released", 1)]
    assert watched.stats.expired == 0


def test_expiry_of_earlier_term_does_not_affect_current_term() -> None:
    """Covers rule H21."""
    watched = Watched()
    watched.chosen(1, 1)
    watched.chosen(2, 2, BOB)
    watched.values.ended(NAME, 1, "expired")
    assert watched.told() == [("acquired", 1), ("acquired", 2)]
    assert not watched.values.views[NAME].ended


def test_watcher_need_not_resync_if_the_first_event_is_a_release_in_term_1() -> None:
    watched = Watched()
    watched.chosen(1, 1, None, "released")
    assert watched.told() == [("released", 1)]


def test_watcher_must_resync_if_the_node_missed_earlier_terms_of_the_lease() -> None:
    """A watcher that saw term 1 on another node has missed the start of term 2 and must reread the lease."""
    for holder, reason in ((None, "revoked"), (BOB, "acquired")):
        watched = Watched()
        watched.values.subscribe(Watch(2, NAME, True, watched.seen.append), 1)
        watched.chosen(4, 2 if holder is None else 3, holder, reason)
        assert {kind for kind, _ in watched.told()} == {"resync"}


def test_leaderless_time_counts_only_the_gap_between_holders() -> None:
    """Choosing the same holder again with a higher ballot does not count as a failover."""
    watched = Watched()
    watched.chosen(1, 1)
    watched.now_ms = 500
    watched.chosen(2, 1, reason="")
    watched.values.ended(NAME, 1, "expired")
    watched.now_ms = 700
    watched.chosen(3, 2, BOB)
    assert watched.stats.leaderless_ms == 200


def test_watcher_must_resync_if_its_last_term_is_no_longer_in_the_history() -> None:
    watched = Watched()
    for term in range(1, HISTORY_MAX + 10):
        watched.chosen(term, term, ALICE if term % 2 else BOB)
    history = watched.values.views[NAME].history
    assert history is not None
    assert len(history) == HISTORY_MAX
    late: list[Transition] = []
    watched.values.subscribe(Watch(2, NAME, True, late.append), 3)
    assert [transition.kind for transition in late] == ["resync"]


def test_resumed_watch_reports_that_a_term_ended_while_the_watcher_was_disconnected() -> None:
    watched = Watched()
    watched.chosen(1, 1)
    watched.values.ended(NAME, 1, "released")
    watched.chosen(2, 2, BOB)
    late: list[Transition] = []
    watched.values.subscribe(Watch(2, NAME, True, late.append), 1)
    assert [(transition.kind, transition.term) for transition in late] == [("released", 1), ("acquired", 2)]


def test_restoring_value_from_disk_emits_no_event() -> None:
    """A restored value without a holder counts as released. A restored holder is identified by nonce only (H19)."""
    watched = Watched()
    watched.values.restore(NAME, Ballot(1, "1", 1), Value(4, ALICE, 1_000))
    assert watched.told() == []
    assert watched.values.has_heard_of(NAME, ALICE)
    assert not watched.values.has_heard_of(NAME, Holder("alice", "", "c" * 32))
    watched.values.restore("shop/other", Ballot(1, "1", 1), Value(4, None, 1_000))
    watched.values.ended("shop/other", 4, "expired")
    assert watched.values.views["shop/other"].ended == "released"


def test_debug_log_has_each_transition_with_the_holder_of_its_term(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG", "leaderlease.leases")
    watched = Watched()
    watched.chosen(1, 1)
    watched.chosen(2, 1, None, "released")
    watched.chosen(5, 3, None, "released")
    assert [getattr(record, ATTRIBUTE) for record in caplog.records] == [
        {"lease": NAME, "term": 1, "ballot": "1.1.1", "holder": ALICE.name},
        {"lease": NAME, "term": 1, "ballot": "2.1.1", "holder": ALICE.name},
        {"lease": NAME, "term": 3, "ballot": "5.1.1"},
    ]
