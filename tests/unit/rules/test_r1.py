"""Tests that an acceptor rejects other candidates while its timer for the current holder is running (R1).

This rule, called the guard, applies only to Prepare messages. Evidence of a newer holder overrides it.
"""

import pytest

from leaderlease.paxos.acceptor import Acceptor, Persist, Respond
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Accepted, Evidence, Guarded, Nack, Peek, Prepare, Promise
from leaderlease.paxos.proposer import Acquire, Attempt, Outcome, Phase
from support.acceptors import VALUE, having_accepted
from support.core import ALICE, BOB, CHARLIE, DAVE, KEY, World, ballot_of, holder, number_of


def _ask(acceptor: Acceptor, number: int, who: Holder, now_ms: int, seen: tuple[Evidence, ...] = ()) -> object:
    """Send a Prepare, complete its disk writes, and return the reply."""
    effects = acceptor.handle("4", Prepare(1, KEY, ballot_of(number), who.nonce, seen), now_ms)
    while not isinstance(effects[0], Respond):
        assert isinstance(effects[0], Persist)
        effects = acceptor.persisted(effects[0].record, now_ms)
    return effects[0].reply


def test_h9_acceptor_rejects_higher_ballot_from_other_candidate_while_lease_is_held() -> None:
    acceptor = having_accepted()
    reply = _ask(acceptor, 24, BOB, now_ms=500)
    assert reply == Guarded(KEY, ballot_of(24), 501, ballot_of(13), VALUE)
    assert acceptor.registers[KEY].promised == ballot_of(13), "the promise must not rise, or renewals would fail"


def test_acceptor_rejects_other_candidates_until_exact_expiry_time() -> None:
    """Acceptors wait for the full lease duration, rounded up to the next millisecond (H20)."""
    assert isinstance(_ask(having_accepted(), 24, BOB, now_ms=1_000), Guarded)
    assert isinstance(_ask(having_accepted(), 24, BOB, now_ms=1_001), Promise)


def test_acceptor_rejects_other_candidates_until_lock_delay_has_passed() -> None:
    value = Value(1, ALICE, 1_000, lock_delay_ms=500)
    assert isinstance(_ask(having_accepted(value), 24, BOB, now_ms=1_500), Guarded)
    assert isinstance(_ask(having_accepted(value), 24, BOB, now_ms=1_501), Promise)


def test_acceptor_allows_prepare_for_current_holder() -> None:
    """Another node may send a Prepare on behalf of the current holder at any time."""
    assert isinstance(_ask(having_accepted(), 24, ALICE, now_ms=1), Promise)


def test_acceptor_allows_prepare_when_lease_has_no_holder() -> None:
    acceptor = having_accepted(Value(1, None, 1_000))
    assert isinstance(_ask(acceptor, 24, BOB, now_ms=1), Promise)


def test_prepare_with_empty_nonce_is_rejected_while_lease_is_held() -> None:
    """A ballot prepared in advance has an empty nonce, which matches no holder (H14)."""
    assert isinstance(_ask(having_accepted(), 24, Holder("", "", ""), now_ms=1), Guarded)


def test_h15_accept_for_new_holder_succeeds_while_old_lease_timer_is_running() -> None:
    """Timers still running on a minority of acceptors must not block a ballot that a majority has promised."""
    acceptor = having_accepted()
    bob = Value(2, BOB, 1_000)
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(24), bob), 1)
    assert isinstance(persist, Persist)
    assert acceptor.persisted(persist.record, 1) == [Respond("4", Accepted(KEY, ballot_of(24)))]


def test_h8_holder_can_still_renew_its_lease_after_another_node_sees_it_as_expired() -> None:
    """A read (a ``Peek`` message) that finds the lease expired does not reserve the lease for the reader."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    world.advance(1_002)
    for target in world.nodes:
        world.send("2", target, Peek(1, KEY, 1))
    world.settle()
    assert [peeked.remaining_ms for peeked in world[2].peeks.values()] == [0, 0, 0]
    # The timers have expired, but no other candidate has prepared, so a late renewal restarts them.
    sent_ms = world.now_ms
    assert world.renew(1, alice)
    world.settle()
    assert world.believe(ALICE, alice, sent_ms)
    assert world.acquire(2, BOB).outcome is Outcome.LIVE


@pytest.mark.parametrize(
    ("pair", "why"),
    [
        (Evidence(ballot_of(24), ALICE.nonce), "the holder's own higher ballot: it prepared again and lives on"),
        (Evidence(ballot_of(12), BOB.nonce), "a ballot below the accepted one proves nothing"),
        (Evidence(ballot_of(13), BOB.nonce), "nor does the same ballot"),
        (Evidence(ballot_of(35), BOB.nonce), "nor does the asking ballot itself"),
        (Evidence(ballot_of(45), BOB.nonce), "nor does one above the asking ballot"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_acceptor_rejects_a_prepare_that_fails_to_show_that_the_holder_was_replaced(pair: Evidence, why: str) -> None:
    """Trusting the ballot in any of these test cases as evidence of a newer holder would violate mutual exclusion.

    TLC confirms this with the mutants ``seensame`` and ``seenlower``.
    """
    assert isinstance(_ask(having_accepted(), 35, CHARLIE, 1, (pair,)), Guarded), why


def test_acceptor_allows_a_prepare_that_shows_that_the_holder_was_replaced() -> None:
    """The old lease has not yet expired on this acceptor.

    However, the newer holder's ballot 24 could have been accepted only after a majority considered that lease free.
    """
    pair = Evidence(ballot_of(24), BOB.nonce)
    assert isinstance(_ask(having_accepted(), 35, CHARLIE, 1, (pair,)), Promise)


def test_two_partially_accepted_leases_do_not_block_third_candidate() -> None:
    """One node has accepted Alice's value and another has accepted Bob's. Charlie is granted the next term.

    Without the evidence in ``seen``, two of three nodes would reject Charlie until their timers expired, which never
    happens for a permanent lock.
    """
    world = _two_half_finished(1_000)
    charlie = world.acquire(3, CHARLIE)
    assert charlie.outcome is Outcome.CHOSEN
    assert charlie.decision is not None
    assert (charlie.decision.value.holder, charlie.decision.value.term) == (CHARLIE, 2)


def test_proposer_completes_the_newer_of_two_interrupted_lock_acquisitions() -> None:
    """The proposer finishes granting the lock to an earlier candidate, so its own candidate does not get the lock."""
    world = _two_half_finished(None)
    charlie = world.acquire(3, CHARLIE)
    assert charlie.outcome is Outcome.COMPLETED
    assert [world[n].accepted()[1] for n in (1, 2, 3)] == ["bob"] * 3


def _two_half_finished(duration_ms: int | None) -> World:
    world = World(3, duration_ms)
    for member, who, promise in ((1, ALICE, {1, 3}), (2, BOB, {2, 3})):
        world.ask(member, who)
        world.deliver(Prepare, to=promise)
        world.drop(Prepare)
        world.deliver((Promise, Nack))
        world.deliver(Accept, to={member})
        world.drop()
    assert [world[n].accepted()[1] for n in (1, 2, 3)] == ["alice", "bob", ""]
    return world


def test_proposer_sends_only_accepted_ballots_as_evidence_of_newer_holder() -> None:
    """A promise alone does not prove that a newer holder exists (checked with TLC as ``seenpromise``)."""
    attempt = Attempt(KEY, ballot_of(35), 1, quorum_of("12345"), DAVE.nonce, Acquire(DAVE, 1_000))
    attempt.start()
    attempt.on_promise("5", Promise(KEY, ballot_of(35), ZERO, None))
    again = attempt.on_guarded("1", Guarded(KEY, ballot_of(35), 900, ballot_of(13), VALUE))
    assert again == [], "no evidence could lift the guard at node 1"
    again = attempt.on_guarded("2", Guarded(KEY, ballot_of(35), 900, ballot_of(24), Value(1, BOB, 1_000)))
    assert again == [
        (
            "1",
            Prepare(
                1,
                KEY,
                ballot_of(35),
                DAVE.nonce,
                (Evidence(ballot_of(13), ALICE.nonce), Evidence(ballot_of(24), BOB.nonce)),
            ),
        )
    ]


def test_proposer_waits_for_all_reachable_members_before_giving_up_on_a_permanent_lock() -> None:
    """The last reply could prove that the holder reported by the other members has been superseded."""
    attempt = Attempt(KEY, ballot_of(35), 1, quorum_of("123"), DAVE.nonce, Acquire(DAVE, None), frozenset("123"))
    attempt.start()
    endless = Value(1, ALICE, None)
    for member, outcome in (("1", None), ("2", None), ("3", Outcome.LIVE)):
        assert attempt.on_guarded(member, Guarded(KEY, ballot_of(35), None, ballot_of(13), endless)) == []
        assert attempt.outcome is outcome


def test_proposer_gives_up_if_a_member_keeps_reporting_an_outdated_holder() -> None:
    """The proposer sends its evidence of a newer holder only once, so that it does not retry indefinitely."""
    ballot = ballot_of(35)
    attempt = Attempt(KEY, ballot, 1, quorum_of("123"), DAVE.nonce, Acquire(DAVE, 1_000))
    attempt.start()
    assert attempt.on_guarded("1", Guarded(KEY, ballot, 900, ballot_of(11), VALUE)) == []
    assert len(attempt.on_guarded("2", Guarded(KEY, ballot, 900, ballot_of(22), Value(1, BOB, 1_000)))) == 1
    assert attempt.phase is Phase.PREPARING
    assert attempt.on_guarded("1", Guarded(KEY, ballot, 800, ballot_of(11), VALUE)) == []
    assert attempt.outcome is Outcome.LIVE


def test_acquire_fails_immediately_when_majority_reports_lease_as_held() -> None:
    """No value is proposed, and the caller learns the holder and its remaining time."""
    world = World(5)
    world.acquire(3, ALICE)
    world.advance(400)
    bob = world.acquire(4, BOB)
    assert bob.outcome is Outcome.LIVE
    assert {live.remaining_ms for live in bob.guarded.values()} == {601}
    assert [world[n].promised() for n in range(1, 6)] == [13] * 5


def test_holder_keeps_lease_when_its_new_ballot_reaches_only_one_node() -> None:
    """If the holder's own higher ballot counted as evidence of a newer holder, a rival could take the valid lease."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    assert world.believe(ALICE, alice)
    world.ask(2, ALICE)
    world.deliver(Prepare, to={2, 3})
    world.drop(Prepare)
    world.deliver(Promise)
    world.deliver(Accept, to={2})
    world.drop()
    assert world[2].accepted() == (22, "alice")
    bob = world.acquire(3, BOB)
    assert bob.outcome is Outcome.LIVE
    assert number_of(bob.seen()[0]) == 22


def test_h19_process_cannot_take_over_a_lease_by_using_the_same_name_as_the_holder() -> None:
    """Holders are identified by nonce, and a new process has a new nonce (R7, H19)."""
    world = World(3)
    world.acquire(1, ALICE)
    assert world.acquire(2, holder("alice", life=2)).outcome is Outcome.LIVE
