"""Candidates at a node that misses the write or the announcement of the end of a permanent lock."""

import pytest

from leaderlease.node.engine.grants.leases import ANNOUNCEMENT_WAIT_MS
from leaderlease.node.engine.lease.step import RECHECK_MS
from leaderlease.paxos.messages import Accept, Accepted, Chosen
from leaderlease.wire.session import Granted
from support.core import ALICE, BOB, CHARLIE, KEY
from support.eras import confirm, recover
from support.nodes import Client, Cluster, between, holding, nowhere, of_kind, renew_for

SOON_MS = 900


def waiting(cluster: Cluster, waited_ms: int = 0) -> Client:
    """Return a client that has waited for the lease at node 3 for ``waited_ms``."""
    bob = cluster[3].client()
    bob.acquire(BOB)
    cluster.run()
    renew_for(cluster, bob, waited_ms)
    assert not bob.got(Granted)
    return bob


@pytest.mark.parametrize("waited_ms", [0, RECHECK_MS + 1_000])
def test_candidate_gets_the_lock_promptly_even_if_the_release_notification_is_lost(waited_ms: int) -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = waiting(cluster, waited_ms)
    cluster.loses = of_kind(Chosen)
    alice.release(ALICE)
    renew_for(cluster, bob, SOON_MS)
    assert [grant.term for grant in bob.got(Granted)] == [2]


def test_candidate_gets_the_lock_when_its_node_discovers_the_release_during_compaction() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = waiting(cluster, RECHECK_MS + 1_000)
    cluster.loses = of_kind(Accept, Chosen, source="1", target="3")
    alice.release(ALICE)
    cluster.run()
    cluster.compact(run_ms=200)
    renew_for(cluster, bob, SOON_MS)
    assert [grant.term for grant in bob.got(Granted)] == [2]


def test_candidate_gets_a_revoked_lock_promptly_after_its_node_reconnects() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=None)
    recover(cluster)
    bob = waiting(cluster)
    cluster.loses = between("13", "23")
    cluster[1].driver.peer_changed("3", False)
    cluster[3].driver.peer_changed("1", False)
    confirm(cluster)
    assert cluster[3].holder()
    assert not cluster[1].holder()

    cluster.loses = nowhere
    cluster[1].driver.peer_changed("3", True)
    cluster[3].driver.peer_changed("1", True)
    renew_for(cluster, bob, SOON_MS)
    assert bob.got(Granted)


def test_candidate_gets_a_released_lock_even_if_its_node_missed_the_accept_message() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    cluster.loses = of_kind(Accept, source="1", target="3")
    alice.release(ALICE)
    cluster.run()
    bob = waiting(cluster)
    renew_for(cluster, bob, SOON_MS)
    assert [grant.term for grant in bob.got(Granted)] == [2]


def test_node_does_not_start_a_competing_ballot_while_a_release_is_in_progress() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = waiting(cluster)
    cluster.holds = of_kind(Accepted, target="1")
    alice.release(ALICE)
    cluster.run(100)
    assert cluster[3].holder() == ""
    assert cluster[3].register().promised.member == "1"

    cluster.let_through()
    cluster.run(100)
    assert bob.got(Granted)


def test_node_stops_trying_to_acquire_a_released_lock_once_it_has_a_new_holder() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob = waiting(cluster)
    cluster[3].client().acquire(CHARLIE)
    alice.release(ALICE)
    cluster.run(200)
    assert bob.got(Granted)
    before = cluster[3].sessions.leases.states[KEY]
    cluster.run(ANNOUNCEMENT_WAIT_MS)
    assert cluster[3].sessions.leases.states[KEY] == before
