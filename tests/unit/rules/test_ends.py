"""Tests that cancellations, releases and revocations free a lease despite concurrent operations.

Each test covers one interleaving that could leave a lease blocked without an active holder.
"""

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Chosen, Peek, Prepare, SyncPage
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
    """Return a cluster in which a partially accepted grant blocks the previous holder's release requests (R1).

    Node 3 is permanently down. Only node 1 has accepted the grant to the new candidate, Bob, so node 1 rejects Prepare
    messages for other candidates.
    """
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    alice.release(ALICE)
    cluster.run(100)
    cluster.crash(3)
    cluster.loses = of_kind(Accept, SyncPage, source="1", target="2")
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


def test_revocation_does_not_wait_for_blocked_release_request() -> None:
    """Node 1 treats a new candidate as the holder. This blocks the previous holder's release, but not a revocation."""
    cluster = _stopped_release()
    operator = cluster[1].client("operator")
    operator.tell(RevokeRequest(1, NAME, 2))
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [done.term for done in operator.got(Done)] == [2]


def test_revocation_does_not_wait_for_long_queue_of_blocked_release_requests() -> None:
    """A partially accepted grant makes each release request time out, so processing the queue would take minutes."""
    cluster = _stopped_release()
    others = cluster[1].client("others")
    for number in range(1, 21):
        others.tell(ReleaseRequest(number, NAME, f"{number:032x}"))
    operator = cluster[1].client("operator")
    operator.tell(RevokeRequest(1, NAME, 2))
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [done.term for done in operator.got(Done)] == [2]


def test_blocked_release_requests_do_not_starve_candidate() -> None:
    """A partially accepted grant blocks the release requests. Its candidate can still reconnect and get the lock."""
    cluster = _stopped_release()
    bob = cluster[1].client("bob, again")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(ATTEMPT_MAX_MS)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_candidate_is_elected_even_if_its_first_proposal_reached_only_one_node() -> None:
    """Only node 1 has accepted the candidate's value, and node 3 is permanently down.

    Node 1 treats the candidate as the holder and rejects a Prepare without a nonce, so the retry must include the
    candidate's nonce (R1).
    """
    cluster = Cluster()
    bob = cluster[1].client("bob")
    bob.answers_probes = False
    cluster.crash(3)
    cluster.loses = of_kind(Accept, source="1", target="2")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(ATTEMPT_MAX_MS)
    cluster[2].driver.on_message("2", Prepare(1, KEY, Ballot(1_000, "2", 1), ""))
    cluster.loses = nowhere
    cluster.run(4 * ATTEMPT_MAX_MS)
    assert [granted.term for granted in bob.got(Granted)] == [1]


@pytest.mark.parametrize("duration_ms", [60_000, None], ids=["ends", "never"])
def test_s5_client_can_cancel_its_request_while_the_node_is_looking_up_the_lease(duration_ms: int | None) -> None:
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


def test_s7_lock_delay_applies_when_client_abandons_lease_without_releasing_it() -> None:
    """The lease was not released, so the holder's work may still be running."""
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


def test_s7_holder_learns_of_revoked_permanent_lock_after_partition_heals() -> None:
    """The holder's node missed the revocation, and a permanent lock has no timer that could reveal the loss."""
    cluster = Cluster()
    alice, operator = holding(cluster, duration_ms=None), cluster[2].client("operator")
    cluster.loses = between("12", "13")
    operator.tell(RevokeRequest(1, NAME, 1))
    cluster.run(1_000)
    assert operator.got(Done)
    cluster.loses = nowhere
    renew_for(cluster, alice, 25_000, 1_000)
    assert len(alice.got(Lost)) == 1


def test_s7_revocation_succeeds_even_if_the_replies_to_its_first_ballot_are_lost() -> None:
    """The first ballot was accepted, so the retry finds that the lock is already revoked."""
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


def test_s9_releasing_lease_cancels_grant_in_progress_on_another_node() -> None:
    """The client leaves node 1 and releases the lease through node 2 while node 1's Accept messages are in flight."""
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
    assert bob.got(Granted), "the lease must not stay granted to Alice"


def test_s9_release_requested_during_a_partition_completes_after_the_partition_heals() -> None:
    """The holder requests the release and exits while the nodes are partitioned. Its lock must still become free."""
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


def test_s7_release_does_not_stop_the_timers_of_a_later_ballot_for_the_same_nonce() -> None:
    """The holder also requested the lease through node 2. Node 1 learns of node 2's ballot only after the release.

    Only its history says that this nonce has released the lease, and the client may have used the nonce again.
    """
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
    assert [cluster[member].is_live() for member in "123"] == [True] * 3
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    renew_for(cluster, bob, 61_000, period_ms=1_000)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_successor_is_granted_the_duration_it_requested() -> None:
    """Without a duration, the successor's lease would never expire."""
    cluster = Cluster()
    alice, bob = holding(cluster), cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=5_000)
    cluster.run(10)
    alice.tell(ReleaseRequest(9, NAME, ALICE.nonce, successor=BOB.name))
    cluster.run(10)
    assert [(granted.term, granted.duration_ms) for granted in bob.got(Granted)] == [(2, 5_000)]


def test_waiting_candidate_stays_queued_when_nonblocking_candidate_is_denied() -> None:
    cluster = Cluster()
    alice, bob, charlie = holding(cluster), cluster[2].client("bob"), cluster[2].client("charlie")
    bob.acquire(BOB)
    charlie.acquire(CHARLIE, is_waiting=False)
    cluster.run(100)
    assert charlie.got(Denied)
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]
