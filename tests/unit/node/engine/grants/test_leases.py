"""Tests for how a node schedules and wakes candidates (``node/engine/``, ``preferences``, ``prepared``)."""

from typing import Any

import pytest

from leaderlease.node.engine.grants.leases import _free_in_ms
from leaderlease.node.engine.lease.events import ReleaseQueued
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.node.engine.lease.step import RECHECK_MS
from leaderlease.node.engine.lease.vacancy import CONSECUTIVE_GRANTS_MAX
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Chosen, DigestReply, Guarded, Peeked, Prepare, SyncPage
from leaderlease.paxos.proposer import Acquire, Attempt, Outcome
from leaderlease.wire.session import CancelRequest, Failed, Granted, Lost, Spec
from support.core import ALICE, BOB, CHARLIE
from support.nodes import (
    KEY,
    NAME,
    Cluster,
    ask_and_fall_silent,
    declare,
    holding,
    lease_at,
    nowhere,
    of_kind,
    reacquire,
    wake,
)
from support.traffic import Traffic


def _ballots(cluster: Cluster) -> int:
    return sum(cluster[n].driver.stats.ballots_started for n in (1, 2, 3))


def _prefer(cluster: Cluster, duration_ms: int = 60_000) -> None:
    ends: list[Any] = []
    cluster[1].sessions.declarations.declare(
        NAME, Spec(duration_ms, preference="Priority"), lambda *end: ends.append(end)
    )
    cluster.run(100)
    assert ends


def test_r3_node_runs_one_ballot_at_a_time_per_lease() -> None:
    """Two releases and one acquisition are queued. Each waits for the previous ballot to finish."""
    cluster = Cluster()
    done: list[str] = []
    for reason in ("first", "second"):
        caller = cluster[1].leases.caller(lambda term, code, text, reason=reason: done.append(reason))  # type: ignore[misc]
        cluster[1].leases.take(KEY, ReleaseQueued(PendingRelease(BOB.nonce, ReleaseKind.RELEASED, caller)))
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    assert _ballots(cluster) == 1
    cluster.run()
    assert done == ["first", "second"]
    assert [granted.term for granted in alice.got(Granted)] == [1]
    alice.cut()
    assert cluster[1].leases.states == {}, "no lease state should remain"


def test_node_does_not_start_a_ballot_when_it_cannot_reach_a_majority() -> None:
    """The node already has the declaration, but a ballot could not succeed (R6)."""
    cluster = Cluster()
    _prefer(cluster)
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    before = _ballots(cluster)
    bob, alice = cluster[1].client("bob"), cluster[1].client("alice")
    bob.acquire(BOB, held_term=1, is_waiting=False)
    cluster.run(300)
    alice.acquire(ALICE, is_waiting=False)
    cluster.run(300)
    assert _ballots(cluster) == before
    assert [[answer.code for answer in one.got(Failed)] for one in (bob, alice)] == [["quorum"], ["quorum"]]


def test_h35_restarted_node_recognizes_holder_from_disk() -> None:
    """The holder reconnects after a rival has joined the queue, and must not wait for its own lease to expire (R1)."""
    cluster = Cluster()
    holding(cluster).cut()
    cluster.restart(2)
    cluster[2].chosen.views.clear()
    bob, again = cluster[2].client("bob"), cluster[2].client("alice, again")
    bob.acquire(BOB)
    cluster.run(10)
    again.acquire(ALICE)
    cluster.run(500)
    assert [granted.term for granted in again.got(Granted)] == [1]


def test_r1_reconnecting_holder_skips_the_queue_once_a_quorum_read_identifies_it() -> None:
    """The lease has a candidate preference, so the node starts with a quorum read, which reveals the holder."""
    cluster = Cluster()
    _prefer(cluster)
    cluster.loses = of_kind(Accept, Chosen, target="2")
    holding(cluster).cut()
    cluster.loses = of_kind(SyncPage)
    bob, again = cluster[2].client("bob"), cluster[2].client("alice, again")
    bob.acquire(BOB)
    again.acquire(ALICE)
    before = _ballots(cluster)
    cluster.run(300)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert _ballots(cluster) == before + 1, "no ballot should start for Bob"


def test_candidate_that_cancels_during_quorum_read_is_skipped() -> None:
    """The next candidate gets the lease, and no term number is wasted."""
    cluster = Cluster()
    _prefer(cluster)
    cluster.holds = of_kind(Peeked)
    bob, charlie = cluster[1].client("bob"), cluster[1].client("charlie")
    request = bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    cluster.run(10)
    bob.tell(CancelRequest(request))
    cluster.let_through()
    cluster.run(500)
    assert [granted.term for granted in charlie.got(Granted)] == [1]


def test_queued_candidate_is_skipped_if_it_cancels_while_a_ballot_is_running() -> None:
    cluster = Cluster()
    alice, bob, charlie = (cluster[1].client(name) for name in ("alice", "bob", "charlie"))
    cluster.holds = of_kind(Accept)
    alice.acquire(ALICE)
    cluster.run(10)
    request = bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    cluster.run(10)
    bob.tell(CancelRequest(request))
    cluster.let_through()
    cluster.run(10)
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_r6_node_stops_reacquiring_lease_after_holder_moves_to_another_node() -> None:
    """After the holder moves to node 2, node 1 may start another ballot only if the holder sends it a keepalive."""
    cluster = Cluster()
    alice = holding(cluster)
    register = cluster[1].register()
    assert register.value is not None
    for member in (2, 3):
        ballot = Ballot(register.accepted.counter + 5, "3", 1)
        cluster[member].driver.on_message("3", Prepare(1, KEY, ballot, ALICE.nonce))
    cluster.loses = of_kind(Prepare, source="1")
    alice.keepalive()
    cluster.run(10)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(80, "2", 1), register.value, ""))
    cluster.run(600)
    before = cluster[1].driver.stats.ballots_started
    cluster.run(5_000)
    assert cluster[1].driver.stats.ballots_started == before
    assert not alice.got(Lost)


def test_r6_node_starts_no_further_ballots_after_reacquiring_lease_for_holder() -> None:
    """The peers are notified of the new ballot, and later wakeups do not start another one."""
    cluster = Cluster()
    alice = holding(cluster)
    told = Traffic(cluster, of_kind(Chosen)).messages
    reacquire(cluster)
    cluster.run()
    assert [(hint.ballot, hint.value.term, hint.reason) for hint in told] == [(_held_ballot(cluster), 1, "")] * 2
    before = _ballots(cluster)
    for _ in range(3):
        wake(cluster)
        cluster.run(10)
    assert _ballots(cluster) == before
    assert not alice.got(Lost)


def _held_ballot(cluster: Cluster) -> Ballot:
    tenure = lease_at(cluster).tenure
    assert tenure is not None
    return tenure.ballot


def test_releasing_permanent_lock_wakes_candidates_on_other_nodes() -> None:
    """The release writes a value without a holder. The node of the waiting candidate is then notified of that value."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = cluster[3].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    alice.release(ALICE)
    cluster.run(200)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_node_polls_permanent_lock_to_detect_missed_release() -> None:
    """A permanent lock has no expiry timer, so the candidate's node must query a majority periodically (H21)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = cluster[3].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    cluster.loses = of_kind(Accept, Chosen, SyncPage, DigestReply, target="3")
    alice.release(ALICE)
    cluster.run(1_000 + 2 * RECHECK_MS)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_busy_node_does_not_starve_candidates_on_other_nodes() -> None:
    """A node with a long queue yields to the others after ``CONSECUTIVE_GRANTS_MAX`` grants in a row."""
    cluster = Cluster()
    busy = cluster[1].client("busy")
    names = [Holder("busy", "", f"{number:032x}") for number in range(1, 20)]
    for who in names:
        busy.acquire(who)
    cluster.run(10)
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(10)
    while not bob.got(Granted) and len(busy.got(Granted)) <= CONSECUTIVE_GRANTS_MAX + 1:
        busy.release(Holder("busy", "", busy.got(Granted)[-1].nonce))
        cluster.run(20)
    assert [granted.term for granted in bob.got(Granted)] == [CONSECUTIVE_GRANTS_MAX + 1]


def test_expired_lease_without_candidates_costs_no_ballot() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    before = _ballots(cluster)
    cluster.run(3_000)
    assert _ballots(cluster) == before
    assert cluster[1].leases.states == {}


def test_ballot_of_a_probe_is_discarded_if_rejected() -> None:
    """A ballot can be resumed later only if a majority has promised it (R3)."""
    cluster = Cluster()
    for member in (2, 3):
        cluster[member].driver.on_message("3", Prepare(1, KEY, Ballot(50, "3", 1), ""))
    cluster.run()
    ask_and_fall_silent(cluster)
    cluster.run()
    assert cluster[1].driver.stats.ballots_started == 1
    assert lease_at(cluster).prepared is None


def _refused_by(*remaining: int | None) -> Attempt:
    attempt = Attempt(KEY, Ballot(9, "1", 1), 1, quorum_of("12345"), BOB.nonce, Acquire(BOB, 1_000))
    for member, remaining_ms in enumerate(remaining, 1):
        attempt.guarded[str(member)] = Guarded(
            KEY, attempt.ballot, remaining_ms, Ballot(1, "1", 1), Value(1, ALICE, 1_000)
        )
    attempt.outcome = Outcome.LIVE
    return attempt


def test_retry_is_delayed_until_lease_has_expired_on_majority_of_acceptors() -> None:
    """The current holder's lease timer must have expired on three of the five acceptors (R1).

    If five timers are running, the retry waits for the third to expire. If three are running, it waits for the first.
    """
    assert _free_in_ms(_refused_by(500, 100, 300, 200, 400)) == 300
    assert _free_in_ms(_refused_by(300, 100, 200)) == 100
    assert _free_in_ms(_refused_by(None, 100, None, 200, None)) is None
    assert _free_in_ms(_refused_by(None, None, None)) is None
    completed = _refused_by(100, 100, 100)
    completed.outcome = Outcome.COMPLETED
    assert _free_in_ms(completed) is None


@pytest.mark.parametrize("reason", ["released", "transferred"])
@pytest.mark.parametrize(("term", "is_refused"), [(3, False), (5, True), (7, False)])
def test_reconnecting_holder_is_rejected_only_if_its_own_term_has_ended(
    reason: str, term: int, is_refused: bool
) -> None:
    """The holder of term 5 reconnects to node 2, which then learns that term 3, 5 or 7 has ended (S4)."""
    cluster = Cluster()
    declare(cluster, Spec(60_000))
    driver, alice = cluster[2].driver, cluster[2].client()
    driver.on_message("1", Chosen(1, KEY, Ballot(50, "1", 1), Value(5, ALICE), "acquired"))
    cluster.holds = of_kind(Prepare)
    alice.acquire(ALICE, held_term=5)
    cluster.run()
    value = Value(term) if reason == "released" else Value(term + 1, BOB)
    driver.on_message("3", Chosen(1, KEY, Ballot(10 * term + 1, "3", 1), value, reason))
    assert [failed.code for failed in alice.got(Failed)] == ["refused"] * is_refused


@pytest.mark.parametrize("spec", [Spec(60_000, mode="Paused"), Spec(60_000, identities=("charlie",))])
def test_holder_keeps_its_lease_if_the_lease_is_redeclared_while_it_switches_nodes(spec: Spec) -> None:
    """Node 2 missed the grant, so it must ask a majority who holds the lease. The other candidate is rejected (S4)."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, Chosen, target="2")
    holding(cluster).cut()
    cluster.loses, cluster.holds = nowhere, of_kind(Prepare, source="2")
    alice, bob = cluster[2].client(), cluster[2].client()
    alice.acquire(ALICE, duration_ms=60_000, held_term=1)
    bob.acquire(BOB)
    cluster.run()
    declare(cluster, spec)
    cluster.let_through()
    cluster.run(100)
    assert ([granted.term for granted in alice.got(Granted)], alice.got(Failed)) == ([1], [])
    assert [(failed.code, failed.text.count(NAME)) for failed in bob.got(Failed)] == [("refused", 1)]
