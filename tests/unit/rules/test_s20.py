"""S20: a release ends one term, however late a node carries it out, and its nonce is not used again.

In each trace, node 1 is held up during a release of term 1. Meanwhile, the nonce gets a later term at node 2.
"""

from typing import Any

import pytest

from leaderlease.node.engine.grants import ended_nonces
from leaderlease.node.engine.lease.step import HAS_RELEASED
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, Peek, Prepare, StepDown
from leaderlease.paxos.proposer import Decision, Transfer, decide
from leaderlease.wire import session as wire
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, declare, holding, lease_at, nowhere, of_kind, prepared_in_advance
from support.programs import Program, run

LONG_MS = 60_000
DURATIONS = pytest.mark.parametrize("duration_ms", [LONG_MS, None], ids=["lease", "lock"])


def _release(term: int = 1, **fields: Any) -> wire.ReleaseRequest:
    return wire.ReleaseRequest(9, NAME, ALICE.nonce, term=term, **fields)


def _second_term(cluster: Cluster, duration_ms: int | None) -> Client:
    """End term 1 and grant a later one to the same nonce, at a node that has forgotten the release."""
    cluster[2].client().tell(_release())
    cluster.run(100)
    if duration_ms is not None:
        # The nonce gets a new term only after a tombstone, or the term of another.
        holding(cluster, 2, who=CHARLIE).release(CHARLIE)
        cluster.run(1_000)
    cluster.restart(2)
    alice = cluster[2].client("alice")
    alice.acquire(ALICE, duration_ms=duration_ms)
    cluster.run(100)
    (granted,) = alice.got(wire.Granted)
    assert granted.term > 1
    return alice


def _assert_still_holds(cluster: Cluster, alice: Client) -> None:
    bob = cluster[3].client("bob")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(2_000)
    assert (bob.got(wire.Granted), len(bob.got(wire.Denied)), alice.got(wire.Lost)) == ([], 1, [])


def _resume(cluster: Cluster) -> None:
    cluster.loses = nowhere
    cluster.let_through()
    cluster.run(500)


def _isolate_node_1(cluster: Cluster, *held: type) -> None:
    """Hold up these requests of node 1, and keep all news from it."""
    cluster.holds = of_kind(*held, source="1")
    cluster.loses = lambda source, target, message: target == "1" and bool(cluster.held)


@pytest.mark.parametrize("term", [1, 0], ids=["names its term", "names none"])
def test_s20_retry_of_a_refused_ballot_does_not_end_a_later_term(term: int) -> None:
    cluster = Cluster()
    first = holding(cluster, duration_ms=None)
    _isolate_node_1(cluster, Prepare)
    first.tell(_release(term))
    cluster.run()
    alice = _second_term(cluster, None)
    _resume(cluster)
    _assert_still_holds(cluster, alice)


def test_s20_release_without_a_term_keeps_to_the_one_that_its_read_has_found() -> None:
    cluster = Cluster()
    holding(cluster, 2, duration_ms=None)
    _isolate_node_1(cluster, Prepare)
    cluster[1].client().tell(_release(0))
    cluster.run()
    alice = _second_term(cluster, None)
    _resume(cluster)
    _assert_still_holds(cluster, alice)


def test_s20_release_without_a_term_keeps_to_the_one_that_its_first_ballot_has_found() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Prepare, source="1")
    cluster[1].client().tell(_release(0))
    cluster.run()
    cluster.restart(2)
    holding(cluster, 2, duration_ms=None)
    late, cluster.held = cluster.held, []
    _isolate_node_1(cluster, Accept)
    for source, target, message in late:
        cluster.send(source, target, message)
    cluster.run(2_000)
    assert cluster.held, "node 1 has proposed the end of term 1"
    alice = _second_term(cluster, None)
    _resume(cluster)
    _assert_still_holds(cluster, alice)


@DURATIONS
@pytest.mark.parametrize("successor", ["", BOB.name])
def test_s20_late_copy_does_not_end_a_later_term_at_the_node_of_the_first(
    duration_ms: int | None, successor: str
) -> None:
    cluster = Cluster()
    first = holding(cluster, duration_ms=duration_ms)
    cluster.loses = lambda source, target, message: "1" in (source, target)
    alice = _second_term(cluster, duration_ms)
    waiting = cluster[1].client("bob")
    waiting.acquire(BOB)
    cluster.loses = nowhere
    first.tell(_release(successor=successor))
    cluster.run(500)
    assert waiting.got(wire.Granted) == []
    _assert_still_holds(cluster, alice)


@DURATIONS
@pytest.mark.parametrize("is_holder", [True, False])
@pytest.mark.parametrize("member", [2, 3], ids=["at its node", "elsewhere"])
def test_s20_repeat_does_not_end_a_later_term(duration_ms: int | None, is_holder: bool, member: int) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=duration_ms)
    alice = _second_term(cluster, duration_ms)
    cluster[member].client().tell(_release(is_holder=is_holder, is_repeat=True))
    cluster.run(500)
    _assert_still_holds(cluster, alice)


@DURATIONS
@pytest.mark.parametrize("names_term", [True, False], ids=["moves", "resumes"])
def test_s20_late_release_does_not_end_a_later_term_that_is_on_its_way_to_that_node(
    duration_ms: int | None, names_term: bool
) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=duration_ms)
    alice = _second_term(cluster, duration_ms)
    cluster.restart(3)
    cluster.run(100)
    cluster.holds = lambda source, target, message: source == "3" and type(message) not in (Prepare, Peek)
    moved = cluster[3].client("alice")
    moved.acquire(ALICE, duration_ms=duration_ms, held_term=alice.got(wire.Granted)[0].term * names_term)
    cluster.run(50)
    assert lease_at(cluster, 3).attempt is not None
    cluster[3].client().tell(_release())
    cluster[2].driver.send("3", StepDown(KEY, "", 1, ALICE.nonce))
    cluster.run()
    _resume(cluster)
    assert len(moved.got(wire.Granted)) == names_term
    _assert_still_holds(cluster, alice)


def test_s20_transfer_hands_over_only_its_own_term() -> None:
    transfer = Transfer(ALICE.nonce, BOB, LONG_MS, term=1)
    assert decide(transfer, Value(1, ALICE)) == Decision(Value(2, BOB, LONG_MS), True)
    assert decide(transfer, Value(3, ALICE)) is None


def test_s20_release_that_waits_for_a_new_epoch_does_not_end_a_later_term() -> None:
    cluster = Cluster()
    first = holding(cluster, duration_ms=None)
    _isolate_node_1(cluster, Prepare)
    first.tell(_release())
    cluster.run()
    alice = _second_term(cluster, None)
    cluster.loses = nowhere
    cluster.compact(2)
    assert cluster[1].driver.epoch == 2
    _resume(cluster)
    _assert_still_holds(cluster, alice)


@DURATIONS
def test_s20_release_that_waits_for_a_majority_does_not_end_a_later_term(duration_ms: int | None) -> None:
    cluster = Cluster()
    holding(cluster, 2, duration_ms=duration_ms)
    alice = _second_term(cluster, duration_ms)
    cluster.loses = of_kind(Peek, source="1")
    late = cluster[1].client()
    late.tell(_release())
    cluster.run(5_000)
    assert [failed.code for failed in late.got(wire.Failed)] == ["quorum"]
    _resume(cluster)
    _assert_still_holds(cluster, alice)


def test_s20_release_of_a_grant_that_arrives_too_late_does_not_end_a_later_term() -> None:
    cluster = Cluster()
    first = Program(cluster, 1)
    campaign = first.want(ALICE, duration_ms=None)
    cluster.run(100)
    (granted,) = first.link.got(wire.Granted)
    first.core.campaigns.abandon(campaign, first.now)
    first.send()
    cluster.run(100)
    alice = _second_term(cluster, None)
    first.core.receive(granted, first.now)
    assert [type(message) for message in first.core.exchange.outgoing] == [wire.ReleaseRequest]
    first.send()
    cluster.run(500)
    _assert_still_holds(cluster, alice)


def test_s20_order_for_an_earlier_term_does_not_displace_that_for_the_holder() -> None:
    cluster = Cluster()
    holding(cluster).release(ALICE)
    bob = holding(cluster, who=BOB)
    cluster.loses = of_kind(StepDown, target="1")
    cluster[2].client().release(BOB, is_holder=False)
    cluster.run()
    cluster[2].client().tell(_release())
    cluster.run()
    cluster.loses = nowhere
    bob.keepalive()
    cluster.run(100)
    assert len(bob.got(wire.Lost)) == 1


def _refusals(cluster: Cluster, member: int) -> list[str]:
    client = cluster[member].client()
    client.acquire(ALICE)
    cluster.run(100)
    return [failed.text for failed in client.got(wire.Failed)]


@pytest.mark.parametrize("is_holder", [True, False])
def test_s20_members_refuse_a_nonce_whose_repeated_release_has_found_nothing(is_holder: bool) -> None:
    cluster = Cluster()
    cluster[2].client().tell(_release(0, is_holder=is_holder, is_repeat=True))
    cluster.run(100)
    assert _refusals(cluster, 3) == [f"{NAME}: {HAS_RELEASED}"]


def test_s20_members_refuse_a_nonce_after_a_repeated_release_however_many_terms_follow() -> None:
    cluster = Cluster()
    holding(cluster)
    cluster[2].client().tell(_release(0, is_repeat=True))
    cluster.run(100)
    for number in range(20):
        other = Holder(BOB.name, "", f"{number:032x}")
        holding(cluster, 2, who=other).release(other)
        cluster.run(100)
    assert _refusals(cluster, 3) == [f"{NAME}: {HAS_RELEASED}"]


def test_s20_member_forgets_the_oldest_ended_nonce(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ended_nonces, "NONCES_MAX", 1)
    cluster = Cluster()
    for who in (ALICE, BOB):
        cluster[2].client().release(who)
        cluster.run(100)
    assert [cluster[3].engine.ended_nonces.has_ended(KEY, who.nonce) for who in (ALICE, BOB)] == [False, True]


def test_s20_holder_names_its_term() -> None:
    cluster = Cluster()
    holding(cluster, who=BOB).release(BOB)
    alice = Program(cluster, 1)
    campaign = alice.want(ALICE)
    run(cluster, 100, alice)
    request = alice.core.campaigns.release(campaign, "", alice.now)
    assert request is not None
    assert request.message.term == 2


@pytest.mark.parametrize(
    ("duration_ms", "is_resumed", "has_moved", "term"),
    [(None, False, True, 0), (None, False, False, 1), (None, True, True, 1), (LONG_MS, False, True, 1)],
)
def test_s20_only_a_lock_that_a_left_request_could_strand_is_released_without_its_term(
    duration_ms: int | None, is_resumed: bool, has_moved: bool, term: int
) -> None:
    cluster = Cluster()
    alice = Program(cluster, 1)
    campaign = alice.want(ALICE, duration_ms=duration_ms)
    campaign.is_resumed = is_resumed
    if has_moved:
        alice.connect(2)
    run(cluster, 500, alice)
    request = alice.core.campaigns.release(campaign, "", alice.now)
    assert request is not None
    assert request.message.term == term


@pytest.mark.parametrize("is_declared", [True, False], ids=["declared", "prepared in advance"])
def test_s20_released_term_is_not_continued_by_a_node_that_has_forgotten_the_release(is_declared: bool) -> None:
    """A late copy of the release names this very term, so it would end it."""
    cluster = Cluster()
    if is_declared:
        declare(cluster, wire.Spec(duration_ms=LONG_MS))
    holding(cluster).release(ALICE)
    cluster.run(1_000)
    cluster.restart(3)
    cluster.run(100)
    if not is_declared:
        prepared_in_advance(cluster, 3)
    assert _refusals(cluster, 3) == [f"{NAME}: {HAS_RELEASED}"]
    assert holding(cluster, who=BOB).got(wire.Granted)[0].term == 2
