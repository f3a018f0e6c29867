"""Tests for releases and revocations on complete nodes: permissions and replies."""

from typing import Any

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS, ATTEMPT_TIMEOUT_MS
from leaderlease.node.engine.lease import releases
from leaderlease.node.engine.lease.releases import VACATE_RETRIES_MAX
from leaderlease.node.engine.lease.vacancy import SUCCESSOR_GRACE_MS
from leaderlease.node.engine.views.chosen import Watch
from leaderlease.paxos.messages import Accept, Accepted, Peeked, Prepare, Promise, Release, Renewed
from leaderlease.wire.session import Done, Failed, Granted, KeptAlive, Lost, ReleaseRequest, RevokeRequest
from support import messages as said
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, holding, lease_at, nowhere, of_kind, reacquire, refuse_renewals_at
from support.traffic import Traffic

DURATIONS = pytest.mark.parametrize("duration_ms", [60_000, None], ids=["ends", "never"])


def _holders(cluster: Cluster) -> list[str]:
    """Return the name of the active holder on each member, or an empty string if there is none."""
    return [cluster[n].holder() if cluster[n].is_live() else "" for n in (1, 2, 3)]


def _codes(client: Client) -> list[str]:
    return [answer.code for answer in client.got(Failed)]


@DURATIONS
@pytest.mark.parametrize("member", [1, 2], ids=["its own node", "another node"])
def test_h19_release_with_wrong_nonce_is_rejected(member: int, duration_ms: int | None) -> None:
    """Only the nonce identifies a holder, so a client with another nonce cannot release the lease on any node (R7)."""
    cluster = Cluster()
    holding(cluster, duration_ms=duration_ms)
    bob = cluster[member].client("bob")
    bob.tell(ReleaseRequest(1, NAME, BOB.nonce))
    bob.tell(ReleaseRequest(2, NAME, ""))
    cluster.run(1_000)
    assert _codes(bob) == ["not_holder", "not_holder"]
    assert _holders(cluster) == ["alice"] * 3


@DURATIONS
def test_h23_holder_can_release_lease_through_another_node(duration_ms: int | None) -> None:
    """The holder's original node may be down. The release of a permanent lock must also survive restarts (R2)."""
    cluster = Cluster()
    holding(cluster, duration_ms=duration_ms)
    other = cluster[2].client("alice, elsewhere")
    other.release(ALICE)
    cluster.run(100)
    assert other.got(Done)
    for member in (1, 2, 3):
        if duration_ms is None:
            cluster.restart(member)
    assert _holders(cluster) == [""] * 3


@DURATIONS
def test_h23_released_lease_is_not_renewed(duration_ms: int | None) -> None:
    """A keepalive after the release must not restart any timer (R2)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=duration_ms)
    alice.release(ALICE)
    alice.keepalive()
    cluster.run(100)
    alice.keepalive()
    cluster.run(100)
    assert _holders(cluster) == [""] * 3
    assert [answer.failed for answer in alice.got(KeptAlive)] == [(), ()]
    assert alice.session.tenures == {}


@pytest.mark.parametrize("ask", ["release", "revoke"])
def test_h21_release_and_revoke_fail_with_quorum_error_without_majority(ask: str) -> None:
    """A node must not report success or ``not_holder`` based on its local register alone (R6)."""
    cluster = Cluster()
    holding(cluster, duration_ms=None)
    cluster.crash(1)
    cluster.crash(3)
    other = cluster[2].client("alice, elsewhere")
    other.tell(ReleaseRequest(1, NAME, ALICE.nonce) if ask == "release" else RevokeRequest(1, NAME, 1))
    cluster.run(1_000)
    assert _codes(other) == ["quorum"]
    assert cluster[2].is_live()


def test_r7_revoke_with_wrong_term_is_rejected() -> None:
    """Checking the term prevents a delayed revoke request from revoking the next holder's lock."""
    cluster = Cluster()
    holding(cluster, duration_ms=None)
    operator = cluster[2].client("operator")
    operator.tell(RevokeRequest(1, NAME, 2))
    cluster.run(100)
    assert _codes(operator) == ["not_holder"]
    assert _holders(cluster) == ["alice"] * 3


def test_h23_timed_lease_cannot_be_revoked() -> None:
    """The holder relies on the lease until its deadline, and a notification might not reach it (R6)."""
    cluster = Cluster()
    alice = holding(cluster)
    operator = cluster[2].client("operator")
    operator.tell(RevokeRequest(1, NAME, 1))
    cluster.run(100)
    assert _codes(operator) == ["refused"]
    assert _holders(cluster) == ["alice"] * 3
    assert not alice.got(Lost)


def test_holder_is_notified_when_its_own_node_revokes_its_lock() -> None:
    """A permanent lock has no deadline, so the holder depends on this notification (R6)."""
    cluster = Cluster()
    alice, operator = holding(cluster, duration_ms=None), cluster[1].client("operator")
    operator.tell(RevokeRequest(1, NAME, 1))
    cluster.run(100)
    assert operator.got(Done)
    assert [lost.reason for lost in alice.got(Lost)] == [said.REVOKED]
    bob = cluster[2].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]


@DURATIONS
def test_h13_successor_is_not_granted_the_lease_until_a_majority_accepts(duration_ms: int | None) -> None:
    """The Accept messages for the handover are lost. The successor later wins a normal election (R6, R7)."""
    cluster = Cluster()
    alice, bob = holding(cluster, duration_ms=duration_ms), cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run()
    cluster.loses = of_kind(Accept, source="1")
    alice.release(ALICE, successor="bob")
    cluster.run(ATTEMPT_MAX_MS - 1)
    assert not alice.got(Done)
    cluster.run(ATTEMPT_TIMEOUT_MS)
    assert not bob.got(Granted)
    cluster.loses = nowhere
    cluster.run(2_000)
    assert len(alice.got(Done)) + _codes(alice).count("not_holder") == 1
    assert len(bob.got(Granted)) == 1
    assert _holders(cluster) == ["bob"] * 3


def test_r2_permanent_lock_is_released_durably_after_failed_handover() -> None:
    """The successor disconnects during the handover. The lock must still be free after all nodes restart."""
    cluster = Cluster()
    alice, bob = holding(cluster, duration_ms=None), cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run()
    cluster.loses = of_kind(Promise)
    alice.release(ALICE, successor="bob")
    cluster.run(100)
    bob.cut()
    cluster.run(ATTEMPT_TIMEOUT_MS)
    assert not alice.got(Done)
    cluster.loses = nowhere
    cluster.run(2_000)
    assert alice.got(Done)
    for member in (1, 2, 3):
        cluster.restart(member)
    assert _holders(cluster) == [""] * 3


def test_release_without_majority_reports_unknown_outcome_after_limited_retries() -> None:
    """The node must neither retry forever nor report success (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    before = cluster[1].driver.stats.ballots_started
    cluster.loses = of_kind(Promise)
    alice.release(ALICE)
    cluster.run(60_000)
    assert _codes(alice) == ["unknown"]
    assert cluster[1].driver.stats.ballots_started - before == VACATE_RETRIES_MAX + 1


def test_node_retries_releasing_a_permanent_lock_if_its_ballot_is_preempted() -> None:
    """Two members have promised a higher ballot, so the first attempt fails (R2)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    for member in ("2", "3"):
        ballot = cluster[member].register().accepted
        higher = type(ballot)(ballot.counter + 20, "3", 1)
        cluster[member].driver.on_message("3", Prepare(1, KEY, higher, ALICE.nonce))
    cluster.run()
    alice.release(ALICE)
    cluster.run(1_000)
    assert alice.got(Done)
    assert _holders(cluster) == [""] * 3


def test_release_reports_unknown_outcome_when_queue_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """The ``unknown`` error code indicates that the client may retry (R6)."""
    monkeypatch.setattr(releases, "PENDING_RELEASES_MAX", 0)
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    alice.release(ALICE)
    assert _codes(alice) == ["unknown"]


def test_h23_holder_can_release_its_lease_while_its_node_is_reacquiring_it() -> None:
    """The members accepted a new ballot for the holder, but their replies were lost.

    Releasing the lease must also stop the timers of that ballot (R2).
    """
    cluster = Cluster()
    alice = holding(cluster)
    cluster.loses = of_kind(Accepted)
    reacquire(cluster)
    cluster.run(10)
    tenure = lease_at(cluster).tenure
    assert tenure is not None
    assert tenure.ballot < cluster[2].register().accepted
    cluster.loses = nowhere
    alice.release(ALICE)
    cluster.run(10)
    assert _holders(cluster) == [""] * 3


def test_named_successor_on_another_node_takes_precedence_over_local_candidate() -> None:
    """The holder's node has its own candidate, but first gives the successor time to acquire the lease."""
    cluster = Cluster()
    alice = holding(cluster)
    bob, charlie = cluster[2].client("bob"), cluster[1].client("charlie")
    charlie.acquire(CHARLIE)
    bob.acquire(BOB)
    cluster.run(10)
    alice.release(ALICE, successor="bob")
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]
    assert not charlie.got(Granted)


def test_next_candidate_gets_the_lease_if_the_named_successor_does_not_claim_it_in_time() -> None:
    """The lease is reserved for a named successor only for ``SUCCESSOR_GRACE_MS``."""
    cluster = Cluster()
    alice, charlie = holding(cluster), cluster[1].client("charlie")
    charlie.acquire(CHARLIE)
    cluster.run(10)
    alice.release(ALICE, successor="nobody")
    cluster.run(SUCCESSOR_GRACE_MS - 10)
    assert not charlie.got(Granted)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_release_notifies_watchers_and_wakes_candidates() -> None:
    """The watchers on every node are notified exactly once (H21)."""
    cluster = Cluster()
    alice, bob = holding(cluster), cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(10)
    told: list[list[Any]] = [[], [], []]
    for number, inbox in enumerate(told, 1):
        cluster[number].chosen.subscribe(Watch(1, NAME, True, inbox.append), 1)
    alice.release(ALICE)
    cluster.run(100)
    kinds = [[(transition.kind, transition.term) for transition in inbox] for inbox in told]
    assert kinds == [[("state", 1), ("released", 1), ("acquired", 2)]] * 3
    assert bob.got(Granted)


def test_delayed_duplicate_release_is_ignored() -> None:
    """The network redelivers the former holder's release message after another client has acquired the lease (H23)."""
    cluster = Cluster()
    copies = Traffic(cluster, of_kind(Release)).messages
    alice = holding(cluster)
    alice.release(ALICE)
    cluster.run()
    holding(cluster, who=BOB)
    told: list[Any] = []
    cluster[2].chosen.ended = lambda *end: told.append(end)
    cluster[2].driver.on_message("1", copies[0])
    cluster.run(100)
    assert _holders(cluster) == ["bob"] * 3
    assert told == []


def test_h23_release_by_third_party_does_not_stop_lease_timers_when_members_disagree() -> None:
    """One member missed the latest grant and another does not reply, so the read finds no chosen value (R2)."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, target="1")
    bob = cluster[3].client("bob")
    bob.acquire(BOB, duration_ms=60_000)
    cluster.run(10)
    assert bob.got(Granted)
    cluster.loses = of_kind(Peeked, source="3")
    other = cluster[1].client("somebody")
    other.tell(ReleaseRequest(1, NAME, BOB.nonce, is_holder=False))
    cluster.run(2_000)
    assert [done.term for done in other.got(Done)] == [1]
    assert bob.got(Lost)
    assert [cluster[member].is_live() for member in (2, 3)] == [True, True]


@pytest.mark.parametrize("kind", [Renewed, Promise, Accepted])
def test_h23_release_by_third_party_does_not_stop_lease_timers_while_holder_switches_nodes(kind: type[Any]) -> None:
    """A holder that is switching nodes keeps relying on its lease until it is notified of the loss (R2)."""
    cluster = Cluster()
    holding(cluster, duration_ms=60_000)
    if kind is not Renewed:
        refuse_renewals_at(cluster, 1, 3)
    moved = cluster[2].client("alice, moved")
    cluster.holds = of_kind(kind)
    moved.acquire(ALICE, held_term=1)
    cluster.run(10)
    assert cluster.held, "the switch should be in progress"
    other = cluster[2].client("somebody")
    other.tell(ReleaseRequest(1, NAME, ALICE.nonce, is_holder=False))
    cluster.run(10)
    cluster.let_through()
    cluster.run(2_000)
    assert other.got(Done)
    assert moved.got(Failed) or moved.got(Lost)
    assert _holders(cluster) == ["alice"] * 3
