"""Ends that have to reach a majority whatever else is under way: what is cancelled, released or revoked is free.

Each test is one schedule that left a lease with nobody, found by the simulator or by reading.
"""

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Chosen, Peek, Prepare
from leaderlease.wire.session import (
    CancelRequest,
    Denied,
    Done,
    Failed,
    Granted,
    KeepAlive,
    Lost,
    ReleaseRequest,
    RevokeRequest,
    Spec,
)
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Cluster, between, declare, holding, nowhere, of_kind, renew_for


def _stopped_release() -> Cluster:
    """Node 3 is gone for good, and node 1 alone guards Bob, who was half elected. Alice's release, which is repeated
    there, is stopped by that guard (R1)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    alice.release(ALICE)
    cluster.run(100)
    cluster.crash(3)
    cluster.loses = of_kind(Accept, source="1", target="2")
    bob = cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    bob.cut()
    cluster.run(2 * ATTEMPT_MAX_MS)
    cluster.loses = nowhere
    assert (cluster[1].holder(), cluster[2].holder()) == ("bob", "")
    for request in (7, 8, 9):
        alice.tell(ReleaseRequest(request, NAME, ALICE.nonce))
    cluster.run(10)
    return cluster


def test_a_revocation_does_not_wait_behind_a_release_that_it_makes_possible() -> None:
    """Bob has gone, and an operator ends his term: his own guard lets that pass."""
    cluster = _stopped_release()
    operator = cluster[1].client("operator")
    operator.tell(RevokeRequest(1, NAME, 2))
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [done.term for done in operator.got(Done)] == [2]


def test_a_revocation_comes_before_the_ends_that_wait_for_it() -> None:
    """One a turn, each stopped by Bob's guard until its time is over: nobody was elected for minutes."""
    cluster = _stopped_release()
    others = cluster[1].client("others")
    for number in range(1, 21):
        others.tell(ReleaseRequest(number, NAME, f"{number:032x}"))
    operator = cluster[1].client("operator")
    operator.tell(RevokeRequest(1, NAME, 2))
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [done.term for done in operator.got(Done)] == [2]


def test_a_candidate_has_its_turn_between_releases_that_are_stopped() -> None:
    """Bob comes back: what stands in the way of the others is his own."""
    cluster = _stopped_release()
    bob = cluster[1].client("bob, again")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(ATTEMPT_MAX_MS)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_a_silent_candidate_whose_own_guard_stands_is_elected() -> None:
    """Node 1 alone has accepted Bob, who says little, and node 3 is gone for good: no ballot for nobody in particular
    passes that guard, and one for him does (R1)."""
    cluster = Cluster()
    bob = cluster[1].client("bob")
    bob.tell(KeepAlive(0, wants_list=False))
    cluster.crash(3)
    cluster.loses = of_kind(Accept, source="1", target="2")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(ATTEMPT_MAX_MS)
    cluster[2].driver.on_message("2", Prepare(1, KEY, Ballot(1_000, "2", 1), ""))
    cluster.loses = nowhere
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [granted.term for granted in bob.got(Granted)] == [1]


@pytest.mark.parametrize("duration_ms", [60_000, None], ids=["ends", "never"])
def test_s5_a_cancel_while_the_declaration_is_looked_up_is_final(duration_ms: int | None) -> None:
    """Its node asks a majority what is declared when the client takes its request back, and ends."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.holds = of_kind(Peek)
    request = alice.acquire(ALICE, duration_ms=duration_ms)
    cluster.run()
    alice.tell(CancelRequest(request, is_final=True))
    cluster.let_through()
    cluster.run(1_000)
    assert not alice.got(Granted)
    bob = cluster[2].client("bob")
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(1_000)
    assert [granted.term for granted in bob.got(Granted)] == [1]


def test_s7_a_lost_lease_that_its_client_drops_waits_for_its_lock_delay() -> None:
    """It was not released: nobody knows whether its work has ended."""
    cluster = Cluster()
    declare(cluster, Spec(1_000, lock_delay_ms=5_000))
    alice, bob = holding(cluster), cluster[1].client("bob")
    bob.acquire(BOB)
    alice.tell(KeepAlive(5, dropped=(ALICE.nonce,)))
    cluster.run(5_900)
    assert alice.session.tenures == {}
    assert not bob.got(Granted)
    cluster.run(200)
    assert bob.got(Granted)


def test_s7_the_holder_of_a_lock_without_an_end_hears_late_that_it_was_revoked() -> None:
    """Its node was cut off while an operator ended it; no timer would ever tell."""
    cluster = Cluster()
    alice, operator = holding(cluster, duration_ms=None), cluster[2].client("operator")
    cluster.loses = between("12", "13")
    operator.tell(RevokeRequest(1, NAME, 1))
    cluster.run(1_000)
    assert operator.got(Done)
    cluster.loses = nowhere
    renew_for(cluster, alice, 25_000, 1_000)
    assert len(alice.got(Lost)) == 1


def test_s7_a_revocation_that_finds_what_it_wrote_itself_has_succeeded() -> None:
    """Its first ballot was accepted, and no answer came in time."""
    cluster = Cluster()
    holding(cluster, duration_ms=None)
    operator = cluster[2].client("operator")
    cluster.loses = lambda source, target, message: target == "2" and type(message).__name__ == "Accepted"
    operator.tell(RevokeRequest(1, NAME, 1))
    cluster.run(ATTEMPT_MAX_MS + 2_000)
    cluster.loses = nowhere
    cluster.run(ATTEMPT_MAX_MS)
    assert operator.got(Done)
    assert not operator.got(Failed)


def test_s9_a_release_ends_what_another_node_is_winning_for_the_nonce() -> None:
    """Alice gave up while her connection was gone: node 1 does not know, and its Accepts are still under way."""
    cluster = Cluster()
    gone, elsewhere = cluster[1].client("alice"), cluster[2].client("alice, elsewhere")
    cluster.holds = of_kind(Accept, source="1")
    gone.acquire(ALICE, duration_ms=60_000)
    cluster.run(10)
    gone.cut()
    elsewhere.release(ALICE)
    cluster.run(100)
    assert len(elsewhere.got(Failed)) + len(elsewhere.got(Done)) == 1
    cluster.let_through()
    cluster.run(1_000)
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(500)
    assert bob.got(Granted), "nobody holds for one who has gone"


def test_s9_a_release_that_no_majority_has_answered_is_carried_out_later() -> None:
    """Alice's process ended while the nodes could not reach each other: her lock without an end does not stay."""
    cluster = Cluster()
    holding(cluster, duration_ms=None).cut()
    cluster.loses = between("12", "13", "23")
    last = cluster[2].client("alice, at her end")
    last.release(ALICE)
    cluster.run(READ_MAX_MS)
    assert [answer.code for answer in last.got(Failed)] == ["quorum"]
    last.cut()
    cluster.loses = nowhere
    cluster.run(10_000)
    assert not any(cluster[n].is_live() for n in (1, 2, 3))


def test_s7_a_release_ends_what_another_node_has_won_again_for_the_holder() -> None:
    """She asked at node 2 as well, over a connection that is gone; node 1 hears of that ballot after her release."""
    cluster = Cluster()
    alice, gone = holding(cluster), cluster[2].client("alice, before")
    cluster.holds = of_kind(Prepare, Accept, Chosen, source="2", target="1")
    gone.acquire(ALICE)
    cluster.run(10)
    gone.cut()
    alice.release(ALICE)
    cluster.run(10)
    assert cluster[3].is_live()
    cluster.let_through()
    cluster.run(10)
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(500)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_a_successor_gets_its_own_duration() -> None:
    """Without one, its lease would never end."""
    cluster = Cluster()
    alice, bob = holding(cluster), cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=5_000)
    cluster.run(10)
    alice.tell(ReleaseRequest(9, NAME, ALICE.nonce, successor=BOB.name))
    cluster.run(10)
    assert [(granted.term, granted.duration_ms) for granted in bob.got(Granted)] == [(2, 5_000)]


def test_a_waiting_candidate_stays_when_another_is_denied() -> None:
    """Charlie only tries once. Bob is still next."""
    cluster = Cluster()
    alice, bob, charlie = holding(cluster), cluster[2].client("bob"), cluster[2].client("charlie")
    bob.acquire(BOB)
    charlie.acquire(CHARLIE, is_waiting=False)
    cluster.run(100)
    assert charlie.got(Denied)
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]
