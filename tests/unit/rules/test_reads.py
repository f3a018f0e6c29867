"""Tests that reads have no side effects and report a value as chosen only if a majority agrees on it (H21)."""

import pytest

from leaderlease.node.engine.core.reads import Reading, ReadState, evaluate
from leaderlease.paxos.acceptor import Acceptor, Persist, Respond
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Peek, Peeked, Prepare, Promise
from leaderlease.wire.session import Granted, Verified, VerifyRequest
from support.core import ALICE, BOB, KEY, World, ballot_of
from support.nodes import NAME, Cluster

VALUE = Value(1, ALICE, 1_000)
OTHER = Value(2, BOB, 1_000)


def _peeked(ballot: Ballot, value: Value | None, remaining_ms: int | None = 500) -> Peeked:
    return Peeked(KEY, 1, ballot, ballot, value, remaining_ms)


def test_h21_reading_a_lease_does_not_change_the_state_of_the_acceptor() -> None:
    """Frequent reads must neither extend a crashed holder's lease nor disturb a running holder."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), VALUE), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    for now_ms, left in ((600, 401), (999, 2), (1_500, 0)):
        assert acceptor.handle("4", Peek(1, KEY, 1), now_ms) == [
            Respond("4", Peeked(KEY, 1, ballot_of(13), ballot_of(13), VALUE, left))
        ]
    assert acceptor.registers[KEY].promised == ballot_of(13)
    acceptor.handle("4", Peek(1, "l/shop/unheard-of", 1), 0)
    assert list(acceptor.registers) == [KEY]


def test_h21_read_reports_a_value_as_chosen_when_a_majority_agrees() -> None:
    """A read on which a majority agrees is linearizable, because any two majorities overlap."""
    answers = {"1": _peeked(ballot_of(13), VALUE), "2": _peeked(ballot_of(13), VALUE)}
    reading = evaluate(answers, quorum_of("123"))
    assert (reading.state, reading.value, reading.is_vacant) == (ReadState.CHOSEN, VALUE, False)


@pytest.mark.parametrize(
    "second",
    [_peeked(ballot_of(24), OTHER), _peeked(ballot_of(24), VALUE), _peeked(ZERO, None, 0)],
    ids=["another value", "another ballot", "nothing yet"],
)
def test_h21_read_is_inconclusive_when_the_replies_differ(second: Peeked) -> None:
    """The value with the highest ballot is only a hint, because it may not have been chosen (B4)."""
    reading = evaluate({"1": _peeked(ballot_of(13), VALUE), "2": second}, quorum_of("123"))
    assert reading.state is ReadState.IN_TRANSITION


def test_read_reports_unavailability_unless_a_majority_replies() -> None:
    assert evaluate({"1": _peeked(ballot_of(13), VALUE)}, quorum_of("123")).state is ReadState.UNAVAILABLE


def test_lease_is_reported_as_vacant_only_after_it_expires_on_a_majority() -> None:
    lapsed, live = _peeked(ballot_of(13), VALUE, 0), _peeked(ballot_of(13), VALUE, 300)

    def read(*answers: Peeked) -> Reading:
        return evaluate({str(number): answer for number, answer in enumerate(answers, 1)}, quorum_of("123"))

    assert not read(lapsed, live, live).is_vacant
    assert read(lapsed, live, live).remaining_ms == 300
    assert read(lapsed, lapsed, live).is_vacant


def test_h13_h21_value_accepted_by_minority_is_not_reported_as_chosen() -> None:
    world = World(3)
    world.ask(1, ALICE)
    world.deliver(Prepare)
    world.deliver(Promise)
    world.deliver(Accept, to={1})
    world.drop()
    for target in ("1", "2"):
        world.send("3", target, Peek(1, KEY, 1))
    world.settle()
    reading = evaluate(world[3].peeks, world.quorum)
    assert (reading.state, reading.value is not None) == (ReadState.IN_TRANSITION, True)


def test_h21_verify_accepts_only_current_term_of_unexpired_lease() -> None:
    """An expired holder's token is rejected even if the lease has no new holder."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run()
    term = alice.got(Granted)[0].term
    asker = cluster[3].client("resource")
    for request, (elapsed_ms, token) in enumerate(((0, term), (0, term + 1), (1_001, term)), 1):
        cluster.run(elapsed_ms)
        asker.tell(VerifyRequest(request, NAME, token))
        cluster.run(400)
    assert [answer.is_current for answer in asker.got(Verified)] == [True, False, False]
