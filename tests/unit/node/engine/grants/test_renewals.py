"""Tests for how a node handles renewal replies and reports them to clients (``node/engine/grants/renewals.py``)."""

import pytest

from leaderlease.node.engine.grants import renewals
from leaderlease.node.engine.lease.state import Reacquiring, Tenure
from leaderlease.paxos.messages import Accept, Accepted, Chosen, Renew, Renewed
from leaderlease.wire.session import Granted, KeptAlive, LeaseConfirmed, Lost
from support.core import ALICE, BOB
from support.nodes import NAME, Client, Cluster, answers, lease_at, refuse_renewals_at

NAMES = [f"shop/lease-{number}" for number in range(5)]


def _holding(cluster: Cluster, *names: str, member: int = 1) -> Client:
    client = cluster[member].client("alice")
    for number, name in enumerate(names or (NAME,)):
        client.acquire(ALICE if not number else type(ALICE)("alice", "", f"{number:032x}"), name=name)
        cluster.run()
    assert len(client.got(Granted)) == len(names or (NAME,))
    return client


def _held(cluster: Cluster, member: int = 1) -> Tenure:
    held = lease_at(cluster, member).tenure
    assert held is not None
    return held


def test_h34_lease_is_not_reported_as_renewed_while_it_is_being_reacquired() -> None:
    """No Renew message included the lease, so the keepalive reply must list it as failed (R6)."""
    cluster = Cluster()
    alice = _holding(cluster)
    refuse_renewals_at(cluster, 2, 3)
    cluster.holds = lambda source, target, message: isinstance(message, Accept) and target != "1"
    alice.keepalive()
    cluster.run(200)
    assert isinstance(lease_at(cluster).attempt, Reacquiring), "the take-over is in phase 2"
    seq = alice.keepalive()
    cluster.run()
    assert answers(alice)[-1] == (seq, 1, (NAME,))


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_h34_keepalive_is_answered_after_all_renewal_batches_finish(monkeypatch: pytest.MonkeyPatch, lost: int) -> None:
    """Five leases are renewed in three batches. One batch is lost, and the reply lists its leases as failed (R6)."""
    monkeypatch.setattr(renewals, "RENEW_ITEMS_MAX", 2)
    cluster = Cluster()
    alice = _holding(cluster, *NAMES)
    sent: list[int] = []

    def loses(source: str, target: str, message: object) -> bool:
        if not isinstance(message, Renew):
            return False
        if message.attempt not in sent:
            sent.append(message.attempt)
        return sent.index(message.attempt) == lost

    cluster.loses = loses
    seq = alice.keepalive()
    cluster.run(100)
    assert not alice.got(KeptAlive)
    cluster.run(500)
    assert answers(alice) == [(seq, 5, tuple(NAMES[2 * lost : 2 * lost + 2]))]


def test_r5_leases_are_reacquired_without_throttling_if_a_majority_rejects_renewals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After two of three nodes restart, every lease urgently needs a new ballot, so ``REACQUIRES_MAX`` is ignored."""
    monkeypatch.setattr(renewals, "REACQUIRES_MAX", 0)
    cluster = Cluster()
    alice = _holding(cluster)
    refuse_renewals_at(cluster, 2, 3)
    seq = alice.keepalive()
    cluster.run(200)
    assert alice.got(LeaseConfirmed) == [LeaseConfirmed(NAME, ALICE.nonce, seq)]
    assert cluster[2].register().accepted == cluster[2].register().prepared == _held(cluster).ballot


def test_r5_leases_are_reacquired_gradually_if_only_one_member_rejects_renewals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A restarted member rejects all renewals, but a majority still accepts them, so new ballots are not urgent."""
    monkeypatch.setattr(renewals, "REACQUIRES_MAX", 2)
    cluster = Cluster()
    alice = _holding(cluster, *NAMES)
    for name in NAMES:
        refuse_renewals_at(cluster, 2, key=f"l/{name}")
    before = cluster[1].driver.stats.ballots_started
    alice.keepalive()
    cluster.run()
    assert cluster[1].driver.stats.ballots_started - before == 2
    for _ in range(8):
        alice.keepalive()
        cluster.run(200)
    registers = [cluster[2].register(f"l/{name}") for name in NAMES]
    assert all(register.prepared == register.accepted for register in registers)
    assert {answer.failed for answer in alice.got(KeptAlive)} == {()}


def test_r2_values_that_a_member_missed_are_resent_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each keepalive makes the node resend one batch of missing values, without starting a ballot."""
    monkeypatch.setattr(renewals, "REPAIRS_MAX", 2)
    cluster = Cluster()
    cluster.loses = lambda source, target, message: target == "3" and isinstance(message, Accept | Chosen)
    alice = _holding(cluster, *NAMES)
    cluster.loses = lambda source, target, message: False
    before = cluster[1].driver.stats.ballots_started
    for count in (2, 4, 5):
        alice.keepalive()
        cluster.run()
        assert sum(bool(cluster[3].holder(f"l/{name}")) for name in NAMES) == count
    assert cluster[1].driver.stats.ballots_started == before


def test_r6_late_renewal_reply_for_previous_holder_does_not_extend_lease() -> None:
    """The rejection of the previous holder's renewal arrives before the new holder has sent any keepalive."""
    cluster = Cluster()
    alice, bob = _holding(cluster), cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.loses = lambda source, target, message: isinstance(message, Renew | Renewed)
    alice.keepalive()
    cluster.run(1)
    (attempt,) = cluster[1].sessions.renewals._rounds
    alice.release(ALICE)
    cluster.run(100)
    assert bob.got(Granted)
    ballot, expires_ms = _held(cluster).ballot, cluster[2].register().expires_ms
    cluster.run(50)
    cluster[1].driver.on_message("3", Renewed(attempt, (), (0,)))
    cluster[1].driver.on_message("2", Renewed(attempt, (0,)))
    cluster.run(600)
    assert _held(cluster).ballot == ballot
    assert cluster[2].register().expires_ms == cluster[3].register().expires_ms == expires_ms


def test_out_of_range_indexes_in_renewal_reply_are_ignored() -> None:
    """A malformed reply from one peer must not crash the node or fail the renewal (R2)."""
    cluster = Cluster()
    alice = _holding(cluster)
    cluster.loses = lambda source, target, message: isinstance(message, Renew)
    seq = alice.keepalive()
    cluster.run(1)
    (attempt,) = cluster[1].sessions.renewals._rounds
    cluster[1].driver.on_message("3", Renewed(attempt, (7,), (8,)))
    cluster[1].driver.on_message("2", Renewed(attempt))
    cluster.run()
    assert answers(alice) == [(seq, 1, ())]


def test_r6_unanswered_renewal_does_not_start_new_ballot() -> None:
    """Without a majority, a new ballot would fail just like the renewal. The keepalive reply reports the failure."""
    cluster = Cluster()
    alice = _holding(cluster)
    cluster.loses = lambda source, target, message: isinstance(message, Renew)
    before = cluster[1].driver.stats.ballots_started
    alice.keepalive()
    cluster.run(600)
    assert [answer.failed for answer in alice.got(KeptAlive)] == [(NAME,)]
    assert cluster[1].driver.stats.ballots_started == before
    assert not alice.got(Lost)


def test_renewal_does_not_wait_for_disconnected_member() -> None:
    """Node 2 rejects the renewal, and node 3 hangs and then disconnects, so no reply is outstanding (R6)."""
    cluster = Cluster()
    alice = _holding(cluster)
    refuse_renewals_at(cluster, 2)
    cluster.loses = lambda source, target, message: target == "3"
    alice.keepalive()
    cluster.run(10)
    assert not alice.got(KeptAlive)
    cluster[1].driver.peer_changed("3", False)
    cluster.run()
    assert [answer.failed for answer in alice.got(KeptAlive)] == [(NAME,)]


def test_finished_renewal_leaves_no_state_behind() -> None:
    """A finished round is discarded, so it uses no memory and late replies cannot count toward it (R6)."""
    cluster = Cluster()
    alice = _holding(cluster)
    cluster.loses = lambda source, target, message: source == "3" and isinstance(message, Renewed)
    for _ in range(3):
        alice.keepalive()
        cluster.run(600)
    assert len(alice.got(KeptAlive)) == 3
    assert cluster[1].sessions.renewals._rounds == {}


def test_permanent_lock_is_not_renewed() -> None:
    """A permanent lock never expires, so a keepalive causes no Renew message (R2)."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, duration_ms=None)
    cluster.run()
    renewed: list[object] = []
    cluster.holds = lambda source, target, message: bool(isinstance(message, Renew) and (renewed.append(message) or 1))
    seq = alice.keepalive()
    cluster.run(100)
    assert answers(alice) == [(seq, 1, ())]
    assert renewed == []


def test_h16_reacquiring_a_lease_does_not_acknowledge_keepalives_sent_in_the_meantime() -> None:
    """The second keepalive is sent after the members accepted the new ballot, so it must not be acknowledged (R6)."""
    cluster = Cluster()
    alice = _holding(cluster)
    refuse_renewals_at(cluster, 2, 3)
    cluster.holds = lambda source, target, message: isinstance(message, Accepted)
    first = alice.keepalive()
    cluster.run(200)
    alice.keepalive()
    cluster.run(100)
    cluster.let_through()
    cluster.run()
    assert [answer.seq for answer in alice.got(LeaseConfirmed)] == [first]


def test_s10_session_with_many_leases_does_not_delay_other_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node sends one Renew message per event loop iteration, starting with the most urgent."""
    monkeypatch.setattr(renewals, "RENEW_ITEMS_MAX", 2)
    cluster = Cluster()
    many = cluster[1].client("many")
    for number, name in enumerate(NAMES[:4]):
        many.acquire(type(BOB)("bob", "", f"{number:032x}"), name=name, duration_ms=60_000)
    one = cluster[1].client("one")
    one.acquire(ALICE, name=NAMES[4], duration_ms=1_000)
    cluster.run()
    seen: list[str] = []

    def listen(source: str, target: str, message: object) -> bool:
        if isinstance(message, Renew) and target == "2":
            seen.extend(item.key.removeprefix("l/") for item in message.items)
        return False

    cluster.loses = listen
    many.keepalive()
    one.keepalive()
    ports = cluster[1].ports
    ports.call_soon(lambda: ports.call_soon(lambda: seen.append("somebody else has a turn")))
    cluster.run()
    assert seen == [NAMES[4], *NAMES[:2], "somebody else has a turn", *NAMES[2:4]]
    assert [len(client.got(KeptAlive)) for client in (many, one)] == [1, 1]


def test_holder_switches_nodes_without_waiting_for_a_hung_member() -> None:
    """The holder's node hangs and another node rejects renewals. A new ballot must finish before expiry (R2)."""
    cluster = Cluster()
    _holding(cluster)
    refuse_renewals_at(cluster, 3)
    cluster.loses = lambda source, target, message: "1" in (source, target)
    moved = cluster[2].client("alice, moved")
    moved.acquire(ALICE, held_term=1)
    cluster.run(renewals.CONFIRM_TIMEOUT_MS // 2)
    assert [granted.term for granted in moved.got(Granted)] == [1]
