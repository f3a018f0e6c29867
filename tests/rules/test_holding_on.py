"""What keeps a lease with its holder, and what ends it: the rules between clients and the register (S1 to S9).

Ends that have to reach a majority (S7, S9) are in ``test_ends.py``.

Each test is one schedule that lost a lease, or gave it to two, before its rule was there.
"""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, Prepare, Renew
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
    lease_mark,
)
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, declare, holding, lease_at, nowhere, of_kind, renew_for

DURATIONS = pytest.mark.parametrize("duration_ms", [3_000, None], ids=["ends", "never"])


def _slow_disks(cluster: Cluster, fsync_ms: int) -> None:
    """Let every commit take so long from now on."""
    for node in cluster.nodes.values():
        node.storage._schedule = _later(node.ports.call_later, fsync_ms)


def _later(call_later: Callable[[float, Any], Any], fsync_ms: int) -> Callable[[Any], None]:
    return lambda flush: call_later(fsync_ms, flush)


# --- S1: renewed means named -------------------------------------------------------------------------------------


def test_s1_an_answer_vouches_for_what_the_round_carried() -> None:
    """The mark is that of the leases that were renewed, and each change of them has a number of its own."""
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
    assert (first.ordinal, first.mark) == (2, lease_mark(ALICE.nonce) ^ lease_mark(BOB.nonce))
    assert (second.ordinal, second.mark) == (3, lease_mark(ALICE.nonce))
    assert [lost.ordinal for lost in alice.got(Lost)] == [3]


def test_s1_whoever_asks_for_the_list_hears_which_leases_were_renewed() -> None:
    """Eight bytes for each."""
    cluster = Cluster()
    alice = holding(cluster)
    alice.tell(KeepAlive(9, wants_list=True))
    cluster.run()
    assert alice.got(KeptAlive)[-1].listed == lease_mark(ALICE.nonce).to_bytes(8)


@pytest.mark.parametrize("member", [1, 2], ids=["its own node", "another node"])
def test_s1_a_holder_whose_lease_somebody_else_released_is_told(member: int) -> None:
    """By nonce, over another session: her node says so at once, renews no more, and lets her timers run out (S7)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=3_000)
    stranger = cluster[member].client("stranger")
    stranger.tell(ReleaseRequest(1, NAME, ALICE.nonce, is_holder=False))
    cluster.run(10)
    assert stranger.got(Done)
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert alice.session.tenures == {}
    assert cluster[2].is_live(), "she needs a moment to stop"
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(2_900)
    assert not bob.got(Granted)
    cluster.run(500)
    assert [granted.term for granted in bob.got(Granted)] == [2]


# --- S2: a holder's own new ballot does not interrupt its renewals -----------------------------------------------


def test_s2_polls_cost_the_holder_nothing() -> None:
    """Somebody asks at her node without a pause; each keepalive renews all the same."""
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


def test_s2_the_restart_of_one_node_costs_no_lease_where_disks_are_slow() -> None:
    """What it refuses needs a new ballot, which takes longer than the lease: the others go on renewing the present."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    _slow_disks(cluster, 600)
    cluster.restart(3)
    _slow_disks(cluster, 600)
    renew_for(cluster, alice, 6_000)
    assert not alice.got(Lost)
    assert not any(answer.failed for answer in alice.got(KeptAlive))
    assert cluster[3].register().accepted.member == "1", "and it has the new ballot"


# --- S4: a majority says who holds -------------------------------------------------------------------------------


def test_s4_a_holder_that_never_heard_of_its_grant_goes_on_whatever_is_declared() -> None:
    """It shows no term, so a majority is asked who holds before it is refused."""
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
def test_s4_a_holder_goes_on_at_another_node_whatever_is_declared(spec: Spec | None, duration_ms: int | None) -> None:
    """Its node restarts after the lease was withdrawn, paused, or declared for others."""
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


def test_s4_a_holder_that_moves_needs_no_disk() -> None:
    """Its value is renewed as it is: the grant does not wait for a ballot that takes two seconds."""
    cluster = Cluster()
    holding(cluster, duration_ms=3_000).cut()
    _slow_disks(cluster, 2_000)
    again = cluster[2].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]
    renew_for(cluster, again, 9_000)
    assert not again.got(Lost)


# --- S5: a grant goes to a client that is there ------------------------------------------------------------------


@DURATIONS
def test_s5_what_is_won_for_a_candidate_that_cancelled_is_released(duration_ms: int | None) -> None:
    """It cancels while its ballot is under way, and its process ends: the next one does not wait for nobody."""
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
def test_s5_a_cancel_that_crosses_the_grant_ends_it(duration_ms: int | None) -> None:
    """The node had answered already; its client will never claim that lease."""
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


def test_s5_a_silent_candidate_is_asked_and_passed_over_until_it_speaks() -> None:
    """Bob's machine has lost its power, which his node does not know yet; Charlie is there."""
    cluster = Cluster()
    alice, bob, charlie = holding(cluster), cluster[1].client("bob"), cluster[1].client("charlie")
    for client, who in ((bob, BOB), (charlie, CHARLIE)):
        client.tell(KeepAlive(0, wants_list=False))
        client.acquire(who)
    cluster.run(1_500)
    charlie.tell(KeepAlive(2, wants_list=False))
    alice.release(ALICE)
    cluster.run(1_000)
    assert [answer.asks for answer in bob.got(KeptAlive)].count(True) == 1
    assert not bob.got(Granted)
    assert [granted.term for granted in charlie.got(Granted)] == [2]
    charlie.release(CHARLIE)
    cluster.run(1_000)
    bob.tell(KeepAlive(3, wants_list=False))
    cluster.run(100)
    assert [(granted.term, granted.seq) for granted in bob.got(Granted)] == [(3, 3)]


def test_s5_a_silent_candidate_that_answers_gets_the_lease_in_its_turn() -> None:
    """Its answer is the message from which its lease counts."""
    cluster = Cluster()
    alice, bob = holding(cluster), cluster[1].client("bob")
    bob.tell(KeepAlive(0, wants_list=False))
    bob.acquire(BOB)
    cluster.run(5_000)
    alice.release(ALICE)
    cluster.run(10)
    assert not bob.got(Granted)
    bob.tell(KeepAlive(7, wants_list=False))
    cluster.run(10)
    assert [(granted.term, granted.seq) for granted in bob.got(Granted)] == [(2, 7)]


# --- S6: slow is not refused -------------------------------------------------------------------------------------


@pytest.mark.parametrize("fsync_ms", [600, 2_000])
def test_s6_a_lease_is_elected_however_slow_the_disks_are(fsync_ms: int) -> None:
    """Every member accepts, a moment later than one ballot used to wait: the same Accept is sent again, and counts."""
    cluster = Cluster()
    _slow_disks(cluster, fsync_ms)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, duration_ms=1_000)
    sent_ms: dict[int, int] = {}
    while not alice.got(Granted):
        assert cluster.now_ms < 1_010_000, "nobody is elected"
        sent_ms[alice.keepalive()] = cluster.now_ms
        cluster.run(300)
    (granted,) = alice.got(Granted)
    assert cluster.now_ms - sent_ms[granted.seq] < 1_000, "it counts from a renewal, for the disks took too long"


# --- S8: writes name what they replace -------------------------------------------------------------------------------


def test_s8_an_older_declaration_that_is_repeated_does_not_win() -> None:
    """Node 1 goes on trying to pause the lease; meanwhile it was declared active by way of node 2."""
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


def test_s8_a_declaration_that_names_what_it_replaces_is_refused_where_that_has_changed() -> None:
    """The first of two wins, and the other one hears it."""
    cluster = Cluster()
    ends: list[tuple[int, str]] = []
    for number, duration_ms in enumerate((1_000, 2_000)):
        cluster[1 + number].sessions.declarations.declare(
            NAME, Spec(duration_ms), lambda term, code, text: ends.append((term, code)), after=0
        )
        cluster.run(100)
    assert ends == [(1, ""), (0, "refused")]


def test_s5_a_lock_that_was_half_won_for_a_candidate_that_cancelled_stops_nobody() -> None:
    """One member has accepted it, and one of the others is gone: nobody else could ever lift that guard."""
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


def test_a_renewal_that_another_node_began_is_renewed_under_its_ballot() -> None:
    """One Renew names one node's ballots: a holder that came from elsewhere has its own, until it gets a new one."""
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


def test_a_candidate_whose_request_number_is_used_again_is_another_one() -> None:
    """A request is told apart by its session, too."""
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


def test_s4_a_holder_that_moves_is_granted_only_what_a_majority_renews() -> None:
    """H17: the copy at its new node is a hint; a grant has a round of its own behind it."""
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


def test_s4_a_holder_that_moves_is_not_judged_by_a_ballot_prepared_before_its_term() -> None:
    """Node 1 has done phase 1 for the vacancy, and does not know yet that Bob holds by way of node 2."""
    cluster = Cluster()
    holding(cluster).release(ALICE)
    cluster.run(100)
    assert lease_at(cluster).prepared is not None
    cluster.holds = of_kind(Prepare, Accept, Chosen, source="2", target="1")
    holding(cluster, member=2, who=BOB).cut()
    again = cluster[1].client("bob, again")
    again.acquire(BOB, held_term=2)
    cluster.run(1_000)
    assert not again.got(Denied)
    assert [granted.term for granted in again.got(Granted)] == [2]


@pytest.mark.parametrize("duration_ms", [60_000, None])
@pytest.mark.parametrize("is_old_first", [True, False])
def test_s4_a_request_of_an_abandoned_connection_takes_no_lease_from_its_own_client(
    duration_ms: int | None, is_old_first: bool
) -> None:
    """Bob has connected again, and the node has not noticed that his first connection has ended."""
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


def _asks(client: Client, request: int, duration_ms: int | None, held_term: int = 0) -> None:
    client.tell(AcquireRequest(request, 1, NAME, BOB, duration_ms, is_waiting=True, term=held_term))
    client.node.cluster.run(100)


@DURATIONS
@pytest.mark.parametrize("held_term", [0, 1])
def test_s4_a_late_request_of_an_abandoned_connection_takes_no_lease(duration_ms: int | None, held_term: int) -> None:
    """The first request waited in the network or for a read, and reaches the queue after the second was granted."""
    cluster = Cluster()
    old, new = cluster[1].client("bob"), cluster[1].client("bob")
    _asks(new, 2, duration_ms)
    _asks(old, 1, duration_ms, held_term)
    assert [grant.term for grant in new.got(Granted)] == [1]
    assert not new.got(Lost)
    assert [failure.code for failure in old.got(Failed)] == ["unknown"]


@pytest.mark.parametrize(("connection", "number"), [(0, 3), (2, 1)], ids=["an older connection", "a new process"])
def test_s4_a_later_request_of_the_holder_moves_its_lease(connection: int, number: int) -> None:
    """A client can return to a connection that it has kept open, and a new process numbers its requests from 1."""
    cluster = Cluster()
    clients = [cluster[1].client("bob") for _ in range(3)]
    _asks(clients[1], 2, 60_000)
    _asks(clients[connection], number, 60_000, held_term=1)
    assert [grant.term for grant in clients[connection].got(Granted)] == [1]


def test_s4_a_candidate_on_an_older_connection_than_the_holder_waits_for_its_turn() -> None:
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[1].client("bob")
    _asks(bob, 2, 3_000)
    alice.tell(AcquireRequest(1, 1, NAME, ALICE, 3_000, is_waiting=True))
    cluster.run(4_000)
    assert not alice.got(Failed)
    assert [grant.term for grant in alice.got(Granted)] == [2]
