"""A named successor goes first, in whichever order the nodes hear of the release.

Unless a test says otherwise, Alice holds the lease at node 1. Charlie waits at node 2, which is next in turn, and
Bob at node 3.
"""

import random
from itertools import product

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.core.successors import SUCCESSORS_MAX, Successors
from leaderlease.node.engine.lease.state import Pause
from leaderlease.node.engine.lease.vacancy import SUCCESSOR_GRACE_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Chosen, Peek, Prepare, Release
from leaderlease.wire.session import Granted, ReleaseRequest
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, holding, lease_at, nowhere, of_kind

NAMED = Release(1, KEY, Ballot(1, "1", 1), b"digest", "bob")
PASSED_ON = replace(NAMED, successor="")

DELAYS_MS = (0, 1, 2, 5, 20, 40)


def _candidates(cluster: Cluster, *, bob_at: int = 3, charlie_at: int = 2) -> tuple[Client, Client]:
    bob, charlie = cluster[bob_at].client("bob"), cluster[charlie_at].client("charlie")
    charlie.acquire(CHARLIE)
    cluster.run(100)
    bob.acquire(BOB)
    cluster.run(100)
    return bob, charlie


def test_successor_wins_if_its_ballot_reaches_a_node_before_the_release() -> None:
    """That node refuses the ballot, so the successor's node passes the release on."""
    cluster = Cluster()
    alice = holding(cluster)
    bob, charlie = _candidates(cluster)

    def is_slow(source: str, target: str, message: object) -> bool:
        return source + target in ("12", "31") or (isinstance(message, Prepare) and bool(message.seen))

    cluster.holds = is_slow
    alice.release(ALICE, successor="bob")
    cluster.run(10)
    cluster.let_through()
    cluster.run(100)
    assert (len(bob.got(Granted)), charlie.got(Granted)) == (1, [])


def test_copy_of_a_release_without_the_name_does_not_end_the_wait_for_the_successor() -> None:
    """A member that has learnt of the release from a read does not know the name."""
    cluster = Cluster()
    alice = holding(cluster)
    bob, charlie = _candidates(cluster)
    cluster.holds = of_kind(Release, target="3")
    alice.release(ALICE, successor="bob")
    cluster.run(10)
    ((_, _, release),) = cluster.held
    cluster.send("3", "2", replace(release, successor=""))
    cluster.run(100)
    cluster.let_through()
    cluster.run(100)
    assert (len(bob.got(Granted)), charlie.got(Granted)) == (1, [])


def test_node_that_has_missed_the_grant_waits_for_the_successor() -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Accept, Chosen, target="2")
    alice = holding(cluster)
    bob, charlie = _candidates(cluster)
    assert (cluster[2].holder(), lease_at(cluster, 2).pause) == ("", Pause.LEASE_HELD)
    cluster.loses, cluster.holds = nowhere, of_kind(Prepare, Accept, source="3")
    alice.release(ALICE, successor="bob")
    cluster.run(50)
    cluster.let_through()
    cluster.run(100)
    assert (len(bob.got(Granted)), charlie.got(Granted)) == (1, [])


def test_candidate_that_arrives_at_the_holders_node_after_the_release_waits_for_the_successor() -> None:
    cluster = Cluster()
    holding(cluster).release(ALICE, successor="bob")
    cluster.run(10)
    charlie = cluster[1].client("charlie")
    charlie.acquire(CHARLIE)
    cluster.run(SUCCESSOR_GRACE_MS // 2)
    assert charlie.got(Granted) == []
    cluster.run(SUCCESSOR_GRACE_MS)
    assert len(charlie.got(Granted)) == 1


def _run_with_delays(cluster: Cluster, chance: random.Random) -> None:
    """Run for as long as the others wait. Each message has a random delay, and each link keeps its order."""
    arrivals_ms: dict[tuple[str, str], int] = {}

    def delay(source: str, target: str, message: object) -> bool:
        at_ms = max(arrivals_ms.get((source, target), 0), cluster.now_ms + chance.choice(DELAYS_MS))
        arrivals_ms[source, target] = at_ms
        cluster.at(at_ms - cluster.now_ms, lambda: cluster[target].driver.on_message(source, message))
        return True

    cluster.loses = delay
    cluster.run(SUCCESSOR_GRACE_MS)


@pytest.mark.parametrize("seeds", [1, pytest.param(20, marks=pytest.mark.slow)])
def test_successor_of_a_permanent_lock_wins_at_any_node_under_random_delays(seeds: int) -> None:
    for case in product(range(seeds), (1, 2), (1, 2, 3), (1, 2, 3)):
        _, released_at, bob_at, charlie_at = case
        cluster = Cluster()
        holding(cluster, duration_ms=None)
        bob, charlie = _candidates(cluster, bob_at=bob_at, charlie_at=charlie_at)
        cluster[released_at].client().release(ALICE, successor="bob")
        _run_with_delays(cluster, random.Random(str(case)))
        assert (len(bob.got(Granted)), charlie.got(Granted)) == (1, []), case


def test_permanent_lock_goes_to_another_candidate_if_its_successor_does_not_ask_in_time() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    bob, charlie = _candidates(cluster)
    bob.cut()
    alice.release(ALICE, successor="bob")
    cluster.run(SUCCESSOR_GRACE_MS - 1)
    assert charlie.got(Granted) == []
    cluster.run(100)
    assert len(charlie.got(Granted)) == 1


def test_successor_of_a_permanent_lock_wins_if_the_release_has_waited_for_a_majority() -> None:
    cluster = Cluster()
    holding(cluster, 3, duration_ms=None)
    bob, _ = _candidates(cluster, charlie_at=1)
    cluster.loses = of_kind(Peek, source="1")
    cluster[1].client().tell(ReleaseRequest(1, NAME, ALICE.nonce, "bob", term=1))
    cluster.run(5_000)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_name_is_added_only_to_the_same_release_and_only_while_the_others_wait() -> None:
    successors = Successors()
    assert successors.named(NAMED, now_ms=0) == NAMED
    assert successors.named(PASSED_ON, now_ms=SUCCESSOR_GRACE_MS - 1) == NAMED
    assert successors.named(replace(PASSED_ON, digest=b"another"), now_ms=1).successor == ""
    assert successors.named(NAMED, now_ms=SUCCESSOR_GRACE_MS - 1) == NAMED
    assert successors.named(PASSED_ON, now_ms=SUCCESSOR_GRACE_MS) == PASSED_ON


def test_oldest_name_is_forgotten_at_the_limit() -> None:
    successors = Successors()
    for number in range(SUCCESSORS_MAX + 1):
        successors.named(replace(NAMED, key=str(number)), now_ms=0)
    assert [successors.named(replace(PASSED_ON, key=key), now_ms=0).successor for key in "01"] == ["", "bob"]
