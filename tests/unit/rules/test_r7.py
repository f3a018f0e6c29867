"""Tests that terms only increase (R7).

A new term is one higher than the term accepted under the highest ballot. A release does not change the term.
"""

import itertools
import re

import pytest

from leaderlease.errors import ConfigError, RemoteProtocolError
from leaderlease.paxos.acceptor import Acceptor, Record
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import TERM_MAX, Value, check_value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Accepted, Prepare, Promise
from leaderlease.paxos.proposer import Acquire, Attempt, Decision, Outcome, Transfer, Vacate, Write, decide
from support.core import ALICE, BOB, CHARLIE, KEY, World, ballot_of, holder


def _term(attempt: Attempt) -> int:
    assert attempt.decision is not None
    return attempt.decision.value.term


@pytest.mark.parametrize("order", ["".join(order) for order in itertools.permutations("123")])
def test_h13_next_term_does_not_depend_on_the_order_in_which_promises_arrive(order: str) -> None:
    """The value with the highest ballot determines the term, whether or not it was chosen."""
    reported = {
        "1": (ballot_of(11), Value(4, ALICE, 1_000)),
        "2": (ballot_of(35), Value(6, BOB, 1_000)),
        "3": (ballot_of(24), Value(5, ALICE, 1_000)),
        "4": (ballot_of(11), Value(4, ALICE, 1_000)),
    }
    attempt = Attempt(KEY, ballot_of(45), 1, quorum_of("12345"), CHARLIE.nonce, Acquire(CHARLIE, 1_000))
    attempt.start()
    for member in order:
        attempt.on_promise(member, Promise(KEY, ballot_of(45), *reported[member]))
    assert _term(attempt) == 7


def test_h13_proposer_replaces_a_partially_accepted_lease_instead_of_completing_it() -> None:
    """This applies to a lease with a duration. Its term is skipped, and the new candidate gets the next term."""
    decision = decide(Acquire(CHARLIE, 1_000), Value(2, BOB, 1_000))
    assert decision is not None
    assert (decision.value.term, decision.value.holder, decision.is_wanted) == (3, CHARLIE, True)


def test_first_term_is_1() -> None:
    """Zero is not a valid fencing token."""
    decision = decide(Acquire(ALICE, 1_000), None)
    assert decision is not None
    assert decision.value.term == 1


def test_h19_new_process_with_same_name_gets_new_term() -> None:
    """Holders are compared by nonce, not by name."""
    decision = decide(Acquire(holder("alice", life=2), 1_000), Value(3, ALICE, 1_000))
    assert decision is not None
    assert decision.value.term == 4


def test_acquiring_again_with_the_same_nonce_leaves_the_lease_unchanged() -> None:
    """The agreed value is kept even if the holder requests a different duration (H20)."""
    value = Value(3, ALICE, 1_000)
    decision = decide(Acquire(ALICE, 9_000), value)
    assert decision is not None
    assert decision.value == value


def test_h22_tombstone_preserves_term() -> None:
    decision = decide(Vacate(ALICE.nonce), Value(7, ALICE, None))
    assert decision is not None
    assert decision.value == Value(7, None, None)
    after = decide(Acquire(BOB, None), decision.value)
    assert after is not None
    assert after.value.term == 8


def test_transfer_increments_term() -> None:
    decision = decide(Transfer(ALICE.nonce, BOB, 1_000), Value(7, ALICE, 1_000))
    assert decision is not None
    assert (decision.value.term, decision.value.holder) == (8, BOB)


def test_transfer_by_non_holder_writes_nothing() -> None:
    assert decide(Transfer(ALICE.nonce, BOB, 1_000), Value(8, CHARLIE, 1_000)) is None
    assert decide(Transfer(ALICE.nonce, BOB, 1_000), None) is None


def test_release_by_non_holder_does_not_change_value() -> None:
    """If another client holds a permanent lock, the proposer re-proposes that lock unchanged."""
    assert decide(Vacate(ALICE.nonce), Value(8, BOB, 1_000)) is None
    decision = decide(Vacate(ALICE.nonce), Value(8, BOB, None))
    assert decision is not None
    assert (decision.value, decision.is_wanted) == (Value(8, BOB, None), False)


def test_each_write_increments_register_generation() -> None:
    """A lease declaration that is withdrawn and recreated must have a higher generation than the original."""
    value = None
    for generation in (1, 2, 3):
        decision = decide(Write(b"" if generation == 2 else b"x"), value)
        assert decision is not None
        assert decision.value.term == generation
        value = decision.value


def test_conditional_write_fails_on_generation_mismatch() -> None:
    decision = decide(Write(b"y", after=1), Value(2, None, None, body=b"x"))
    assert decision is not None
    assert (decision.is_wanted, decision.value.body) == (False, b"x")
    assert decide(Write(b"y", after=1), None) is None


def test_h22_terms_increase_across_releases_restarts_and_proposer_changes() -> None:
    world = World(3)
    terms = []
    for round_, who in enumerate((ALICE, BOB, CHARLIE, ALICE, BOB)):
        member = round_ % 3 + 1
        me = holder(who.name, life=round_)
        for _ in range(3):
            attempt = world.acquire(member, me)
            if attempt.outcome is Outcome.CHOSEN:
                break
        assert attempt.outcome is Outcome.CHOSEN
        assert world.believe(me, attempt)
        terms.append(_term(attempt))
        if round_ % 2:
            world.referee.released(me.nonce, KEY)
            world.release(member, attempt)
            world.settle()
        else:
            world.advance(1_002)
            world.restart(1, 2, 3)
            world.advance(1_002)
    assert terms == [1, 2, 3, 4, 5]


def test_h22_released_lock_keeps_term_when_all_nodes_restart() -> None:
    world = World(3, duration_ms=None)
    world.acquire(1, ALICE)
    assert world.acquire(1, ALICE, intent=Vacate(ALICE.nonce)).outcome is Outcome.CHOSEN
    world.restart(1, 2, 3)
    for _ in range(2):
        bob = world.acquire(2, BOB)
    assert _term(bob) == 2


def test_h22_delayed_accept_does_not_overwrite_tombstone() -> None:
    """The grant's Accept reaches node 3 after the lock was released, when the node has promised a higher ballot."""
    world = World(3, duration_ms=None)
    world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    late = [e for e in world.wire if isinstance(e.message, Accept) and e.target == "3"]
    world.drop(Accept, to={3})
    world.settle()
    assert world.acquire(2, ALICE, intent=Vacate(ALICE.nonce)).outcome is Outcome.CHOSEN
    world.wire += late
    world.settle()
    assert world[3].accepted() == (22, "")


def test_h13_term_is_not_granted_until_majority_accepts() -> None:
    world = World(3)
    alice = world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    world.deliver(Accept, to={1})
    world.drop(Accept)
    world.deliver(Accepted)
    assert alice.outcome is None
    bob = world.ask(2, BOB)
    world.settle(among={2, 3})
    assert bob.outcome is Outcome.CHOSEN
    assert _term(bob) == _term(alice) == 1, "the term of a value that was never chosen may be given again"


def test_out_of_range_term_is_rejected() -> None:
    """A term must be between 0 and 2^53 - 1, so that JSON can represent it exactly."""
    for term in (-1, TERM_MAX + 1):
        with pytest.raises(ConfigError, match="term"):
            check_value(Value(term, ALICE, 1_000))
    check_value(Value(TERM_MAX, ALICE, 1_000))


@pytest.mark.parametrize("value", [Value(TERM_MAX + 1, ALICE, 1_000), Value(1, ALICE, 99), Value(1, ALICE, 1_000, -1)])
def test_h20_accept_with_out_of_range_value_is_rejected_and_not_stored(value: Value) -> None:
    """Term, duration and lock delay are all part of the agreed value, so the acceptor validates each (R7, H20)."""
    acceptor = Acceptor(1, [], 0, 0)
    with pytest.raises(RemoteProtocolError, match=f"accept request for {KEY} with ballot"):
        acceptor.handle("3", Accept(1, KEY, ballot_of(13), value), 0)
    assert acceptor.registers == {}


def test_restarted_acceptor_restores_term_from_disk() -> None:
    acceptor = Acceptor(1, [Record(KEY, ballot_of(13), ballot_of(13), Value(9, None, 1_000))], 0, 0)
    value = acceptor.registers[KEY].value
    assert value is not None
    assert value.term == 9
    assert acceptor.registers[KEY].accepted > ZERO
    removers = [name for name in dir(acceptor) if re.search("delete|purge|reset|discard|drop(?!ped)", name)]
    assert removers == ["discard", "drop", "drop_unloaded"], "only K9, V4 and V5 delete registers"


@pytest.mark.parametrize("seen", [None, Value(7, BOB, 1_000), Value(7, None, 1_000), Value(7, ALICE, 1_000)])
def test_h18_request_to_resume_a_lease_never_starts_a_new_term(seen: Value | None) -> None:
    """A nonce is valid for only one term, so a delayed request to resume a lease must not be granted a new term."""
    assert decide(Acquire(ALICE, 1_000, held_term=6), seen) is None
    mine = Value(6, ALICE, 1_000)
    assert decide(Acquire(ALICE, 1_000, held_term=6), mine) == Decision(mine, True)
