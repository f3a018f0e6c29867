"""Tests of the session rules (S1 to S9), which determine when a holder keeps or loses its lease.

Releases that must reach a majority (S7, S9) are tested in ``test_ends.py``.

Each test runs a schedule that, without its rule, would lose a lease or grant it to two clients.
"""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, Prepare, Release, Renew
from leaderlease.wire.session import (
    AcquireRequest,
    CancelRequest,
    Denied,
    Done,
    Failed,
    Granted,
    KeepAlive,
    KeptAlive,
    Lost,
    ReleaseRequest,
    Spec,
    nonce_hash,
)
from support.core import ALICE, BOB, CHARLIE
from support.nodes import (
    KEY,
    NAME,
    Client,
    Cluster,
    declare,
    holding,
    lease_at,
    nowhere,
    of_kind,
    prepared_in_advance,
    renew_for,
)

DURATIONS = pytest.mark.parametrize("duration_ms", [3_000, None], ids=["ends", "never"])


def _slow_disks(cluster: Cluster, fsync_ms: int) -> None:
    """Make every subsequent disk commit take ``fsync_ms`` milliseconds."""
    for node in cluster.nodes.values():
        node.storage._schedule = _later(node.ports.call_later, fsync_ms)


def _later(call_later: Callable[[float, Any], Any], fsync_ms: int) -> Callable[[Any], None]:
    return lambda flush: call_later(fsync_ms, flush)


# --- S1: a keepalive reply identifies the renewed leases ---


def test_s1_keepalive_reply_identifies_renewed_leases() -> None:
    """The reply's ``mark`` field is a checksum of the renewed leases' nonces.

    Its ``ordinal`` field increases whenever the set of renewed leases changes.
    """
    cluster = Cluster()
    alice = holding(cluster)
    alice.acquire(BOB, name="shop/other")
    cluster.run()
    alice.keepalive()
    cluster.run()
    alice.release(BOB, name="shop/other")
    alice.keepalive()
    cluster.run()
    first, second = alice.got(KeptAlive)
    assert (first.ordinal, first.mark) == (2, nonce_hash(ALICE.nonce) ^ nonce_hash(BOB.nonce))
    assert (second.ordinal, second.mark) == (3, nonce_hash(ALICE.nonce))
    assert [lost.ordinal for lost in alice.got(Lost)] == [3]


def test_s1_keepalive_reply_lists_renewed_leases_on_request() -> None:
    """The list in the keepalive reply takes eight bytes per lease."""
    cluster = Cluster()
    alice = holding(cluster)
    alice.tell(KeepAlive(9, wants_list=True))
    cluster.run()
    assert alice.got(KeptAlive)[-1].listed == nonce_hash(ALICE.nonce).to_bytes(8)


@pytest.mark.parametrize("member", [1, 2], ids=["its own node", "another node"])
def test_s1_holder_is_notified_when_another_client_releases_its_lease(member: int) -> None:
    """The holder's node reports the loss immediately, stops renewing, and lets the timers expire (S7)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=3_000)
    stranger = cluster[member].client("stranger")
    stranger.tell(ReleaseRequest(1, NAME, ALICE.nonce, is_holder=False))
    cluster.run(10)
    assert stranger.got(Done)
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert alice.session.tenures == {}
    assert cluster[2].is_live(), "the holder needs time to stop its work"
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(2_900)
    assert not bob.got(Granted)
    cluster.run(500)
    assert [granted.term for granted in bob.got(Granted)] == [2]


# --- S2: a holder's own new ballot does not interrupt its renewals -----------------------------------------------


def test_s2_holder_keeps_its_lease_while_another_client_repeatedly_tries_to_acquire_it() -> None:
    cluster = Cluster()
    alice, poll = holding(cluster, duration_ms=1_000), cluster[1].client("poll")
    for number in range(3_000):
        poll.acquire(BOB, is_waiting=False)
        if number % 300 == 0:
            alice.keepalive()
        cluster.run(1)
    cluster.run(100)
    assert not alice.got(Lost)
    assert [answer.failed for answer in alice.got(KeptAlive)] == [()] * 10
    assert len(poll.got(Denied)) == 3_000


def test_s2_holder_keeps_lease_when_one_node_restarts_with_slow_disks() -> None:
    """The restarted node requires a new ballot, and completing that ballot takes longer than the lease duration.

    Meanwhile, the other nodes keep renewing under the current ballot.
    """
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    _slow_disks(cluster, 600)
    cluster.restart(3)
    _slow_disks(cluster, 600)
    renew_for(cluster, alice, 6_000)
    assert not alice.got(Lost)
    assert not any(answer.failed for answer in alice.got(KeptAlive))
    assert cluster[3].register().accepted.member == "1", "the restarted node must have accepted the new ballot"


# --- S4: a majority determines the holder ---


def test_s4_holder_can_reclaim_its_lease_while_elections_are_paused() -> None:
    """The client missed the reply that granted the lease, so its retried request contains no term.

    The node needs a quorum read to recognize the client as the holder.
    """
    cluster = Cluster()
    declare(cluster, Spec(60_000))
    cluster.loses = of_kind(Accept, target="3")
    holding(cluster, duration_ms=60_000).cut()
    cluster.loses = nowhere
    declare(cluster, Spec(60_000, mode="Paused"))
    again = cluster[3].client("alice, again")
    again.acquire(ALICE)
    cluster.run(1_000)
    assert [granted.term for granted in again.got(Granted)] == [1]


@DURATIONS
@pytest.mark.parametrize("spec", [None, Spec(3_000, mode="Paused"), Spec(3_000, identities=("bob",))])
def test_s4_holder_can_switch_nodes_after_lease_is_withdrawn_paused_or_restricted(
    spec: Spec | None, duration_ms: int | None
) -> None:
    """The holder's node restarts after the lease declaration is withdrawn, paused or limited to other identities."""
    cluster = Cluster()
    for node in cluster.nodes.values():
        node.sessions.declarations.is_automatic = False
    declare(cluster, Spec(duration_ms))
    cluster.loses = of_kind(Accept, target="3")
    alice = holding(cluster, duration_ms=duration_ms)
    cluster.loses = nowhere
    declare(cluster, spec)
    alice.cut()
    cluster.restart(1)
    again = cluster[3].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run(1_000)
    assert [granted.term for granted in again.got(Granted)] == [1]


def test_s4_holder_switches_nodes_without_waiting_for_disk() -> None:
    """The new node renews the existing lease, so the holder does not have to wait 2 s for a new ballot."""
    cluster = Cluster()
    holding(cluster, duration_ms=3_000).cut()
    _slow_disks(cluster, 2_000)
    again = cluster[2].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]
    renew_for(cluster, again, 9_000)
    assert not again.got(Lost)


# --- S5: only responsive clients are granted a lease ---


@DURATIONS
def test_s5_lease_is_released_if_the_candidate_cancels_while_it_is_being_elected(duration_ms: int | None) -> None:
    """The candidate cancels and disconnects while its ballot is in progress."""
    cluster = Cluster()
    gone, bob = cluster[1].client("alice"), cluster[2].client("bob")
    cluster.holds = of_kind(Accept, source="1")
    request = gone.acquire(ALICE, duration_ms=duration_ms)
    cluster.run(10)
    gone.tell(CancelRequest(request, is_final=True))
    gone.cut()
    cluster.let_through()
    cluster.run(10)
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(200)
    assert len(bob.got(Granted)) == 1


@DURATIONS
def test_s5_lease_is_released_if_a_cancellation_arrives_after_the_grant(duration_ms: int | None) -> None:
    """A client that has cancelled never uses the grant, even though the node has already sent it."""
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[2].client("bob")
    request = alice.acquire(ALICE, duration_ms=duration_ms)
    cluster.run(10)
    assert alice.got(Granted)
    alice.tell(CancelRequest(request, is_final=True))
    alice.cut()
    cluster.run(100)
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(200)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_s5_unresponsive_candidate_is_skipped_until_it_responds_again() -> None:
    """The first candidate stops responding while its connection stays open, as after a power failure."""
    cluster = Cluster()
    alice, bob, charlie = holding(cluster), cluster[1].client("bob"), cluster[1].client("charlie")
    for client, who in ((bob, BOB), (charlie, CHARLIE)):
        client.answers_probes = client is charlie
        client.acquire(who)
    cluster.run(1_500)
    alice.release(ALICE)
    cluster.run(1_000)
    assert [answer.asks for answer in bob.got(KeptAlive)].count(True) == 1
    assert not bob.got(Granted)
    assert [granted.term for granted in charlie.got(Granted)] == [2]
    charlie.release(CHARLIE)
    cluster.run(1_000)
    bob.tell(KeepAlive(3))
    cluster.run(100)
    assert [(granted.term, granted.seq) for granted in bob.got(Granted)] == [(3, 3)]


def test_s5_silent_candidate_is_granted_lease_after_it_responds() -> None:
    """The lease's validity is measured from the candidate's response."""
    cluster = Cluster()
    alice, bob = holding(cluster), cluster[1].client("bob")
    bob.answers_probes = False
    bob.acquire(BOB)
    cluster.run(5_000)
    alice.release(ALICE)
    cluster.run(10)
    assert not bob.got(Granted)
    bob.tell(KeepAlive(7))
    cluster.run(10)
    assert [(granted.term, granted.seq) for granted in bob.got(Granted)] == [(2, 7)]


# --- S6: a slow reply is not a rejection ---


@pytest.mark.parametrize("fsync_ms", [600, 2_000])
def test_s6_election_succeeds_with_slow_disks(fsync_ms: int) -> None:
    """When replies are late, the proposer resends the same Accept, so the late replies still count."""
    cluster = Cluster()
    _slow_disks(cluster, fsync_ms)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, duration_ms=1_000)
    sent_ms: dict[int, int] = {}
    while not alice.got(Granted):
        assert cluster.now_ms < 1_010_000, "no holder was elected"
        sent_ms[alice.keepalive()] = cluster.now_ms
        cluster.run(300)
    (granted,) = alice.got(Granted)
    assert cluster.now_ms - sent_ms[granted.seq] < 1_000, "after slow writes, validity must start at a renewal"


# --- S8: a write specifies the version that it replaces ---


def test_s8_ballot_of_a_declaration_replaces_only_the_generation_that_it_names() -> None:
    cluster = Cluster()
    declare(cluster, Spec(3_000))
    declare(cluster, Spec(2_000), member=2)
    ends: list[str] = []
    cluster[1].sessions.declarations.declare(NAME, Spec(1_000), lambda term, code, text: ends.append(code), after=1)
    cluster.run(1_000)
    assert [node.sessions.declarations.declared[NAME] for node in cluster.nodes.values()] == [Spec(2_000)] * 3
    assert ends == ["refused"]


def test_s8_retried_lease_declaration_does_not_overwrite_newer_one() -> None:
    """Node 1 keeps trying to pause the lease while node 2 declares it active."""
    cluster = Cluster()
    declare(cluster, Spec(3_000))
    ends: list[str] = []
    cluster.loses = of_kind(Prepare, source="1")
    cluster[1].sessions.declarations.declare(
        NAME, Spec(3_000, mode="Paused"), lambda term, code, text: ends.append(code)
    )
    cluster.run(300)
    declare(cluster, Spec(2_000), member=2)
    cluster.loses = nowhere
    cluster.run(20_000)
    assert [node.sessions.declarations.declared[NAME] for node in cluster.nodes.values()] == [Spec(2_000)] * 3
    assert ends == ["unknown"]


def test_s8_conditional_lease_declaration_is_rejected_after_concurrent_change() -> None:
    cluster = Cluster()
    ends: list[tuple[int, str]] = []
    for number, duration_ms in enumerate((1_000, 2_000)):
        cluster[1 + number].sessions.declarations.declare(
            NAME, Spec(duration_ms), lambda term, code, text: ends.append((term, code)), after=0
        )
        cluster.run(100)
    assert ends == [(1, ""), (0, "refused")]


def test_s5_canceled_lock_request_does_not_block_other_candidates() -> None:
    """Only node 1 has accepted the lock and node 3 is down, so other proposers cannot get a majority of promises."""
    cluster = Cluster()
    cluster.crash(3)
    gone, bob = cluster[1].client("alice"), cluster[2].client("bob")
    cluster.loses = of_kind(Accept, source="1")
    request = gone.acquire(ALICE, duration_ms=None)
    cluster.run(100)
    gone.tell(CancelRequest(request, is_final=True))
    cluster.run(2 * ATTEMPT_MAX_MS)
    cluster.loses = nowhere
    bob.acquire(BOB, duration_ms=None)
    cluster.run(30_000)
    assert len(bob.got(Granted)) == 1


def test_lease_is_renewed_under_its_original_ballot_after_the_holder_switches_nodes() -> None:
    """A ``Renew`` message covers only one proposer's ballots, so a lease from another node needs a separate message."""
    cluster = Cluster()
    holding(cluster).cut()
    again = cluster[2].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run()
    sent: list[Renew] = []
    cluster.holds = lambda source, target, message: isinstance(message, Renew) and sent.append(message) is not None
    again.acquire(BOB, name="shop/other")
    cluster.run()
    again.keepalive()
    cluster.run()
    assert sorted({(renew.member, len(renew.items)) for renew in sent}) == [("1", 1), ("2", 1)]
    assert [answer.failed for answer in again.got(KeptAlive)] == [()]


def test_canceling_a_request_does_not_affect_another_session_that_uses_the_same_id() -> None:
    cluster = Cluster()
    alice = holding(cluster)
    one, two = cluster[1].client("one"), cluster[1].client("two")
    one.acquire(BOB)
    two.acquire(Holder("two", "", "2" * 32))
    one.tell(CancelRequest(1))
    cluster.run(10)
    assert [who.nonce for who in lease_at(cluster).queue] == ["2" * 32]
    alice.release(ALICE)
    cluster.run(100)
    assert two.got(Granted)
    assert cluster[1].holder(KEY) == "two"


def test_s4_holder_resumes_its_lease_on_a_new_node_only_after_a_majority_renews_it() -> None:
    """The new node's local value may be stale, so every grant needs its own round with a majority (H17)."""
    cluster = Cluster()
    holding(cluster, duration_ms=3_000).cut()
    cluster.loses = of_kind(Renew)
    again = cluster[2].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run(100)
    assert not again.got(Granted)
    cluster.loses = nowhere
    cluster.run(1_000)
    assert [granted.term for granted in again.got(Granted)] == [1]


def test_s4_holder_can_switch_to_a_node_that_still_considers_the_lease_vacant() -> None:
    """Node 1 ran phase 1 while the lease was vacant and does not know that node 2 has since granted the lease."""
    cluster = Cluster()
    prepared_in_advance(cluster)
    cluster.holds = of_kind(Prepare, Accept, Chosen, source="2", target="1")
    holding(cluster, member=2, who=BOB).cut()
    again = cluster[1].client("bob, again")
    again.acquire(BOB, held_term=1)
    cluster.run(1_000)
    assert not again.got(Denied)
    assert [granted.term for granted in again.got(Granted)] == [1]


@pytest.mark.parametrize("duration_ms", [60_000, None])
@pytest.mark.parametrize("is_old_first", [True, False])
def test_s4_reconnected_candidate_is_granted_the_lease_on_its_new_connection(
    duration_ms: int | None, is_old_first: bool
) -> None:
    """The client has reconnected, and the node has not yet detected that the first connection is closed."""
    cluster = Cluster()
    alice = holding(cluster, 1, duration_ms)
    old, new = cluster[1].client("bob"), cluster[1].client("bob")
    for client in (old, new) if is_old_first else (new, old):
        client.acquire(BOB, duration_ms=duration_ms)
        cluster.run()
    alice.release(ALICE)
    cluster.run(100)
    for failure in new.got(Failed):
        assert failure.code == "unknown"
        new.acquire(BOB, duration_ms=duration_ms)
    cluster.run(100)
    assert [grant.term for grant in new.got(Granted)] == [2]
    assert not new.got(Lost)


@pytest.mark.parametrize("is_first", [False, True], ids=["behind another", "first"])
@pytest.mark.parametrize("is_announced", [True, False], ids=["announced", "not announced"])
def test_s4_candidate_that_moves_during_its_grant_gets_the_lease_at_its_new_node(
    is_first: bool, is_announced: bool
) -> None:
    """Its old node is stopping. Otherwise nobody would lead for a whole duration."""
    cluster = Cluster()
    declare(cluster, Spec(60_000))
    alice = holding(cluster, 3)
    old, new, charlie = cluster[1].client("bob"), cluster[2].client("bob"), cluster[2].client("charlie")
    old.acquire(BOB, duration_ms=60_000)
    cluster.run(100)
    cluster.holds = lambda source, target, message: isinstance(message, Accept) or target == "2"
    alice.release(ALICE)
    cluster.run(10)
    old.cut()
    for client, who in ((new, BOB), (charlie, CHARLIE)) if is_first else ((charlie, CHARLIE), (new, BOB)):
        client.acquire(who, duration_ms=60_000)
    cluster.loses = lambda source, target, message: isinstance(message, Chosen | Release) and not is_announced
    cluster.let_through()
    cluster.run(1_000)
    assert not old.got(Granted)
    assert ([grant.term for grant in new.got(Granted)], charlie.got(Granted)) == ([2], [])


def _asks(client: Client, request: int, duration_ms: int | None, held_term: int = 0) -> None:
    client.tell(AcquireRequest(request, 1, NAME, BOB, duration_ms, is_waiting=True, term=held_term))
    client.node.cluster.run(100)


@DURATIONS
@pytest.mark.parametrize("held_term", [0, 1])
def test_s4_delayed_request_does_not_move_the_lease_back_to_an_old_connection(
    duration_ms: int | None, held_term: int
) -> None:
    """The first request is delayed by the network or a quorum read, and is queued after the second request succeeds."""
    cluster = Cluster()
    old, new = cluster[1].client("bob"), cluster[1].client("bob")
    _asks(new, 2, duration_ms)
    _asks(old, 1, duration_ms, held_term)
    assert [grant.term for grant in new.got(Granted)] == [1]
    assert not new.got(Lost)
    assert [failure.code for failure in old.got(Failed)] == ["unknown"]


@pytest.mark.parametrize(("connection", "number"), [(0, 3), (2, 1)], ids=["an older connection", "a new process"])
def test_s4_holder_can_move_its_lease_to_another_connection_by_requesting_it_again(
    connection: int, number: int
) -> None:
    """A client can return to a connection that it has kept open, and a new process numbers its requests from 1."""
    cluster = Cluster()
    clients = [cluster[1].client("bob") for _ in range(3)]
    _asks(clients[1], 2, 60_000)
    _asks(clients[connection], number, 60_000, held_term=1)
    assert [grant.term for grant in clients[connection].got(Granted)] == [1]


def test_s4_candidate_gets_an_expired_lease_even_if_it_connected_before_the_holder() -> None:
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[1].client("bob")
    _asks(bob, 2, 3_000)
    alice.tell(AcquireRequest(1, 1, NAME, ALICE, 3_000, is_waiting=True))
    cluster.run(4_000)
    assert not alice.got(Failed)
    assert [grant.term for grant in alice.got(Granted)] == [2]
