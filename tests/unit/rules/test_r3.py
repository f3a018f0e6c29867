"""Tests that each ballot is used for at most one value (R3).

A node's incarnation number is persisted before use, and a Prepare must have a strictly higher ballot than the last
promise.
"""

import pytest

from leaderlease.errors import InvariantViolated, RemoteProtocolError
from leaderlease.paxos.acceptor import Acceptor, Halt, Persist, Respond
from leaderlease.paxos.ballot import COUNTER_JUMP_MAX, ZERO, Ballot, ceiling_ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Accepted, Nack, Prepare, Promise
from leaderlease.paxos.proposer import Acquire, Outcome, Phase, Proposer
from support.core import ALICE, BOB, KEY, World, ballot_of
from support.refusals import names

VALUE = Value(1, ALICE, 1_000)


def _prepare(acceptor: Acceptor, ballot: Ballot, nonce: str = "") -> object:
    effects = acceptor.handle(ballot.member, Prepare(1, KEY, ballot, nonce), 0)
    for effect in effects:
        if isinstance(effect, Respond):
            return effect.reply
        assert isinstance(effect, Persist)
        for later in acceptor.persisted(effect.record, 0):
            assert isinstance(later, Respond)
            return later.reply
    raise AssertionError("no reply")


def test_ballots_are_ordered_by_counter_then_member_then_restart_count() -> None:
    ordered = [ZERO, Ballot(1, "1", 9), Ballot(1, "2", 1), Ballot(1, "2", 2), Ballot(2, "1", 1)]
    assert sorted(set(ordered)) == ordered
    assert len(set(ordered)) == 5


def test_h12_prepare_with_already_promised_ballot_is_rejected() -> None:
    """A ballot that is reused after a restart must not start a second attempt."""
    acceptor = Acceptor(1, [], 0, 0)
    assert isinstance(_prepare(acceptor, ballot_of(13)), Promise)
    assert _prepare(acceptor, ballot_of(13)) == Nack(KEY, ballot_of(13), ballot_of(13))
    assert isinstance(_prepare(acceptor, ballot_of(14)), Promise)
    assert _prepare(acceptor, ballot_of(13)) == Nack(KEY, ballot_of(13), ballot_of(14))


def test_h12_duplicate_prepare_does_not_abort_the_proposal() -> None:
    """The duplicate triggers a Nack that contains the proposer's own ballot. The proposer must ignore this Nack."""
    world = World(3)
    attempt = world.ask(1, ALICE)
    for envelope in list(world.wire):
        world.deliver_one(envelope, keep=True)
    world.settle()
    assert attempt.outcome is Outcome.CHOSEN


def test_h12_ballots_created_before_and_after_a_restart_are_distinct() -> None:
    """A restart resets the ballot counter, so only the restart count (``incarnation``) distinguishes the ballots."""
    lives = [Proposer("3", incarnation) for incarnation in (1, 2)]
    first, second = ([life.next_ballot() for _ in range(3)] for life in lives)
    assert [ballot.counter for ballot in first] == [ballot.counter for ballot in second]
    assert not set(first) & set(second)


def test_h12_restarted_proposer_does_not_reuse_ballot() -> None:
    """Node 1 restarts while it is the only node that has accepted its ballot 11.

    The safety checker detects any reuse of a ballot.
    """
    world = World(3)
    world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    world.deliver(Accept, to={1})
    world.drop()
    world.restart(1)
    for _ in range(3):
        world.acquire(1, BOB)
    world.advance(1_002)
    bob = world.acquire(1, BOB)
    assert bob.outcome is Outcome.CHOSEN
    assert bob.ballot.incarnation == 2


def test_h11_proposing_twice_under_one_ballot_raises() -> None:
    world = World(3)
    attempt = world.prepare_ahead(1)
    world.settle()
    assert attempt.phase is Phase.PREPARED
    world.propose(1, attempt, Acquire(ALICE, 1_000))
    with pytest.raises(InvariantViolated):
        world.propose(1, attempt, Acquire(BOB, 1_000))


def test_h11_proposing_before_majority_has_promised_raises() -> None:
    world = World(3)
    attempt = world.prepare_ahead(1)
    world.deliver(Prepare, to={1})
    world.deliver(Promise)
    with pytest.raises(InvariantViolated):
        world.propose(1, attempt, Acquire(ALICE, 1_000))


def test_h11_accept_is_resent_unchanged_to_members_that_did_not_reply() -> None:
    world = World(3)
    attempt = world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    first = {e.target: e.message for e in world.wire if isinstance(e.message, Accept)}
    world.deliver(Accept, to={2})
    world.drop(Accept)
    world.deliver(Accepted)
    assert dict(attempt.repeat()) == {member: first[member] for member in ("1", "3")}
    world.repeat(1, attempt)
    world.settle()
    assert attempt.outcome is Outcome.CHOSEN


def test_prepare_is_resent_only_to_members_that_did_not_reply() -> None:
    world = World(3)
    attempt = world.ask(1, ALICE)
    world.deliver(Prepare, to={2})
    world.drop(Prepare)
    world.deliver(Promise)
    assert [member for member, _ in attempt.repeat()] == ["1", "3"]
    world.repeat(1, attempt)
    world.settle()
    assert attempt.outcome is Outcome.CHOSEN
    assert attempt.repeat() == []


def test_h11_acceptor_halts_if_it_receives_two_values_for_the_same_ballot() -> None:
    """Only a bug can produce two values under one ballot, so neither value can be trusted."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    (effect,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), Value(1, BOB, 1_000)), 0)
    assert isinstance(effect, Halt)
    names(effect.reason, str(ballot_of(13)))
    assert acceptor.registers[KEY].value == VALUE


def test_h11_acceptor_halts_if_it_receives_two_lease_durations_for_the_same_ballot() -> None:
    """The duration is part of the value, so the values differ even though the holder is the same (H20)."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    (effect,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), Value(1, ALICE, 2_000)), 0)
    assert isinstance(effect, Halt)


@pytest.mark.parametrize(
    "ballot",
    [
        Ballot(COUNTER_JUMP_MAX + 1, "3", 1),
        Ballot(2**63, "3", 1),
        Ballot(0, "3", 1),
        Ballot(-1, "3", 1),
        Ballot(1, "", 1),
    ],
    ids=["jump", "overflow", "zero", "negative", "nobody"],
)
def test_h12_invalid_ballot_is_rejected_without_changing_state(ballot: Ballot) -> None:
    """A ballot counter far above all previous ones could exhaust the counter's range, so it is a protocol error."""
    acceptor = Acceptor(1, [], 0, 0)
    for message in (Prepare(1, KEY, ballot, ""), Accept(1, KEY, ballot, VALUE)):
        with pytest.raises(RemoteProtocolError):
            acceptor.handle("3", message, 0)
    assert acceptor.registers == {}
    assert acceptor.counter_max == 0


def test_acceptor_rejects_a_ballot_too_far_above_the_highest_one_it_has_seen() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    _prepare(acceptor, Ballot(COUNTER_JUMP_MAX, "3", 1))
    assert isinstance(_prepare(acceptor, Ballot(2 * COUNTER_JUMP_MAX, "3", 1)), Promise)
    with pytest.raises(RemoteProtocolError):
        _prepare(acceptor, Ballot(3 * COUNTER_JUMP_MAX + 1, "3", 1))


def test_restarted_acceptor_derives_the_maximum_allowed_ballot_from_its_stored_counter() -> None:
    ceiling = 5 * COUNTER_JUMP_MAX
    acceptor = Acceptor(1, [], ceiling, 0)
    assert isinstance(_prepare(acceptor, Ballot(ceiling + COUNTER_JUMP_MAX, "3", 1)), Promise)


def test_ballot_ceiling_sorts_above_all_ballots_with_same_counter() -> None:
    assert Ballot(7, "~" * 36, 1 << 40) < ceiling_ballot(7) < Ballot(8, "0", 1)
    assert ceiling_ballot(0) == ZERO


def test_exactly_one_of_two_proposers_with_equal_ballot_counters_wins() -> None:
    """The member ID is part of the ballot and breaks the tie."""
    world = World(3)
    alice, bob = world.ask(1, ALICE), world.ask(2, BOB)
    assert alice.ballot.counter == bob.ballot.counter == 1
    world.settle()
    outcomes = [alice.outcome, bob.outcome]
    assert outcomes.count(Outcome.CHOSEN) == 1
