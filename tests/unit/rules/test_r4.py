"""Tests that an acceptor persists its state before it replies (R4).

The promise and the accepted value are stored in one record. Replies for each register are sent in order.
"""

import pytest

from leaderlease.errors import InvariantViolated
from leaderlease.paxos.acceptor import DEFERRED_MAX, Acceptor, Ceiling, Persist, Record, Respond
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Accepted, Nack, Peek, Peeked, Prepare, Promise
from leaderlease.paxos.proposer import Outcome
from support.acceptors import VALUE, having_accepted
from support.core import ALICE, BOB, CHARLIE, KEY, World, ballot_of


def test_h27_accept_is_acknowledged_only_after_commit() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    effects = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    record = Record(KEY, ballot_of(13), ballot_of(13), VALUE)
    assert effects == [Persist(record)]
    assert acceptor.registers[KEY].value is None, "the value must not be visible before it is durable"
    assert acceptor.persisted(record, 0) == [Respond("3", Accepted(KEY, ballot_of(13)))]
    assert acceptor.registers[KEY].value == VALUE


def test_h5_promise_is_persisted_before_it_is_sent_if_its_ballot_was_not_reserved() -> None:
    """A promise lost in a restart would let two majorities choose different values."""
    acceptor = Acceptor(1, [], 0, 0)
    effects = acceptor.handle("3", Prepare(1, KEY, ballot_of(13), ALICE.nonce), 0)
    assert not any(isinstance(effect, Respond) for effect in effects)
    record = Record(KEY, ballot_of(13), ZERO, None)
    assert effects[0] == Persist(record)
    assert acceptor.registers[KEY].promised == ZERO
    assert acceptor.persisted(record, 0) == [
        Respond("3", Promise(KEY, ballot_of(13), ZERO, None)),
    ]
    assert acceptor.registers[KEY].promised == ballot_of(13)


def test_h10_accepting_a_value_also_raises_the_promised_ballot() -> None:
    acceptor = having_accepted(ballot=ballot_of(14))
    assert acceptor.registers[KEY].promised == ballot_of(14)
    assert acceptor.handle("3", Prepare(1, KEY, ballot_of(13), ALICE.nonce), 0) == [
        Respond("3", Nack(KEY, ballot_of(13), ballot_of(14)))
    ]
    assert acceptor.handle("3", Accept(1, KEY, ballot_of(13), Value(1, BOB, 1_000)), 0) == [
        Respond("3", Nack(KEY, ballot_of(13), ballot_of(14)))
    ]


def test_h10_accept_below_promised_ballot_is_rejected() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    persist = acceptor.handle("4", Prepare(1, KEY, ballot_of(14), BOB.nonce), 0)[0]
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    assert acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0) == [
        Respond("3", Nack(KEY, ballot_of(13), ballot_of(14)))
    ]
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(14), VALUE), 0)
    assert isinstance(persist, Persist), "the ballot that was promised is accepted"


def test_h10_acceptor_that_missed_a_prepare_rejects_lower_ballots_once_it_accepts_the_value() -> None:
    """Node 3 accepts a value under ballot 12 without having received the Prepare for that ballot.

    A delayed Accept for ballot 11 must not overwrite the value.
    """
    world = World(3)
    alice = world.ask(1, ALICE)
    world.deliver(Prepare, to={1, 3})
    world.drop(Prepare)
    world.deliver(Promise)
    held_back = [e for e in world.wire if isinstance(e.message, Accept)]
    world.wire.clear()
    bob = world.ask(2, BOB)
    world.deliver(Prepare, to={1, 2})
    world.drop(Prepare)
    world.deliver(Promise)
    world.deliver(Accept, to={2, 3})
    world.drop(Accept)
    world.deliver(Accepted)
    assert bob.outcome is Outcome.CHOSEN
    world.wire += held_back
    world.settle()
    assert alice.outcome is not Outcome.CHOSEN
    assert world[3].accepted() == (12, "bob")


def test_h4_prepare_waits_until_pending_accept_is_durable() -> None:
    """An immediate Promise would omit a value that the acceptor is about to acknowledge."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert isinstance(persist, Persist)
    assert acceptor.handle("4", Prepare(1, KEY, ballot_of(24), ALICE.nonce), 0) == []
    effects = acceptor.persisted(persist.record, 0)
    assert effects[0] == Respond("3", Accepted(KEY, ballot_of(13)))
    later = effects[1]
    assert isinstance(later, Persist)
    assert isinstance(later.record, Record)
    assert acceptor.persisted(later.record, 0) == [Respond("4", Promise(KEY, ballot_of(24), ballot_of(13), VALUE))], (
        "the promise reports what became durable before it"
    )


def test_h4_proposer_sees_an_accepted_value_that_was_still_being_written_to_disk() -> None:
    world = World(3, duration_ms=None)
    world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    for node in world.nodes.values():
        node.disk.is_manual = True
    world.deliver(Accept)
    bob = world.ask(2, BOB)
    world.deliver(Prepare)
    for member in (1, 2, 3):
        while world[member].disk.queue:
            world.fsync(member)
    for node in world.nodes.values():
        node.disk.is_manual = False
    world.settle()
    assert bob.outcome is Outcome.LIVE
    assert [world[n].accepted() for n in (1, 2, 3)] == [(11, "alice")] * 3


def test_messages_for_one_register_are_answered_in_arrival_order() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    effects = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    waiting = [
        ("4", Accept(1, KEY, ballot_of(24), Value(2, BOB, 1_000))),
        ("5", Prepare(1, KEY, ballot_of(15), CHARLIE.nonce)),
        ("5", Accept(1, KEY, ballot_of(35), Value(3, CHARLIE, 1_000))),
    ]
    for origin, message in waiting:
        assert acceptor.handle(origin, message, 0) == []
    replies = []
    while effects:
        effect = effects.pop(0)
        if isinstance(effect, Respond):
            replies.append(effect.reply)
        elif isinstance(effect, Persist):
            assert not any(isinstance(other, Persist) for other in effects)
            effects += acceptor.persisted(effect.record, 0)
    assert replies == [
        Accepted(KEY, ballot_of(13)),
        Accepted(KEY, ballot_of(24)),
        Nack(KEY, ballot_of(15), ballot_of(24)),
        Accepted(KEY, ballot_of(35)),
    ]
    assert acceptor.registers[KEY].deferred is None


def test_pending_write_blocks_neither_other_registers_nor_reads() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    effects = acceptor.handle("3", Accept(1, "l/shop/other", ballot_of(23), VALUE), 0)
    assert isinstance(effects[0], Persist)
    assert acceptor.handle("3", Peek(1, KEY, 5), 0) == [
        Respond("3", Peeked(KEY, 5, ZERO, ZERO, None, 0)),
    ], "a Peek must return the durable state immediately"


def test_h27_acceptor_raises_an_error_if_storage_reports_an_unexpected_commit() -> None:
    """A commit of a record that is not pending indicates a bug in the driver."""
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    with pytest.raises(InvariantViolated):
        acceptor.persisted(Record(KEY, ballot_of(24), ballot_of(24), VALUE), 0)
    acceptor = having_accepted()
    with pytest.raises(InvariantViolated):
        acceptor.persisted(Record(KEY, ballot_of(13), ballot_of(13), VALUE), 0)


def test_h27_accept_lost_in_crash_before_fsync_is_never_acknowledged() -> None:
    """Two nodes lose an Accept in a crash. Term 1 was never granted, so another candidate can still receive it."""
    world = World(3)
    alice = world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    for member in (2, 3):
        world[member].disk.is_manual = True
    world.settle()
    assert alice.outcome is None
    world.restart(2, 3)
    for member in (2, 3):
        world[member].disk.is_manual = False
    for _ in range(4):
        bob = world.ask(2, BOB)
        world.settle(among={2, 3})
    assert bob.outcome is Outcome.CHOSEN
    assert bob.decision is not None
    assert bob.decision.value.term == 1
    assert world.believe(BOB, bob)


def test_number_of_messages_waiting_for_pending_write_is_limited() -> None:
    """Excess messages are counted and dropped, which the protocol tolerates like any other message loss."""
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    for _ in range(DEFERRED_MAX + 7):
        assert acceptor.handle("4", Prepare(1, KEY, ballot_of(14), BOB.nonce), 0) == []
    assert acceptor.deferred_dropped == 7


def test_acceptor_sends_no_message_after_reserving_a_ballot_range_on_disk() -> None:
    """The acceptor reserves a range of ballots on disk only so that later promises need no disk write."""
    acceptor = Acceptor(1, [], 0, 0)
    assert acceptor.persisted(Ceiling(100), 0) == []
    assert acceptor.ceiling == 100


def test_timer_starts_when_record_becomes_durable() -> None:
    """Starting the timer later than the arrival of the Accept is safe, because the acceptor only waits longer."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 700)
    assert acceptor.registers[KEY].remaining_ms(700) == 1_001


def test_lease_timer_is_not_shortened_when_the_holder_requests_a_shorter_duration() -> None:
    """The holder may still rely on the longer duration (H20)."""
    acceptor = having_accepted()
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(24), Value(1, ALICE, 100)), 10)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 10)
    assert acceptor.registers[KEY].remaining_ms(10) == 991


def test_new_holder_does_not_inherit_previous_timer() -> None:
    acceptor = having_accepted()
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(24), Value(2, BOB, 100)), 10)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 10)
    assert acceptor.registers[KEY].remaining_ms(10) == 101
