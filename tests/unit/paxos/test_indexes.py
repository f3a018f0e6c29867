"""Tests for an acceptor's indexes: vacant leases, pending releases, sorted keys and the change log."""

import pytest

from leaderlease.paxos.acceptor import RELEASED_EARLY_MAX, Respond
from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, SyncPage, SyncRequest
from leaderlease.paxos.register import PRUNE_PERIOD, PRUNED_MAX, STALE_MAX, Changes
from support.acceptors import BALLOT, EXPIRY_MS, HIGHER, VALUE, accept, changed_since, holding, release, renews
from support.core import KEY


def test_k9_lease_becomes_vacant_only_when_its_timer_expires() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS - 1)
    assert not acceptor.is_vacant(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    assert acceptor.is_vacant(KEY)


def test_k9_lease_renewed_exactly_at_expiry_is_not_vacant() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    assert renews(acceptor, KEY, EXPIRY_MS)
    assert not acceptor.is_vacant(KEY)
    assert not acceptor.expired


@pytest.mark.parametrize(("limit", "held"), [(2, 1), (1, 2)])
def test_s10_count_of_held_leases_is_exact_only_when_there_are_few_leases(
    limit: int, held: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.paxos.table.COUNTED_MAX", limit)
    acceptor = holding("l/expired", KEY)
    assert renews(acceptor, KEY, 500)
    assert acceptor.count_held(EXPIRY_MS) == held


def test_k4_release_after_expiry_is_recorded_in_change_log() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, EXPIRY_MS)
    cursor = acceptor.changes.last
    release(acceptor, KEY)
    assert changed_since(acceptor, cursor) == [KEY]


def test_k9_highest_term_is_computed_from_lease_registers_only() -> None:
    acceptor = holding()
    accept(acceptor, MEMBER_KEY, BALLOT, Value(9))
    assert acceptor.term_max == 0
    accept(acceptor, KEY, BALLOT)
    assert acceptor.term_max == VALUE.term


def test_lease_releases_are_persisted_in_bounded_batches() -> None:
    keys = ["l/a", "l/b", "l/c"]
    acceptor = holding(*keys)
    for key in keys:
        release(acceptor, key)
    assert [[record.key for record in acceptor.notes(2)] for _ in range(3)] == [keys[:2], keys[2:], []]


def test_acceptor_limits_how_many_out_of_order_releases_it_buffers() -> None:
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


def test_sync_returns_an_empty_page_to_a_member_that_is_up_to_date() -> None:
    acceptor = holding(KEY)
    last = acceptor.changes.last
    assert acceptor.sync("2", SyncRequest(1, 7, "", 10, last)) == [Respond("2", SyncPage(7, (), "", last, last))]


@pytest.mark.parametrize(("superseded", "kept"), [(3 + STALE_MAX, 3 + STALE_MAX), (4 + STALE_MAX, 0)])
def test_change_log_is_pruned_only_when_it_has_too_many_stale_entries(superseded: int, kept: int) -> None:
    """Pruning reads all entries, so it must be rare."""
    changes = Changes(0)
    changes.restart("abc")
    for key in "a" * superseded:
        changes.note(key)
    entries, registers = changes.restart([])
    assert len(entries) - len(registers) == kept


@pytest.mark.parametrize(("periods", "pruned"), [(2, 0), (3, PRUNED_MAX)])
def test_s10_change_log_is_pruned_one_batch_at_a_time(periods: int, pruned: int) -> None:
    keys = [*map(str, range(3 * PRUNED_MAX)), KEY]
    superseded = len(keys) + STALE_MAX + 1 + periods * PRUNE_PERIOD
    changes = Changes(0)
    for key in keys + [KEY] * superseded:
        changes.note(key)
    entries, registers = changes.restart([])
    assert len(entries) - len(registers) == superseded - pruned


def test_pending_releases_do_not_accumulate_when_disk_lags() -> None:
    """Each term is released before its write completes, and the register's write queue never drains."""
    acceptor = holding(KEY)
    register = acceptor.registers[KEY]
    for number in range(2, 10):
        acceptor.handle("3", Accept(1, KEY, Ballot(number, "3", 1), VALUE), 0)
        release(acceptor, KEY, Ballot(number, "3", 1))
        if number > 3:
            acceptor.persisted(register.pending[2], 0)
            assert register.is_released
            assert register.released_early == {Ballot(left, "3", 1) for left in range(number - 2, number + 1)}


def test_s7_lease_released_before_its_write_completes_cannot_be_renewed() -> None:
    acceptor = holding()
    (persist,) = acceptor.handle("3", Accept(1, KEY, BALLOT, VALUE), 0)
    release(acceptor, KEY)
    acceptor.persisted(persist.record, 0)
    assert not renews(acceptor, KEY, 0)


def test_s7_release_does_not_apply_to_a_higher_ballot_that_is_still_being_written() -> None:
    acceptor = holding(KEY)
    acceptor.handle("3", Accept(1, KEY, HIGHER, VALUE), 0)
    release(acceptor, KEY)
    assert acceptor.registers[KEY].is_released
    assert acceptor.registers[KEY].released_early is None
