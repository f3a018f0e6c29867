"""Tests of acceptor recovery after a restart (R5).

The acceptor restarts every lease timer before it replies. Its persisted ballot ceiling is an upper bound on the
promises that it did not write to disk.
"""

from leaderlease.paxos.acceptor import CEILING_BLOCK, NEVER, Acceptor, Ceiling, Persist, Record, Respond
from leaderlease.paxos.ballot import ZERO, Ballot, ceiling_ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import (
    Accept,
    Guarded,
    Nack,
    Peek,
    Peeked,
    Prepare,
    Promise,
    Renewed,
)
from leaderlease.paxos.proposer import Outcome
from support.core import ALICE, BOB, CHARLIE, KEY, World, ballot_of

VALUE = Value(1, ALICE, 1_000)


def _restarted(value: Value | None, now_ms: int = 5_000, promised: Ballot | None = None) -> Acceptor:
    record = Record(KEY, promised or ballot_of(13), ballot_of(13), value)
    return Acceptor(1, [record], 0, now_ms)


def test_h6_restarted_acceptor_treats_a_stored_lease_as_held_for_its_full_duration() -> None:
    """The time of the last renewal is not stored, so the acceptor assumes that the lease has just been renewed."""
    acceptor = _restarted(VALUE)
    assert acceptor.registers[KEY].remaining_ms(5_000) == 1_001
    (reply,) = acceptor.handle("4", Prepare(1, KEY, ballot_of(24), BOB.nonce), 6_000)
    assert isinstance(reply, Respond)
    assert isinstance(reply.reply, Guarded)


def test_h6_restarted_timer_uses_stored_duration_and_lock_delay() -> None:
    """The configured duration may have changed since the grant."""
    acceptor = _restarted(Value(1, ALICE, 700_000, lock_delay_ms=300))
    assert acceptor.registers[KEY].remaining_ms(5_000) == 700_301


def test_h6_restarted_acceptor_considers_lease_held_despite_newer_promise() -> None:
    """A promise to another candidate does not prove that the holder has stopped."""
    acceptor = _restarted(VALUE, promised=ballot_of(24))
    assert acceptor.registers[KEY].is_live(5_500)
    (reply,) = acceptor.handle("5", Prepare(1, KEY, ballot_of(35), CHARLIE.nonce), 5_500)
    assert isinstance(reply, Respond)
    assert isinstance(reply.reply, Guarded)


def test_h6_permanent_lock_never_expires_after_restart() -> None:
    acceptor = _restarted(Value(1, ALICE, None))
    assert acceptor.registers[KEY].expires_ms == NEVER
    assert acceptor.registers[KEY].remaining_ms(1 << 50) is None
    assert acceptor.registers[KEY].is_live(1 << 50)


def test_vacant_register_stays_vacant_after_restart() -> None:
    acceptor = _restarted(Value(4, None, 1_000))
    assert not acceptor.registers[KEY].is_live(5_000)
    assert acceptor.registers[KEY].remaining_ms(5_000) == 0


def test_h6_candidate_waits_full_duration_after_all_nodes_restart() -> None:
    """Every lease timer is lost in the restart, but the holder still considers its lease valid."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    assert world.believe(ALICE, alice)
    world.advance(500)
    world.restart(1, 2, 3)
    for _ in range(2):
        bob = world.acquire(2, BOB)
        if bob.outcome is not None and bob.outcome.is_chosen:
            world.believe(BOB, bob)
    assert bob.outcome is Outcome.LIVE
    world.advance(1_001)
    bob = world.acquire(2, BOB)
    assert bob.outcome is Outcome.CHOSEN
    assert world.believe(BOB, bob)


def test_clock_reset_on_reboot_does_not_affect_timer_length() -> None:
    """Clock readings are not persisted, so after a reboot the lease duration is measured on the new clock."""
    world = World(1)
    world.acquire(1, ALICE)
    assert world[1].register().expires_ms > 1_000
    world.restart(1)
    assert world[1].clock_ms() == 0
    assert world[1].register().expires_ms == 1_001


def test_h5_acceptor_reserves_ballot_numbers_before_they_are_needed() -> None:
    """Ballot counters are reserved in blocks, early enough that promises do not have to wait for a disk write."""
    acceptor = Acceptor(1, [], 0, 0)
    effects = acceptor.handle("3", Prepare(1, KEY, ballot_of(13), ""), 0)
    assert effects[1:] == [Persist(Ceiling(1 + CEILING_BLOCK))]
    for effect in effects:
        assert isinstance(effect, Persist)
        acceptor.persisted(effect.record, 0)
    nearly = Ballot(CEILING_BLOCK // 2 + 2, "3", 1)
    effects = acceptor.handle("3", Prepare(1, KEY, nearly, ""), 0)
    assert isinstance(effects[0], Respond), "below the ceiling a promise needs no fsync"
    assert effects[1:] == [Persist(Ceiling(nearly.counter + CEILING_BLOCK))]


def test_h5_each_promise_is_written_to_disk_until_a_ballot_range_has_been_reserved() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.handle("3", Prepare(1, KEY, ballot_of(13), ""), 0)
    effects = acceptor.handle("3", Prepare(1, "l/shop/other", ballot_of(23), ""), 0)
    assert [type(effect) for effect in effects] == [Persist]


def test_h5_restarted_acceptor_rejects_all_ballots_in_previously_reserved_range() -> None:
    """The persisted upper bound on promised ballots is inclusive and also applies to registers that are not on disk."""
    acceptor = Acceptor(1, [Record(KEY, ballot_of(13), ballot_of(13), VALUE)], 100, 5_000)
    for key in (KEY, "l/shop/unheard-of"):
        top = Ballot(100, "9", 7)
        assert acceptor.handle("9", Prepare(1, key, top, ALICE.nonce), 5_000) == [
            Respond("9", Nack(key, top, ceiling_ballot(100)))
        ]
        low = Ballot(99, "9", 7)
        assert acceptor.handle("9", Accept(1, key, low, VALUE), 5_000) == [
            Respond("9", Nack(key, low, ceiling_ballot(100)))
        ]
        effects = acceptor.handle("9", Prepare(1, key, Ballot(101, "1", 1), ALICE.nonce), 5_000)
        assert isinstance(effects[0], Persist)
    assert acceptor.handle("9", Peek(1, "l/shop/never", 1), 5_000) == [
        Respond("9", Peeked("l/shop/never", 1, ceiling_ballot(100), ZERO, None, 0))
    ]


def test_h5_restarted_acceptor_rejects_renewals_that_use_a_ballot_from_before_the_restart() -> None:
    """A promise to another candidate may have been lost, so the holder must continue under a higher ballot."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    assert world.believe(ALICE, alice)
    world.restart(2, 3)
    round_ = world.renew(1, alice)
    world.settle()
    assert round_.acknowledged() == {"1"}
    assert round_.answers["2"] == Renewed(round_.renew.attempt, nacked=(0,))
    again = world.acquire(1, ALICE)
    if again.outcome is Outcome.PREEMPTED:
        again = world.acquire(1, ALICE)
    assert again.outcome is Outcome.CHOSEN
    assert again.decision == alice.decision, "the same nonce must keep its value and term"


def test_h5_promise_lost_in_restart_does_not_let_two_values_be_chosen() -> None:
    """One proposer gets promises from nodes 1 and 2, and another from nodes 2 and 3.

    Node 2 restarts before their Accept messages arrive.
    """
    world = World(3)
    world.prepare_ahead(3, "l/shop/other")
    world.settle()  # Every node has a ceiling now, so that promises below it are volatile.
    alice = world.ask(1, ALICE)
    world.deliver(Prepare, to={1, 2})
    world.drop(Prepare)
    world.deliver(Promise)
    late = [e for e in world.wire if isinstance(e.message, Accept)]
    world.wire.clear()
    bob = world.ask(3, BOB)
    world.deliver(Prepare, to={2, 3})
    world.drop(Prepare)
    world.deliver(Promise)
    world.restart(2)
    world.wire, kept = late, world.wire
    world.settle(among={1, 2})
    world.wire = kept
    world.settle(among={2, 3})
    assert alice.outcome is not Outcome.CHOSEN
    assert bob.outcome is not Outcome.CHOSEN, "the ceiling refuses both, and both may ask again"
    assert world[2].accepted() == (0, "")


def test_election_succeeds_when_a_member_restarts_before_persisting_its_promise() -> None:
    """The promise was never sent, so losing it is safe."""
    world = World(3)
    world[2].disk.is_manual = True
    alice = world.ask(1, ALICE)
    world.deliver(Prepare)
    world.restart(2)
    assert not world[2].acceptor.registers
    world[2].disk.is_manual = False
    world.settle()
    assert alice.outcome is Outcome.CHOSEN
    assert alice.promises == {"1", "3"}


def test_restarted_acceptor_rejects_other_candidates_before_first_fsync() -> None:
    """A candidate's low ballot is rejected because a higher ballot may have been promised before the restart.

    The candidate's high ballot is rejected because the lease is held. No disk write completes after the restart, so
    both checks must be active before the first message arrives.
    """
    world = World(3)
    world.acquire(1, ALICE)
    world.advance(5_000)
    world.restart(3)
    world[3].disk.is_manual = True
    low = world.ask(2, BOB)
    world.deliver(Prepare, to={3})
    world.deliver(Nack, source=3)
    assert low.preempted_by == ceiling_ballot(world[3].disk.ceiling)
    high = world.ask(2, BOB)
    assert high.ballot > low.preempted_by
    world.deliver(Prepare, to={3})
    world.deliver((Guarded, Promise), source=3)
    assert high.guarded["3"].value.holder == ALICE
    assert high.guarded["3"].remaining_ms == 1_001
    assert not high.promises
    assert not world[3].disk.queue, "a rejected Prepare must not write to disk"
