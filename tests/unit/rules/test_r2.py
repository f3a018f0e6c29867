"""Tests that an acceptor treats a renewal as a phase 2 message (R2).

A renewal is acknowledged only if it matches the durable value and does not conflict with a promise.
"""

import pytest

from leaderlease.paxos.acceptor import Acceptor, Persist
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    Prepare,
    Release,
    Renew,
    Renewed,
    RenewItem,
)
from leaderlease.paxos.proposer import Outcome
from support.acceptors import VALUE, accept, having_accepted
from support.core import ALICE, BOB, KEY, World, ballot_of


def _renew(ballot: Ballot, value: Value, attempt: int = 7, epoch: int = 1) -> Renew:
    item = RenewItem(KEY, ballot.counter, digest(value))
    return Renew(epoch, attempt, ballot.member, ballot.incarnation, (item,))


def test_renewal_restarts_timer_without_disk_write() -> None:
    acceptor = having_accepted()
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 600) == Renewed(7)
    assert acceptor.registers[KEY].remaining_ms(600) == 1_001


def test_renewal_never_shortens_timer() -> None:
    """The second renewal is handled with an older clock reading than the first."""
    acceptor = having_accepted()
    acceptor.renew(_renew(ballot_of(13), VALUE), 600)
    acceptor.renew(_renew(ballot_of(13), VALUE), 500)
    assert acceptor.registers[KEY].remaining_ms(600) == 1_001


def test_h1_acceptor_rejects_renewals_after_promising_a_higher_ballot_to_another_candidate() -> None:
    acceptor = having_accepted()
    _prepare_and_promise(acceptor, 24, BOB.nonce, 1_001)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 1_001) == Renewed(7, nacked=(0,))
    assert not acceptor.registers[KEY].is_live(1_001), "the timer must not restart"


def _prepare_and_promise(acceptor: Acceptor, number: int, nonce: str, now_ms: int) -> None:
    effects = acceptor.handle("4", Prepare(1, KEY, ballot_of(number), nonce), now_ms)
    for effect in effects:
        if isinstance(effect, Persist):
            acceptor.persisted(effect.record, now_ms)
    assert acceptor.registers[KEY].promised == ballot_of(number)


def test_h1_promise_to_holder_does_not_interrupt_its_renewals() -> None:
    """In contrast, after a promise to another candidate, the lease can never be renewed under the old ballot."""
    acceptor = having_accepted()
    _prepare_and_promise(acceptor, 24, ALICE.nonce, 10)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 20) == Renewed(7)
    assert acceptor.registers[KEY].remaining_ms(20) == 1_001
    _prepare_and_promise(acceptor, 34, BOB.nonce, 2_000)
    _prepare_and_promise(acceptor, 44, ALICE.nonce, 2_010)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 2_020) == Renewed(7, nacked=(0,))


def test_h1_node_that_made_a_promise_to_a_rival_does_not_count_toward_the_renewal_majority() -> None:
    """If node 2 renewed the lease after its promise, there would be two holders once node 3's timer expired."""
    world = World(3)
    alice = world.acquire(1, ALICE)
    world.advance(600)
    sent_ms = world.now_ms
    world.renew(1, alice)
    world.settle(among={1, 3})
    assert world.believe(ALICE, alice, sent_ms)
    world.advance(402)
    bob = world.ask(2, BOB)
    assert world.deliver(Prepare, to={2}) == 1
    assert world[2].promised() == 22, "node 2 missed the renewal, so it must promise Bob's ballot"
    world.advance(498)
    round_ = world.renew(1, alice)
    world.deliver(Renew, to={1, 2})
    world.drop(Renew)
    world.deliver(Renewed)
    assert round_.acknowledged() == {"1"}, "the renewal must not reach a majority"
    world.advance(102)
    world.deliver(Prepare, to={3})
    world.settle(among={2, 3})
    assert bob.outcome is Outcome.CHOSEN
    assert world.believe(BOB, bob)


@pytest.mark.parametrize(
    ("ballot", "value"),
    [
        (ballot_of(13), Value(1, ALICE, 2_000)),
        (ballot_of(13), Value(1, BOB, 1_000)),
        (ballot_of(23), VALUE),
        (ballot_of(14), VALUE),
        (Ballot(1, "3", 2), VALUE),
    ],
    ids=["other duration", "other holder", "other counter", "other member", "other incarnation"],
)
def test_h2_renewal_is_not_acknowledged_unless_it_matches_the_stored_value(ballot: Ballot, value: Value) -> None:
    """Unless ballot, holder and duration all match, the reply is NEED_VALUE and the timer is unchanged (H2, H20)."""
    acceptor = having_accepted()
    assert acceptor.renew(_renew(ballot, value), 600) == Renewed(7, unknown=(0,))
    assert acceptor.registers[KEY].remaining_ms(600) == 401


def test_h2_member_acknowledges_renewal_only_after_storing_value() -> None:
    """Node 3 missed the grant. It replies NEED_VALUE until it receives the Accept."""
    world = World(3)
    alice = world.ask(1, ALICE)
    world.settle(among={1, 2})
    round_ = world.renew(1, alice)
    world.settle()
    assert round_.acknowledged() == {"1", "2"}
    assert round_.answers["3"].unknown == (0,)
    assert world[3].accepted() == (0, ""), "a renewal stores nothing"
    assert alice.decision is not None
    world.send("1", "3", Accept(1, KEY, alice.ballot, alice.decision.value))
    world.settle()
    round_ = world.renew(1, alice)
    world.settle()
    assert round_.acknowledged() == {"1", "2", "3"}


def test_h2_member_that_missed_the_grant_does_not_count_toward_the_renewal_majority() -> None:
    """Node 3 never stored the holder's value, so after it restarts, nodes 1 and 3 can elect another candidate."""
    world = World(3)
    alice = world.ask(1, ALICE)
    world.settle(among={1, 2})
    assert world.believe(ALICE, alice)
    world.advance(900)
    round_ = world.renew(1, alice)
    world.deliver(Renew, to={2, 3})
    world.drop(Renew)
    world.deliver(Renewed)
    assert not world.quorum.is_met(round_.acknowledged())
    world.restart(3)
    world.advance(200)
    for _ in range(2):
        bob = world.ask(3, BOB)
        world.settle(among={1, 3})
    assert bob.outcome is Outcome.CHOSEN
    assert world.believe(BOB, bob)


def test_h3_new_ballot_can_be_used_for_renewals_only_once_it_is_durable() -> None:
    """The holder can keep renewing under its current ballot while the next ballot is being written to disk."""
    acceptor = having_accepted()
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(24), VALUE), 10)
    assert isinstance(persist, Persist)
    assert acceptor.renew(_renew(ballot_of(24), VALUE), 20) == Renewed(7, unknown=(0,))
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 20) == Renewed(7)
    acceptor.persisted(persist.record, 30)
    for ballot in (13, 24):
        assert acceptor.renew(_renew(ballot_of(ballot), VALUE), 40) == Renewed(7)
    assert acceptor.registers[KEY].remaining_ms(40) == 1_001


def test_h3_renewal_is_rejected_while_a_grant_to_another_holder_is_being_written() -> None:
    """A record submitted to storage may already be durable before its commit is reported."""
    acceptor = having_accepted()
    acceptor.handle("4", Accept(1, KEY, ballot_of(24), Value(2, BOB, 1_000)), 10)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 20).nacked == (0,)


def test_h3_acceptor_does_not_renew_a_lease_before_the_grant_is_durable() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 1) == Renewed(7, unknown=(0,))


def test_renewal_of_unknown_lease_does_not_create_register() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    assert acceptor.renew(_renew(ballot_of(13), VALUE), 1) == Renewed(7, unknown=(0,))
    assert acceptor.registers == {}


def test_h34_one_unknown_lease_does_not_cause_the_whole_renewal_batch_to_fail() -> None:
    acceptor = Acceptor(1, [], 0, 0)
    for key in ("l/a/a", "l/a/b"):
        accept(acceptor, key, ballot_of(13))
    items = tuple(RenewItem(key, 1, digest(VALUE)) for key in ("l/a/a", "l/a/missing", "l/a/b"))
    assert acceptor.renew(Renew(1, 9, "3", 1, items), 500) == Renewed(9, unknown=(1,))
    assert [acceptor.registers[key].remaining_ms(500) for key in ("l/a/a", "l/a/b")] == [1_001] * 2


def test_h23_duplicate_renewal_after_release_does_not_restart_timer() -> None:
    world = World(3)
    alice = world.acquire(1, ALICE)
    world.renew(1, alice)
    late = [e for e in world.wire if isinstance(e.message, Renew)]
    world.settle()
    world.referee.released(ALICE.nonce, KEY)
    world.release(1, alice)
    world.settle()
    for envelope in late:
        world.deliver_one(envelope)
    world.drop(Renewed)
    bob = world.acquire(2, BOB)
    assert bob.outcome is Outcome.CHOSEN
    assert world.believe(BOB, bob)


def test_h23_releasing_lease_requires_matching_epoch_ballot_and_value() -> None:
    """A delayed release from the previous holder must not affect the new holder."""
    acceptor = having_accepted()
    bob = Value(2, BOB, 1_000)
    accept(acceptor, KEY, ballot_of(24), bob)
    assert not acceptor.release(Release(1, KEY, ballot_of(13), digest(VALUE)))
    assert not acceptor.release(Release(1, KEY, ballot_of(24), digest(VALUE)))
    assert not acceptor.release(Release(2, KEY, ballot_of(24), digest(bob))), "another epoch"
    assert acceptor.registers[KEY].is_live(10)
    assert acceptor.release(Release(1, KEY, ballot_of(24), digest(bob)))
    assert not acceptor.registers[KEY].is_live(10)


def test_permanent_lock_cannot_be_released_without_a_disk_write() -> None:
    """A restart would undo a release that was recorded only in memory."""
    acceptor = Acceptor(1, [], 0, 0)
    value = Value(1, ALICE, None)
    accept(acceptor, KEY, ballot_of(13), value)
    assert not acceptor.release(Release(1, KEY, ballot_of(13), digest(value)))
    assert acceptor.registers[KEY].is_live(1 << 50)


def test_duplicate_accept_restarts_timer_without_disk_write() -> None:
    acceptor = having_accepted()
    (reply,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 600)
    assert getattr(reply, "reply", None) == Accepted(KEY, ballot_of(13))
    assert acceptor.registers[KEY].remaining_ms(600) == 1_001


def test_promise_to_holder_does_not_restart_timer() -> None:
    acceptor = having_accepted()
    _prepare_and_promise(acceptor, 24, ALICE.nonce, 600)
    assert acceptor.registers[KEY].remaining_ms(600) == 401
