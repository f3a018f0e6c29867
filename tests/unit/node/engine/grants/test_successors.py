"""A named successor goes first, in whichever order the nodes hear of the release.

Alice holds the lease at node 1. Charlie waits at node 2, which is next in turn, and Bob at node 3.
"""

from msgspec.structs import replace

from leaderlease.node.engine.core.successors import SUCCESSORS_MAX, Successors
from leaderlease.node.engine.lease.state import Pause
from leaderlease.node.engine.lease.vacancy import SUCCESSOR_GRACE_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Chosen, Prepare, Release
from leaderlease.wire.session import Granted
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, Client, Cluster, holding, lease_at, nowhere, of_kind

NAMED = Release(1, KEY, Ballot(1, "1", 1), b"digest", "bob")
PASSED_ON = replace(NAMED, successor="")


def _candidates(cluster: Cluster) -> tuple[Client, Client]:
    bob, charlie = cluster[3].client("bob"), cluster[2].client("charlie")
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
