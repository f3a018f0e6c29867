"""What a node does for the holder that it serves (``node/engine/lease/holding.py``), and how it learns of a loss."""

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
    wake,
)


def test_a_take_over_that_meets_another_holder_is_a_loss_and_said_at_once_h18() -> None:
    """R6: three guards of Bob: this nonce will not hold again, so its client should not wait for its time to end."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = between("12", "13")
    cluster.run(1_500)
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


def test_a_node_learns_from_a_hint_that_its_holder_has_lost() -> None:
    """R6: another node had Bob chosen; Alice's node says so at once, and serves her no more."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(9, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert [lost.reason for lost in alice.got(Lost)] == [said.OTHER_HOLDER]
    assert lease_at(cluster).tenure is None


def test_a_hint_of_an_older_ballot_costs_no_lease() -> None:
    """R6: it comes late, from before Alice's grant."""
    cluster = Cluster()
    cluster[1].driver.proposer.observe(Ballot(7, "1", 1))
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(1, "2", 1), Value(1, BOB, 1_000), "acquired"))
    assert not alice.got(Lost)
    assert lease_at(cluster).tenure is not None


def test_h18_a_hint_of_another_term_of_the_same_nonce_is_a_loss() -> None:
    """R6: a nonce has one term that was ever believed."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(9, "2", 1), Value(3, ALICE, 1_000), "acquired"))
    assert [lost.reason for lost in alice.got(Lost)] == [said.TERM_ENDED]


def test_hints_about_other_registers_change_no_lease() -> None:
    """H21: a configuration or a declaration that was chosen is nobody's lease."""
    cluster = Cluster()
    cluster[1].driver.on_message("2", Chosen(1, "s/shop/lock", Ballot(9, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert list(cluster[1].driver.chosen.views) == []
    assert cluster[1].leases.states == {}


def test_a_proposer_counts_on_from_a_hint_r3() -> None:
    """R3: what was chosen is a ballot that was seen."""
    cluster = Cluster()
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(70, "2", 1), Value(2, BOB, 1_000), "acquired"))
    assert cluster[1].driver.proposer.next_ballot().counter == 71


def test_a_grant_at_a_node_ends_what_it_kept_for_another_holder() -> None:
    """R6: Alice's timers ended unnoticed by her node, which then had Bob chosen: she is told before he is."""
    cluster = Cluster()
    alice, bob = holding(cluster, duration_ms=1_000), cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(1_200)
    assert bob.got(Granted)[0].term == 2
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert alice.session.tenures == {}


def test_h23_a_session_that_has_gone_is_renewed_and_taken_over_by_nobody() -> None:
    """R6: its leases live until they expire; a timer that still runs for one prolongs nothing."""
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


def test_a_take_over_is_tried_again_for_one_duration_after_a_keepalive_r6() -> None:
    """R6: then nobody renews for a holder that says nothing."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster.loses = of_kind(Prepare, source="1")
    alice.keepalive()
    cluster.run(1_600)
    before = cluster[1].driver.stats.ballots_started
    cluster.run(5_000)
    assert cluster[1].driver.stats.ballots_started == before
    assert before > 2, "it was tried again while it could help"


def test_a_keepalive_does_not_extend_the_time_of_a_take_over_that_another_began_r6() -> None:
    """R6: attempts that follow each other count from the keepalive that asked for the first."""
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
