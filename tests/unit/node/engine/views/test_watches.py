"""The events that ``ChosenValues`` sends to new, resumed and cancelled watches, and its record of former holders."""

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.core.stats import Stats
from leaderlease.node.engine.views.chosen import HISTORY_MAX, ChosenValues, Watch, released_term
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.wire.session import Transition
from support.core import ALICE, BOB
from support.nodes import NAME

REQUEST, WALL_MS = 7, 1_234


class Known:
    """A ``ChosenValues`` store with a manually advanced clock. Each call to ``choose`` uses a higher ballot."""

    def __init__(self) -> None:
        self.stats, self.now_ms, self._counter = Stats(), 100, 0
        self.values = ChosenValues(self.stats, lambda: WALL_MS, lambda: self.now_ms, lambda name: None)

    def choose(self, term: int, holder: Holder | None, reason: str = "", name: str = NAME) -> None:
        self._counter += 1
        self.values.record(name, Ballot(self._counter, "1", 1), Value(term, holder, 1_000), reason)

    def watch(self, since: int = 0, prefix: str = NAME, *, is_exact: bool = True) -> list[Transition]:
        seen: list[Transition] = []
        watch = Watch(REQUEST, prefix, is_exact, seen.append)
        self.values.subscribe(watch, since)
        for name in [] if is_exact else self.values.names.page(prefix, "", len(self.values.views)):
            self.values.replay(watch, name, since)
        return seen


def _told(
    kind: str, term: int, holder: Holder | None = None, name: str = NAME, gap_ms: int | None = None
) -> Transition:
    return Transition(REQUEST, name, kind, term, holder, WALL_MS, gap_ms)


def test_watch_receives_current_state_then_changes_of_matching_leases() -> None:
    """A watch on an exact name does not match longer names with that prefix."""
    known, longer = Known(), NAME + "-2"
    for name in (longer, "web/lock", NAME):
        known.choose(1, ALICE, name=name)
    known.choose(1, None)
    exact, prefixed = known.watch(), known.watch(prefix="shop/", is_exact=False)
    for name in (longer, "web/lock"):
        known.choose(1, None, "revoked", name)
    assert exact == [_told("state", 1)]
    assert prefixed == [*exact, _told("state", 1, ALICE, longer), _told("revoked", 1, None, longer)]


def test_watch_of_all_leases_includes_name_that_starts_with_digit() -> None:
    known = Known()
    known.choose(1, ALICE, name="0/lock")
    assert known.watch(prefix="", is_exact=False) == [_told("state", 1, ALICE, "0/lock")]


def test_cancelled_watch_receives_no_events() -> None:
    """Unsubscribing twice is harmless."""
    known = Known()
    seen: list[Transition] = []
    watch = Watch(REQUEST, NAME, True, seen.append)
    known.values.subscribe(watch, 0)
    assert (known.values.is_watched(NAME), known.values.is_watched("web/lock")) == (True, False)
    known.values.unsubscribe(watch)
    known.values.unsubscribe(watch)
    known.choose(1, ALICE)
    assert not seen


@pytest.mark.parametrize(
    ("since", "expected"),
    [
        (1, [_told("resync", 6, ALICE)]),
        (2, [_told("resync", 6, ALICE)]),
        (4, [_told("transferred", 5, BOB, gap_ms=0), _told("released", 5), _told("acquired", 6, ALICE, gap_ms=0)]),
        (5, [_told("released", 5), _told("acquired", 6, ALICE, gap_ms=0)]),
        (6, [_told("state", 6, ALICE)]),
        (7, [_told("state", 6, ALICE)]),
    ],
)
def test_resumed_watch_either_replays_all_missed_events_or_requests_a_resync(
    since: int, expected: list[Transition]
) -> None:
    """This node's history of the lease starts at the end of term 3."""
    known = Known()
    known.choose(3, None)
    known.choose(4, ALICE)
    known.choose(5, BOB, "transferred")
    known.choose(5, None, "released")
    known.choose(6, ALICE)
    assert known.watch(since) == expected
    assert known.stats.leader_changes == {"acquired": 2, "transferred": 1}


def test_oldest_event_is_dropped_when_the_watch_history_is_full() -> None:
    known, terms = Known(), list(range(1, HISTORY_MAX + 2))
    for term in terms:
        known.choose(term, ALICE)
    assert [one.term for one in known.watch(1)] == terms[1:]


def test_watchers_are_notified_when_compaction_removes_a_lease() -> None:
    """Compaction keeps a lease whose term is higher than the compaction's term threshold, ``floor`` (K9)."""
    known = Known()
    assert known.watch(1) == []
    known.choose(2, ALICE)
    present = known.watch()
    assert known.watch(is_exact=False) == present
    dropped = _told("expired", 2, gap_ms=0)
    for floor, expected in ((1, []), (2, [dropped]), (2, [dropped])):
        known.values.floor = floor
        known.values.forget(NAME)
        assert present[1:] == expected
    assert [known.watch(since) for since in range(4)] == [[], [_told("resync", 1)], [_told("resync", 2)], []]
    assert known.watch(1, is_exact=False) == []


@pytest.mark.parametrize(("is_released", "holder", "leaderless_ms"), [(False, ALICE, 0), (True, None, 50)])
def test_restored_lease_is_held_unless_it_was_released(
    is_released: bool, holder: Holder | None, leaderless_ms: int
) -> None:
    """For a released lease, leaderless time is measured from node startup."""
    known = Known()
    known.values.restore(NAME, Ballot(1, "0", 1), Value(4, ALICE, 1_000), is_released)
    assert known.watch() == [replace(_told("state", 4, holder), is_unconfirmed=not is_released)]
    known.now_ms += 50
    known.choose(5, BOB)
    assert known.stats.leaderless_ms == leaderless_ms


@pytest.mark.parametrize(("holder", "leaderless_ms"), [(BOB, 0), (None, 50)])
def test_watchers_must_resync_when_a_membership_change_corrects_the_stored_holder(
    holder: Holder | None, leaderless_ms: int
) -> None:
    known = Known()
    known.values.restore(NAME, Ballot(1, "0", 1), Value(4, ALICE, 1_000))
    present = known.watch()
    known.values.replace(NAME, Ballot(1, "0", 2), Value(4, holder, 1_000))
    assert present[1:] == [_told("resync", 4, holder)]
    assert known.watch() == [_told("state", 4, holder)]
    known.now_ms += 50
    known.choose(5, ALICE)
    assert known.stats.leaderless_ms == leaderless_ms


def test_failover_time_is_measured_from_last_renewal() -> None:
    """The holder has probably been down since its last renewal."""
    known = Known()
    known.choose(1, ALICE)
    for term in (1, 2):
        known.now_ms += 5_000
        known.values.ended(NAME, term, "expired", known.now_ms - 1_500)
        known.choose(term + 1, BOB)
    assert (known.stats.expired, known.stats.leaderless_ms, known.stats.failover_seconds.sum_s) == (2, 3_000, 3.0)


@pytest.mark.parametrize(
    ("term", "holder", "reason", "has_released"),
    [(4, None, "released", True), (5, BOB, "transferred", True), (4, None, "revoked", False), (5, BOB, "", False)],
)
def test_term_counts_as_voluntarily_ended_only_after_a_release_or_transfer(
    term: int, holder: Holder | None, reason: str, has_released: bool
) -> None:
    """A holder whose term ends without a release or a transfer may still request the lease again (H18)."""
    known = Known()
    known.choose(4, ALICE)
    known.choose(term, holder, reason)
    assert [known.values.has_released(NAME, who) for who in (ALICE, BOB)] == [has_released, False]
    assert released_term(Value(term, holder, 1_000), reason) == (4 if has_released else None)


def test_resumed_prefix_watch_replays_history_of_every_matching_lease() -> None:
    known, leases = Known(), ("shop/a", "shop/b")
    for name in leases:
        known.choose(1, ALICE, name=name)
        known.choose(1, None, "released", name)
    assert known.watch(1, "shop/", is_exact=False) == [_told("released", 1, name=name) for name in leases]
