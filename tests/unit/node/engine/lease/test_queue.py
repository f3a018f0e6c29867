"""Tests for a node's candidate queue and the conditions for a grant (``node/engine/lease/queue.py``)."""

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.lease import queue, releases
from leaderlease.node.engine.lease.events import ReleaseQueued
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, Accepted, Chosen, Peek, Peeked, Prepare, Promise, Renew
from leaderlease.wire.session import CancelRequest, Denied, Failed, Granted, LeaseConfirmed, Lost, Spec
from support.core import ALICE, BOB, CHARLIE
from support.nodes import (
    KEY,
    NAME,
    Cluster,
    between,
    declare,
    holding,
    lease_at,
    nowhere,
    of_kind,
    prepared_in_advance,
    reacquire,
    refuse_renewals_at,
    renew_for,
    wake,
)
from support.traffic import Traffic

# --- grants ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_waiting", [True, False])
def test_h13_lease_is_not_granted_unless_majority_accepts(is_waiting: bool) -> None:
    """Only one member accepts the value before the attempt times out (R6, R7)."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.loses = of_kind(Accept, source="1")
    alice.acquire(ALICE, is_waiting=is_waiting, duration_ms=60_000)
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert cluster[1].holder() == "alice"
    assert not alice.got(Granted)


def test_h16_grant_does_not_acknowledge_a_keepalive_received_during_the_ballot() -> None:
    """A keepalive arrives while the Accepted replies are in flight, so the grant must not acknowledge it (R6)."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.holds = of_kind(Accepted, target="1")
    alice.acquire(ALICE)
    cluster.run(100)
    assert alice.keepalive() == 2
    cluster.run(100)
    cluster.let_through()
    cluster.run()
    assert [granted.seq for granted in alice.got(Granted)] == [1]


def test_h16_node_acknowledges_the_keepalive_that_made_it_reacquire_the_lease() -> None:
    """The reply must not contain a sequence number that the client never sent (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster[1].driver.proposer.observe(Ballot(50, "3", 1))
    seq = alice.keepalive()
    cluster.run()
    assert [kept.seq for kept in alice.got(LeaseConfirmed)] == [seq]


def test_h18_resuming_expired_term_does_not_grant_new_term() -> None:
    """The former holder tries to resume term 1 after it has expired and another client has held the lease (R6, R7)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    alice.cut()
    cluster.run(2_000)
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    bob.release(BOB)
    cluster.run(100)
    late = cluster[2].client("alice, late")
    late.acquire(ALICE, held_term=1)
    cluster.run(100)
    assert not late.got(Granted)
    assert late.got(Denied), "the request is denied even though the client is willing to wait"


def test_h18_reacquiring_lost_lease_does_not_grant_new_term() -> None:
    """While the holder's node is isolated, the lease expires and another client acquires and releases it (R6, R7)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = between("12", "13")
    renew_for(cluster, alice, 1_500)
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert bob.got(Granted)[0].term == 2
    bob.release(BOB)
    cluster.run(100)
    cluster.loses = of_kind(Chosen)
    alice.keepalive()
    cluster.run(1_000)
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert not [accepted for accepted in (cluster[n].holder() for n in (2, 3)) if accepted == "alice"]


def test_h35_holder_reconnecting_to_same_node_regains_lease_without_waiting() -> None:
    """The lease is still reserved for the holder, which must not have to wait for its own lease to expire (R1)."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    cluster[1].client("bob").acquire(BOB)
    again = cluster[1].client("alice, again")
    again.acquire(ALICE)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]


def test_h35_holder_regains_its_lease_immediately_on_a_node_that_did_not_store_the_grant() -> None:
    """Node 2 knows the holder only from a ``Chosen`` message.

    Another candidate, Bob, must wait at node 2, but the holder, Alice, does not have to (R1).
    """
    cluster = Cluster()
    cluster.loses = of_kind(Accept, target="2")
    holding(cluster, duration_ms=60_000).cut()
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    again = cluster[2].client("alice, again")
    cluster.loses = nowhere
    again.acquire(ALICE)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert not bob.got(Granted)


def test_r1_candidate_skips_queue_when_majority_reports_it_as_holder() -> None:
    """Node 2 missed the grant, and learns who holds the lease when its ballot for another candidate is rejected."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, Chosen, target="2")
    holding(cluster, duration_ms=60_000).cut()
    bob, again = cluster[2].client("bob"), cluster[2].client("alice, again")
    cluster.loses = nowhere
    bob.acquire(BOB)
    again.acquire(ALICE)
    cluster.run(500)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert not bob.got(Granted)


def test_r3_only_one_acquire_attempt_runs_per_lease() -> None:
    """Neither a second candidate nor a wakeup starts a ballot while the first attempt is in progress."""
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[1].client("bob")
    cluster.holds = of_kind(Promise, target="1")
    alice.acquire(ALICE)
    cluster.run(10)
    bob.acquire(BOB)
    wake(cluster)
    cluster.run(100)
    assert cluster[1].driver.stats.ballots_started == 1


def test_r3_only_one_reacquisition_runs_at_a_time_per_lease() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster[1].driver.proposer.observe(Ballot(50, "3", 1))
    cluster.holds = of_kind(Accepted, target="1")
    alice.keepalive()
    cluster.run(10)
    before = cluster[1].driver.stats.ballots_started
    reacquire(cluster)
    wake(cluster)
    cluster.run(10)
    assert cluster[1].driver.stats.ballots_started == before


# --- the queue ---------------------------------------------------------------------------------------------------


def test_h8_nonblocking_acquire_of_held_lease_is_denied_without_a_ballot() -> None:
    """The denial is based on a quorum read (R1)."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    before = sum(cluster[n].driver.stats.ballots_started for n in (1, 2, 3))
    bob = cluster[2].client("bob")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(100)
    (answer,) = bob.got(Denied)
    assert (answer.holder.name, answer.term) == ("alice", 1)
    assert 0 < answer.retry_after_ms <= 1_001
    assert sum(cluster[n].driver.stats.ballots_started for n in (1, 2, 3)) == before


def test_no_ballot_starts_while_local_acceptor_considers_lease_held() -> None:
    """The acceptors would reject the ballot anyway (H8)."""
    cluster = Cluster()
    holding(cluster, duration_ms=60_000)
    cluster[2].client("bob").acquire(BOB)
    cluster.run(5_000)
    assert cluster[2].driver.stats.ballots_started == 0


def test_node_waits_for_expiry_before_retrying_a_ballot_for_a_held_lease() -> None:
    """Node 2 missed the grant, and learns that the lease is held when its first ballot is rejected (H8)."""
    cluster = Cluster()
    declare(cluster, Spec(5_000), member=3)
    cluster.loses = lambda source, target, message: target == "2"
    holding(cluster, duration_ms=5_000)
    cluster.loses = of_kind(Renew, Chosen, target="2")
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(4_000)
    assert cluster[2].driver.stats.ballots_started == 1
    cluster.run(3_000)
    assert bob.got(Granted)


def test_preempted_ballot_is_retried_after_backoff() -> None:
    """A rejection due to a higher ballot must neither fail the acquire request nor cause an immediate retry (R3)."""
    cluster = Cluster()
    declare(cluster, Spec(1_000), member=3)
    for member in (2, 3):
        cluster[member].driver.on_message("3", Prepare(1, KEY, Ballot(30, "3", 1), ""))
    cluster.run()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run()
    assert not alice.got(Granted)
    cluster.run(100)
    assert [granted.term for granted in alice.got(Granted)] == [1]
    assert cluster[1].driver.stats.ballots_started == 2


@pytest.mark.parametrize("is_prepared", [True, False])
def test_rejected_accept_is_retried_without_waiting_for_crashed_member(is_prepared: bool) -> None:
    """The next ballot starts after a short backoff instead of the long timeout for slow disks."""
    cluster = Cluster()
    if is_prepared:
        holding(cluster, duration_ms=1_000).release(ALICE)
        cluster.run(100)
    cluster.crash(3)
    cluster.holds = of_kind(Accept)
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run()
    cluster[2].driver.on_message("2", Prepare(1, KEY, Ballot(30, "2", 1), ""))
    cluster.let_through()
    cluster.run(100)
    assert bob.got(Granted)


@pytest.mark.parametrize("is_rejected_first", [True, False])
def test_rejected_accept_is_retried_if_the_other_member_stops_during_the_ballot(is_rejected_first: bool) -> None:
    cluster = Cluster()
    cluster.holds, cluster.loses = of_kind(Accept), of_kind(Accept, target="3")
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run()
    cluster[2].driver.on_message("2", Prepare(1, KEY, Ballot(30, "2", 1), ""))
    steps = [cluster.let_through, lambda: cluster.crash(3)]
    for step in steps if is_rejected_first else reversed(steps):
        step()
        cluster.run()
    cluster.run(100)
    assert bob.got(Granted)


def test_h35_nonblocking_acquire_reports_unknown_outcome_when_replies_are_lost() -> None:
    """The value may have been accepted, so the node can neither grant nor deny the request (R6).

    The node drops the request instead.
    """
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.loses = of_kind(Accepted, target="1")
    alice.acquire(ALICE, is_waiting=False)
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert [answer.code for answer in alice.got(Failed)] == ["unknown"]
    assert alice.session.waits == {}


def test_nonblocking_acquire_without_majority_fails_and_starts_no_ballot() -> None:
    """A ballot could not succeed without a majority (R6)."""
    cluster = Cluster()
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, is_waiting=False)
    cluster.run(100)
    assert [answer.code for answer in alice.got(Failed)] == ["quorum"]
    assert cluster[1].driver.stats.ballots_started == 0


def test_r7_node_notifies_its_peers_after_completing_a_grant_that_another_node_started() -> None:
    """The ``Chosen`` message goes to all peers, including the node that started to grant the permanent lock."""
    cluster = Cluster()
    for member, who in (("1", ALICE), ("3", CHARLIE)):
        ballot = Ballot(int(member), member, 1)
        cluster[member].driver.on_message(member, Accept(1, KEY, ballot, Value(1, who, None)))
    cluster.run()
    heard = Traffic(cluster, of_kind(Chosen))
    bob = cluster[2].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    assert not bob.got(Granted)
    assert heard.targets == ["1", "3"]
    assert [chosen.value for chosen in heard.messages] == [Value(1, CHARLIE, None)] * 2
    assert cluster[2].chosen.views[NAME].holder == CHARLIE


def test_each_lease_queues_a_limited_number_of_candidates_and_release_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stalled lease must not build up an unbounded queue. Requests over the limit get an error (R9)."""
    monkeypatch.setattr(queue, "WAITERS_MAX", 2)
    monkeypatch.setattr(releases, "PENDING_RELEASES_MAX", 1)
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    names = [cluster[1].client(f"candidate {number}") for number in range(3)]
    for number, client in enumerate(names):
        client.acquire(Holder(f"c{number}", "", f"{number:032x}"))
    cluster.run()
    assert [len(client.got(Failed)) for client in names] == [0, 0, 1]
    cluster.loses = of_kind(Prepare)
    told: list[str] = []
    for _ in range(3):
        caller = cluster[1].leases.caller(lambda term, code, text: told.append(code))
        cluster[1].leases.take(KEY, ReleaseQueued(PendingRelease(BOB.nonce, ReleaseKind.RELEASED, caller)))
    assert told == ["unknown"], "one release is running, one is queued, and the third is rejected"
    assert not alice.got(Lost)


def test_cancelled_candidate_is_removed_from_queue() -> None:
    """The next candidate gets the lease, and no term number is wasted (H8)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob, charlie = cluster[1].client("bob"), cluster[1].client("charlie")
    request = bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    bob.tell(CancelRequest(request))
    assert [who.holder.name for who in lease_at(cluster).queue] == ["charlie"]
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_disconnected_candidate_is_removed_from_queue() -> None:
    """A grant could not be delivered to a disconnected candidate (H35)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob, charlie = cluster[1].client("bob"), cluster[1].client("charlie")
    bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    bob.cut()
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_ballot_prepared_in_advance_is_discarded_when_preempted() -> None:
    """A higher ballot invalidates the promises that the node collected (R3)."""
    cluster = Cluster()
    prepared_in_advance(cluster)
    cluster[2].client("bob").acquire(BOB)
    cluster.run(100)
    assert lease_at(cluster).prepared is None


def test_h16_node_ignores_replies_to_a_quorum_read_that_has_timed_out() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    bob = cluster[2].client("bob")
    cluster.holds = of_kind(Peeked, target="2")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(READ_MAX_MS)
    assert [type(answer) for answer in bob.inbox] == [Failed]
    sent = Traffic(cluster, of_kind(Peek, Prepare, source="2"))
    cluster.let_through()
    cluster.run(10)
    assert [type(answer) for answer in bob.inbox] == [Failed]
    assert sent.messages == []


def test_named_successor_is_not_denied_the_lease_because_of_a_stale_quorum_read() -> None:
    """The read starts while the lease is held, and finishes after the holder has named the candidate as successor."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob = cluster[1].client("bob")
    cluster.holds = lambda source, target, message: isinstance(message, Peeked | Accepted)
    bob.acquire(BOB, is_waiting=False)
    cluster.run(1)
    alice.release(ALICE, successor="bob")
    cluster.run(1)
    cluster.let_through()
    cluster.run(10)
    assert [granted.term for granted in bob.got(Granted)] == [2]
    assert not bob.got(Denied)
