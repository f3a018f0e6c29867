"""Tests that run fixed message schedules through complete nodes, including the driver and the lease logic."""

import contextlib

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.engine.views.chosen import Watch
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Chosen, Prepare, Renew, Renewed, SyncRequest
from leaderlease.wire.session import CancelRequest, Failed, GoAway, Granted, KeptAlive, Lost, Spec, Transition
from support.core import ALICE, BOB, CHARLIE
from support.nodes import (
    KEY,
    NAME,
    Client,
    Cluster,
    answers,
    ask_and_fall_silent,
    holding,
    lease_at,
    of_kind,
    refuse_renewals_at,
)
from support.traffic import Traffic


def _take_over_under_way(cluster: Cluster) -> Client:
    """Return the holder's client at node 1, while that node is re-proposing the lease after a rejected renewal.

    The new ballot is paused in phase 2.
    """
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster.run(300)
    cluster.holds = lambda source, target, message: isinstance(message, Accept) and target != "1"
    alice.keepalive()
    cluster.run(200)
    assert cluster.held, "the take-over is in phase 2"
    return alice


def test_h23_lease_stays_held_if_the_holder_disconnects_while_a_new_ballot_is_in_progress() -> None:
    """The disconnected client still considers itself the holder, so others must wait for the expiry (R6, H17)."""
    cluster = Cluster()
    alice = _take_over_under_way(cluster)
    alice.cut()
    cluster.let_through()
    cluster.run()
    assert [cluster[n].is_live() for n in (1, 2, 3)] == [True] * 3
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(500)
    assert not bob.got(Granted), "Alice was last renewed 500 ms ago and believes for 1 s"
    cluster.run(3_000)
    assert bob.got(Granted)[0].term == 2


def test_h23_lease_stays_held_if_the_holder_switches_nodes_while_a_new_ballot_is_in_progress() -> None:
    """The holder has switched to node 2 by the time node 1 finishes re-proposing the lease under a higher ballot."""
    cluster = Cluster()
    _take_over_under_way(cluster)
    at_two = cluster[2].client("alice, again")
    cluster.holds = lambda source, target, message: source == "1" or target == "1"
    at_two.acquire(ALICE)
    cluster.run()
    assert at_two.got(Granted)
    cluster.let_through()
    cluster.run()
    assert sum(cluster[n].is_live() for n in (1, 2, 3)) >= 2
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(500)
    assert not bob.got(Granted)


def test_h23_holder_can_release_its_lease_while_a_new_ballot_is_in_progress() -> None:
    """The holder releases the lease while its node moves to a higher ballot. The release must cover both ballots."""
    cluster = Cluster()
    alice = _take_over_under_way(cluster)
    alice.release(ALICE)
    cluster.let_through()
    cluster.run()
    assert [cluster[n].is_live() for n in (1, 2, 3)] == [False] * 3
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(50)
    assert bob.got(Granted)[0].term == 2


def test_node_does_not_extend_lease_of_silent_holder() -> None:
    """The holder is paused with its connection open. A node extends a lease only at the holder's request (R6).

    A candidate at another node has obtained a higher promise, so the lease appears to need a new ballot.
    """
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    dave = cluster[1].client("bob")
    dave.acquire(BOB)
    cluster.run(500)
    # Node 3's candidate proposes just as the timers expire, and its Accepts are delayed.
    charlie = cluster[3].client("charlie")
    charlie.acquire(CHARLIE)
    cluster.holds = lambda source, target, message: source == "3" and isinstance(message, Accept)
    before = cluster[1].register().accepted
    cluster.run(800)
    assert all(
        register.value is None or register.value.nonce != ALICE.nonce or register.accepted == before
        for register in (cluster[n].register() for n in (1, 2, 3))
    ), "no node may accept Alice's value again"
    cluster.let_through()
    cluster.run(500)
    assert len(dave.got(Granted)) + len(charlie.got(Granted)) >= 1


def test_lease_granted_to_disconnected_client_is_not_released() -> None:
    """The client does not know the outcome, and can learn it by retrying with the same nonce at any node (H35)."""
    cluster = Cluster()
    gone = cluster[1].client("alice")
    cluster.holds = lambda source, target, message: isinstance(message, Accept) and target != "1"
    gone.acquire(ALICE)
    cluster.run()
    gone.cut()
    cluster.let_through()
    cluster.run()
    assert not gone.got(Granted)
    assert [cluster[n].is_live() for n in (1, 2, 3)] == [True] * 3
    again = cluster[2].client("alice, again")
    again.acquire(ALICE)
    cluster.run()
    assert again.got(Granted)[0].term == 1


def test_lease_is_released_when_candidate_cancels_during_phase_2() -> None:
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.holds = lambda source, target, message: isinstance(message, Accept) and target != "1"
    request = alice.acquire(ALICE)
    cluster.run()
    alice.tell(CancelRequest(request, is_final=True))
    cluster.let_through()
    cluster.run()
    assert not alice.got(Granted)
    assert [cluster[n].is_live() for n in (1, 2, 3)] == [False] * 3


def test_h12_proposer_does_not_advance_its_counter_for_an_out_of_range_ballot() -> None:
    cluster = Cluster()
    poison = Ballot(1 << 62, "2", 1)
    for message in (
        Prepare(1, KEY, poison, ""),
        Accept(1, KEY, poison, Value(1, BOB)),
        Chosen(1, KEY, poison, Value(1, BOB), "acquired"),
    ):
        with contextlib.suppress(RemoteProtocolError):
            cluster[1].driver.on_message("2", message)
    assert cluster[1].driver.proposer.counter < 1 << 32
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run(1_000)
    assert alice.got(Granted)


def test_h16_renewal_attempt_numbers_are_not_reused_after_restart() -> None:
    """If numbers were reused, a reply sent before the restart could count toward a renewal started afterward."""
    cluster = Cluster()
    attempts: list[int] = []

    def note(source: str, target: str, message: object) -> bool:
        if isinstance(message, Renew) and source == "1":
            attempts.append(message.attempt)
        return False

    cluster.holds = note
    for life in range(2):
        if life:
            cluster.restart(1)
            cluster.run(2_000)
        alice = cluster[1].client("alice")
        alice.acquire(ALICE, duration_ms=60_000)
        cluster.run(2_000)
        alice.keepalive()
        cluster.run()
        assert alice.got(KeptAlive)
    assert len(attempts) == 4
    assert len(set(attempts)) == 2, "expected one attempt number per incarnation"


def test_h16_renewal_requires_majority_to_acknowledge_same_attempt() -> None:
    """Acknowledgements of different attempts must not add up to a majority."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.holds = lambda source, target, message: isinstance(message, Renew | Renewed)
    # Only node 2 receives the first attempt, and its reply is delayed. No peer receives the second.
    alice.keepalive()
    cluster.run(10)
    first = [m for m in cluster.held if m[1] == "2"]
    cluster.held = []
    alice.keepalive()
    cluster.run(10)
    second = list(cluster.held)
    assert second
    cluster.held = []
    for source, target, message in first:
        cluster[target].driver.on_message(source, message)
    answers = [m for m in cluster.held if isinstance(m[2], Renewed)]
    cluster.held = []
    for source, target, message in answers:
        cluster[target].driver.on_message(source, message)
    cluster.run()
    assert [kept.seq for kept in alice.got(KeptAlive) if not kept.failed] == [2]


def test_h34_keepalive_reply_lists_leases_not_renewed_by_majority() -> None:
    """Two members reject the renewal of one of two leases.

    The node reports that renewal as failed and re-proposes the lease under a higher ballot (R6, H17).
    """
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    other = "shop/other"
    alice.acquire(BOB, name=other)
    cluster.run()
    refuse_renewals_at(cluster, 2, 3)
    seq = alice.keepalive()
    cluster.run()
    assert answers(alice) == [(seq, 2, (NAME,))]
    assert not alice.got(Lost), "the takeover must succeed under a higher ballot"


def test_renewal_acknowledgement_from_non_member_is_ignored() -> None:
    """Replies are counted by member UUID (R8)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = lambda source, target, message: isinstance(message, Renew)
    alice.keepalive()
    cluster.run(1)
    attempt = next(iter(cluster[1].sessions.renewals._rounds))
    cluster[1].driver.on_message("9", Renewed(attempt))
    cluster.run(10)
    assert not alice.got(KeptAlive)


def test_r2_renewal_sends_value_to_member_that_lacks_it() -> None:
    """The member replies NEED_VALUE to the first renewal and receives an Accept (R2, H2).

    It then acknowledges the second renewal.
    """
    cluster = Cluster()
    cluster.loses = lambda source, target, message: target == "3" and isinstance(message, Accept | Chosen)
    alice = holding(cluster, duration_ms=1_000)
    assert cluster[3].holder() == ""
    cluster.loses = lambda source, target, message: False
    alice.keepalive()
    cluster.run()
    assert cluster[3].holder() == "alice"
    answers: list[Renewed] = []
    cluster.loses = lambda source, target, message: (
        source == "3" and isinstance(message, Renewed) and (answers.append(message) is not None)
    )
    alice.keepalive()
    cluster.run()
    assert [(answer.nacked, answer.unknown) for answer in answers] == [((), ())]


def test_r8_renewal_fails_when_majority_is_in_another_epoch() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    for member in (2, 3):
        cluster[member].driver.acceptor.epoch = 2
    seq = alice.keepalive()
    cluster.run(1_000)
    assert answers(alice) == [(seq, 1, (NAME,))]


def test_holder_keeps_its_lease_when_a_lagging_node_starts_phase_1() -> None:
    """Node 3 misses the renewals and runs phase 1 while it probes a candidate.

    The other nodes reject its Prepare because they still consider the lease held.
    """
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = lambda source, target, message: target == "3" and isinstance(message, Renew)
    for _ in range(5):
        cluster.run(300)
        alice.keepalive()
        cluster.run()
    ask_and_fall_silent(cluster, 3)
    cluster.run(50)
    assert cluster[3].driver.stats.ballots_started
    assert lease_at(cluster, 3).prepared is None
    alice.keepalive()
    cluster.run()
    assert alice.got(KeptAlive)[-1].failed == ()
    assert not alice.got(Lost)


def test_waiting_candidate_is_granted_lease_after_quorum_recovers() -> None:
    cluster = Cluster()
    holding(cluster, 2, duration_ms=1_000).cut()
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run()
    cluster.crash(2)
    cluster.crash(3)
    cluster.run(5_000)
    assert bob.inbox == []
    cluster.restart(2)
    cluster.run(2_000)
    assert bob.got(Granted)


def test_h21_delayed_lookup_result_does_not_overwrite_a_newer_lease_declaration() -> None:
    cluster = Cluster()
    outcomes: list[object] = []
    first, second = Spec(1_000), Spec(2_000)
    cluster.loses = lambda source, target, message: "1" in (source, target)
    cluster[2].sessions.declarations.declare(NAME, first, lambda *end: outcomes.append(end))
    cluster.run(100)
    cluster.loses = lambda source, target, message: False
    assert outcomes == [(1, "", "")]
    cluster.holds = lambda source, target, message: target == "1" and type(message).__name__ == "Peeked"
    cluster[1].sessions.declarations.look_up(NAME, lambda spec, text: outcomes.append(spec))
    cluster.run(10)
    held, cluster.held = cluster.held, []
    cluster[2].sessions.declarations.declare(NAME, second, lambda *end: outcomes.append(end))
    cluster.run(10)
    assert cluster[1].sessions.declarations.declared[NAME] == second
    cluster.holds = lambda source, target, message: False
    cluster.held = held
    cluster.let_through()
    cluster.run(400)
    assert cluster[1].sessions.declarations.declared[NAME] == second


def test_watcher_receives_a_resync_event_when_its_node_misses_a_term() -> None:
    """Node 3 learns of terms 1 and 3 but misses term 2 (H21)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen: list[Transition] = []
    cluster[3].chosen.subscribe(Watch(1, NAME, True, seen.append), 0)
    cluster.loses = lambda source, target, message: target == "3"
    alice.release(ALICE)
    cluster.run()
    alice.acquire(BOB)
    cluster.run(100)
    alice.release(BOB)
    cluster.run()
    cluster.loses = lambda source, target, message: False
    alice.acquire(CHARLIE)
    cluster.run(1_000)
    assert [(transition.kind, transition.term) for transition in seen] == [("state", 1), ("resync", 3)]


def test_restarted_node_does_not_flood_its_peers_with_sync_requests() -> None:
    """A restarted node rejects ballots in the range that it had reserved, so a sync may make no progress.

    The node must then back off.
    """
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.crash(3)
    alice.release(ALICE)
    cluster.run()
    alice.acquire(BOB)
    cluster.run(100)
    alice.release(BOB)
    pages = Traffic(cluster, of_kind(SyncRequest, source="3")).messages
    cluster.restart(3)
    cluster.run(3_600_000)
    assert len(pages) < 60


def test_h30_member_restarts_the_timer_of_a_held_lease_that_it_copies_from_a_peer() -> None:
    """The restarted member cannot know when the lease was last renewed, but does learn whether it was released."""
    cluster = Cluster(5)
    cluster.crash(5)
    alice = holding(cluster, duration_ms=1_000)
    cluster.run(500)
    cluster.restart(5)
    cluster.run(10)
    assert cluster[5].holder() == "alice"
    assert cluster[5].register().expires_ms > cluster[4].register().expires_ms
    cluster.crash(5)
    alice.release(ALICE)
    cluster.run()
    cluster.restart(5)
    cluster.run(10)
    assert cluster[5].holder() == "alice"
    assert not cluster[5].is_live()


def test_lock_delay_does_not_apply_after_holder_releases_lease() -> None:
    """The lock delay is unnecessary because a holder stops its work before releasing the lease."""
    cluster = Cluster()
    ended: list[object] = []
    cluster[1].sessions.declarations.declare(NAME, Spec(1_000, lock_delay_ms=60_000), lambda *end: ended.append(end))
    cluster.run(100)
    alice = holding(cluster, duration_ms=1_000)
    assert cluster[2].register().remaining_ms(cluster.now_ms) == 61_001
    alice.release(ALICE)
    cluster.run()
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert bob.got(Granted)[0].term == 2


def test_node_without_majority_redirects_holders_and_candidates() -> None:
    """Node 1 is partitioned from its peers but not from its clients. The holder keeps its term at another node."""
    cluster = Cluster()
    alice, bob = holding(cluster, duration_ms=3_000), cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(1_000)
    cluster.holds = lambda source, target, message: "1" in (source, target) and source != target
    alice.keepalive()
    cluster.run(1_000)
    assert [answer.failed for answer in alice.got(KeptAlive)] == [("shop/lock",)]
    assert len(alice.got(GoAway)) == 1
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    bob.keepalive()
    cluster.run(1)
    assert len(bob.got(GoAway)) == 1, "a waiting candidate must also be redirected"
    at_two = cluster[2].client("alice, again")
    at_two.acquire(ALICE, duration_ms=3_000)
    cluster.run(1)
    assert at_two.got(Granted)[0].term == 1


def test_node_without_majority_does_not_redirect_new_session_immediately() -> None:
    """If no node has a majority, immediate redirects would make clients reconnect in a tight loop."""
    cluster = Cluster()
    cluster.run(5_000)
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(500)
    assert [answer.code for answer in bob.got(Failed)] == ["quorum"]
    assert not bob.got(GoAway)
    cluster.run(500)
    bob.acquire(BOB)
    cluster.run(500)
    assert bob.got(GoAway)


def test_holder_keeps_lease_when_one_member_restarts_and_another_then_crashes() -> None:
    """A restarted member rejects older ballots (R5), but acknowledges renewals again within two keepalives."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.restart(2)
    for _ in range(2):
        alice.keepalive()
        cluster.run(300)
    cluster.crash(3)
    alice.keepalive()
    cluster.run(300)
    assert [message.failed for message in alice.got(KeptAlive)] == [(), (), ()]
    assert not alice.got(Lost)
