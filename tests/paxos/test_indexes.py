"""The indexes of an acceptor: vacant leases, releases, keys in order, and the order of changes."""

import pytest

from leaderlease.paxos.acceptor import RELEASED_EARLY_MAX, Respond
from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, SyncPage, SyncRequest
from leaderlease.paxos.register import STALE_MAX, Changes
from support.acceptors import BALLOT, EXPIRY_MS, HIGHER, VALUE, accept, changed_since, holding, release, renews
from support.core import KEY


def test_k9_a_lease_is_vacant_only_when_its_timer_has_ended() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS - 1)
    assert not acceptor.is_vacant(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    assert acceptor.is_vacant(KEY)


def test_k9_a_lease_that_is_renewed_at_the_instant_of_its_expiry_is_not_vacant() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    assert renews(acceptor, KEY, EXPIRY_MS)
    assert not acceptor.is_vacant(KEY)
    assert not acceptor.expired


def test_k4_followers_learn_of_a_release_after_the_expiry() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    cursor = acceptor.changes.last
    release(acceptor, KEY)
    assert changed_since(acceptor, cursor) == [KEY]


def test_k9_only_leases_count_for_the_highest_term() -> None:
    acceptor = holding()
    accept(acceptor, MEMBER_KEY, BALLOT, Value(9))
    assert acceptor.term_max == 0
    accept(acceptor, KEY, BALLOT)
    assert acceptor.term_max == VALUE.term


def test_releases_are_written_in_bounded_batches() -> None:
    keys = ["l/a", "l/b", "l/c"]
    acceptor = holding(*keys)
    for key in keys:
        release(acceptor, key)
    assert [[record.key for record in acceptor.notes(2)] for _ in range(3)] == [keys[:2], keys[2:], []]


def test_only_the_latest_releases_that_overtake_their_accepts_are_remembered() -> None:
    acceptor = holding(KEY)
    ballots = [Ballot(2 + number, "3", 1) for number in range(RELEASED_EARLY_MAX + 1)]
    for ballot in ballots:
        release(acceptor, KEY, ballot)
    assert acceptor.registers[KEY].released_early == set(ballots[1:])


def test_each_key_is_listed_once_and_in_order_during_and_after_a_compaction() -> None:
    acceptor, vacant = holding("l/held", "l/dropped", "l/again"), ["l/dropped", "l/again"]
    for key in vacant:
        release(acceptor, key)
    acceptor.open(2, {}, 0, is_compacting=True)
    assert acceptor.drop(vacant, floor=VALUE.term) == vacant
    accept(acceptor, "l/again", Ballot(first_counter(2) + 1, "3", 1))
    assert list(acceptor.keys_after("")) == ["l/again", "l/held"]
    acceptor.end_compaction()
    assert list(acceptor.keys_after("")) == ["l/again", "l/held"]


def test_a_member_that_has_caught_up_gets_an_empty_page_and_keeps_its_cursor() -> None:
    acceptor = holding(KEY)
    last = acceptor.changes.last
    assert acceptor.sync("2", SyncRequest(1, 7, "", 10, last)) == [Respond("2", SyncPage(7, (), "", last, last))]


@pytest.mark.parametrize(("superseded", "kept"), [(3 + STALE_MAX, 3 + STALE_MAX), (4 + STALE_MAX, 0)])
def test_superseded_changes_are_pruned_only_above_their_bound(superseded: int, kept: int) -> None:
    """Pruning reads all entries, so it must be rare."""
    changes = Changes(0)
    for key in "abc" + "c" * superseded:
        changes.note(key)
    entries, registers = changes.restart([])
    assert len(entries) - len(registers) == kept


def test_a_disk_that_stays_behind_does_not_collect_releases() -> None:
    """Each term is released before it is durable here, and the queue of the register never empties."""
    acceptor = holding(KEY)
    register = acceptor.registers[KEY]
    for number in range(2, 10):
        acceptor.handle("3", Accept(1, KEY, Ballot(number, "3", 1), VALUE), 0)
        release(acceptor, KEY, Ballot(number, "3", 1))
        if number > 3:
            acceptor.persisted(register.pending[2], 0)
            assert register.is_released
            assert register.released_early == {Ballot(left, "3", 1) for left in range(number - 2, number + 1)}


def test_s7_a_release_does_not_apply_to_another_ballot_that_is_being_written() -> None:
    acceptor = holding(KEY)
    acceptor.handle("3", Accept(1, KEY, HIGHER, VALUE), 0)
    release(acceptor, KEY)
    assert acceptor.registers[KEY].is_released
    assert acceptor.registers[KEY].released_early is None
