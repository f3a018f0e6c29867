"""Tests that a view which was made from a value that was never chosen ends on the chosen holder (S18)."""

from leaderlease.node.engine.views.chosen import Watch
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Accept, Chosen, Release, SyncPage
from leaderlease.wire.session import Failed, Granted, Transition
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, holding, nowhere, of_kind


def _with_unchosen_alice() -> Cluster:
    """Member 1 has stored Alice for term 1, and has crashed before another member had it."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, SyncPage, source="1")
    cluster[1].client().acquire(ALICE, duration_ms=60_000)
    cluster.run(10)
    cluster.crash(1)
    cluster.loses = nowhere
    assert cluster[1].holder() == "alice"
    return cluster


def _shown(cluster: Cluster, member: int = 1) -> tuple[int, str]:
    seen: list[Transition] = []
    cluster[member].chosen.subscribe(Watch(1, NAME, True, seen.append), 0)
    return seen[-1].term, seen[-1].holder.name if seen[-1].holder else ""


def test_s18_restarted_member_shows_the_holder_that_has_won_the_same_term() -> None:
    cluster = _with_unchosen_alice()
    holding(cluster, 2, who=BOB)
    cluster.restart(1)
    cluster.run(2_000)
    assert _shown(cluster) == (1, "bob")


def test_s18_release_of_the_winner_is_not_held_against_the_candidate_that_lost_its_term() -> None:
    cluster = _with_unchosen_alice()
    bob = holding(cluster, 2, duration_ms=None, who=BOB)
    cluster.loses = lambda source, target, message: target == "1" and type(message) is not Chosen
    cluster.restart(1)
    alice = cluster[1].client()
    cluster[1].sessions.declarations._undeclared_until_ms[NAME] = cluster.now_ms + 60_000
    cluster[1].catchup.may_have_missed = lambda: False
    alice.acquire(ALICE)
    bob.release(BOB)
    cluster.run(10)
    cluster.loses = nowhere
    cluster.run(5_000)
    assert ([granted.term for granted in alice.got(Granted)], alice.got(Failed)) == ([2], [])


def test_s18_release_of_a_value_that_lost_its_term_does_not_end_the_view_of_the_winner() -> None:
    cluster = Cluster()
    lost, ballot = Value(1, ALICE, 60_000), Ballot(1, "1", 1)
    cluster[1].driver.on_message("", Accept(1, KEY, ballot, lost))
    cluster.loses = lambda source, target, message: "1" in (source, target)
    cluster.run()
    cluster[1].driver.on_message("2", Chosen(1, KEY, Ballot(5, "2", 1), Value(1, BOB, 60_000), "acquired"))
    cluster[1].driver.on_message("3", Release(1, KEY, ballot, digest(lost)))
    assert _shown(cluster) == (1, "bob")


def test_s18_view_shows_a_nonce_again_that_holds_its_term_after_a_release() -> None:
    cluster = Cluster()
    alice = holding(cluster)
    # The term can continue only at a majority that has missed its release (S20).
    cluster.loses = lambda source, target, message: source == "1"
    alice.release(ALICE)
    cluster.run(100)
    assert _shown(cluster) == (1, "")
    holding(cluster, 2)
    cluster.loses = nowhere
    cluster.run(2_000)
    assert _shown(cluster) == (1, "alice")
    assert [cluster[member].is_live() for member in "123"] == [True] * 3
