"""Tests for the state that an acceptor preserves or discards during an epoch change (K2, K4, K5, K9)."""

import pytest

from leaderlease.errors import InvariantViolated
from leaderlease.paxos.acceptor import Acceptor, Persist, Respond
from leaderlease.paxos.ballot import ZERO, Ballot, first_counter
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import encode_configuration
from leaderlease.paxos.messages import Accept, Copied, Nack
from leaderlease.paxos.register import Record
from support.acceptors import BALLOT, EXPIRY_MS, HIGHER, SECOND, VALUE, changed_since, holding, release, renews
from support.core import BOB, KEY


def test_k2_acceptor_persists_the_next_configuration_when_it_closes_an_epoch() -> None:
    value = Value(2, holder=None, duration_ms=None, body=encode_configuration(SECOND))
    assert holding().close_epoch(SECOND) == [Persist(Record("m/sealed", ZERO, ZERO, value))]


def test_k3_lease_releases_are_not_persisted_while_acceptor_is_between_epochs() -> None:
    acceptor = holding(KEY)
    release(acceptor, KEY)
    acceptor.close_epoch(SECOND)
    assert acceptor.notes(10) == []
    acceptor.open(2, {}, 0)
    assert acceptor.notes(10) == [Record(KEY, BALLOT, BALLOT, VALUE, released=True)]


def test_k5_restart_keeps_only_promises_of_current_epoch() -> None:
    lower, promised = (Ballot(first_counter(2) + number, "3", 1) for number in (1, 2))
    acceptor = Acceptor(2, [Record("l/old", HIGHER, ZERO, None), Record(KEY, promised, ZERO, None)], 0, 0)
    assert list(acceptor.registers) == [KEY]
    assert acceptor.handle("3", Accept(2, KEY, lower, VALUE), 0) == [Respond("3", Nack(KEY, lower, promised))]


def test_k5_starting_same_epoch_twice_raises_invariant_violation() -> None:
    with pytest.raises(InvariantViolated):
        holding().open(1, {}, 0)


def test_k6_starting_an_epoch_resets_reserved_ballot_range() -> None:
    acceptor = Acceptor(1, [], 500, 0)
    acceptor.open(2, {}, 0)
    assert acceptor.ceiling == 0


def test_k3_acceptor_reports_which_registers_changed_when_it_starts_an_epoch() -> None:
    acceptor, newer = holding("l/same", "l/newer", "l/gone"), Value(2, BOB)
    cursor = acceptor.changes.last
    copies = [Copied("l/same", BALLOT, VALUE), Copied("l/newer", HIGHER, newer), Copied("l/gone", ZERO, None)]
    assert acceptor.open(2, {copy.key: copy for copy in copies}, 0) == [Record("l/newer", HIGHER, HIGHER, newer)]
    assert changed_since(acceptor, cursor) == ["l/newer", "l/gone"]


def test_k4_epoch_change_restores_an_expired_lease_if_a_peer_still_considers_it_held() -> None:
    acceptor = holding(KEY)
    acceptor.expire(KEY, 5_000)
    acceptor.open(2, {KEY: Copied(KEY, BALLOT, VALUE)}, 5_000)
    assert not acceptor.is_vacant(KEY)
    assert acceptor.registers[KEY].remaining_ms(5_000) == EXPIRY_MS


def test_k4_lease_cannot_be_renewed_in_the_new_epoch_if_a_peer_reported_its_release() -> None:
    acceptor = holding(KEY)
    acceptor.open(2, {KEY: Copied(KEY, BALLOT, VALUE, released=True)}, 0)
    assert acceptor.is_vacant(KEY)
    assert not renews(acceptor, KEY, 0)


def test_k4_timer_of_released_lease_is_not_restored_in_new_epoch() -> None:
    acceptor = holding(KEY)
    release(acceptor, KEY)
    acceptor.open(2, {}, 0)
    acceptor.carry_timers({KEY: 500}, 0)
    assert acceptor.registers[KEY].is_released
    assert not renews(acceptor, KEY, 0)


def test_k9_compaction_drops_a_lease_that_has_expired_on_all_members() -> None:
    acceptor = holding(KEY)
    acceptor.open(2, {KEY: Copied(KEY, BALLOT, VALUE, is_vacant=True)}, 10, is_compacting=True)
    assert not renews(acceptor, KEY, 10)
    assert acceptor.drop([KEY], floor=VALUE.term) == [KEY]
