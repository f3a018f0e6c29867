"""Tests for how a node maintains a holder's lease and detects its loss (``node/engine/lease/holding.py``)."""

from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Chosen, Prepare
from leaderlease.wire.session import Granted, Lost
from support import messages as said
from support.core import ALICE, BOB
from support.nodes import (
    KEY,
    Cluster,
    between,
    holding,
    lease_at,
    nowhere,
    of_kind,
    refuse_renewals_at,
    renew_for,
    wake,
)


def test_h18_holder_is_notified_as_soon_as_its_node_finds_that_the_lease_was_taken() -> None:
    """Once another client holds the lease, the former holder is notified without waiting for its deadline (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = between("12", "13")
    renew_for(cluster, alice, 1_500)
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert bob.got(Granted)
    cluster.loses = of_kind(Chosen)
    alice.keepalive()
    cluster.run(200)
    assert [lost.reason for lost in alice.got(Lost)] == [said.OTHER_HOLDER]
    assert bob.got(Granted)
    assert not bob.got(Lost)


def test_holder_loses_its_lease_when_a_peer_reports_a_different_holder() -> None:
    """The former holder's node notifies it immediately and stops renewing the lease (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(9, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert [lost.reason for lost in alice.got(Lost)] == [said.OTHER_HOLDER]
    assert lease_at(cluster).tenure is None


def test_holder_keeps_its_lease_when_a_peer_reports_the_result_of_an_older_ballot() -> None:
    """The peer's message was delayed and predates the current holder's grant (R6)."""
    cluster = Cluster()
    cluster[1].driver.proposer.observe(Ballot(7, "1", 1))
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(1, "2", 1), Value(1, BOB, 1_000), "acquired"))
    assert not alice.got(Lost)
    assert lease_at(cluster).tenure is not None


def test_h18_holder_loses_its_lease_when_a_peer_reports_a_newer_term_for_its_nonce() -> None:
    """A client holds at most one term under a given nonce (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(9, "2", 1), Value(3, ALICE, 1_000), "acquired"))
    assert [lost.reason for lost in alice.got(Lost)] == [said.TERM_ENDED]


def test_writes_to_other_kinds_of_registers_do_not_affect_leases() -> None:
    """Cluster configurations and lease declarations are also chosen by Paxos, but they are not leases (H21)."""
    cluster = Cluster()
    cluster[1].driver.on_message("2", Chosen(1, "s/shop/lock", Ballot(9, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert list(cluster[1].chosen.views) == []
    assert cluster[1].leases.states == {}


def test_r3_node_picks_a_higher_ballot_number_than_the_one_a_peer_reported() -> None:
    cluster = Cluster()
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(70, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert cluster[1].driver.proposer.next_ballot().counter == 71


def test_previous_holder_is_notified_when_its_node_grants_the_lease_to_another_client() -> None:
    """The lease has expired, but the node is still tracking the previous holder when it elects the next one (R6)."""
    cluster = Cluster()
    alice, bob = holding(cluster, duration_ms=1_000), cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(1_200)
    assert bob.got(Granted)[0].term == 2
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert alice.session.tenures == {}


def test_h23_lease_is_not_renewed_or_reacquired_after_session_closes() -> None:
    """The lease remains until it expires. A pending retry timer must not extend it (R6)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster.loses = of_kind(Prepare, source="1")
    alice.keepalive()
    cluster.run(100)
    alice.cut()
    cluster.loses = nowhere
    before = [cluster[n].register().expires_ms for n in (1, 2, 3)]
    wake(cluster)
    cluster.run(800)
    assert [cluster[n].register().expires_ms for n in (1, 2, 3)] == before
    assert lease_at(cluster).tenure is None


def test_r6_node_stops_trying_to_reacquire_a_lease_after_one_lease_duration() -> None:
    """A node must not keep renewing for a holder that has stopped sending keepalives."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster.loses = of_kind(Prepare, source="1")
    alice.keepalive()
    cluster.run(1_600)
    before = cluster[1].driver.stats.ballots_started
    cluster.run(5_000)
    assert cluster[1].driver.stats.ballots_started == before
    assert before > 2, "the takeover should be retried until the deadline"


def test_r6_retries_do_not_extend_the_deadline_for_reacquiring_a_lease() -> None:
    """The deadline is measured from the keepalive that triggered the first attempt."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster.loses = of_kind(Prepare, source="1")
    alice.keepalive()
    cluster.run(10)
    tenure = lease_at(cluster).tenure
    assert tenure is not None
    cluster.run(400)
    alice.keepalive()
    cluster.run(500)
    later = lease_at(cluster).tenure
    assert later is not None
    assert later.reacquire_until_ms == tenure.reacquire_until_ms
