"""A member's own timers (``node/engine/grants/expiry.py``): each end is noticed once, and in time."""

from leaderlease.node.engine.core.chosen import Watch
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Chosen, Prepare, Renew
from leaderlease.wire.session import Granted, Transition
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, holding


def _watching(cluster: Cluster, member: int, name: str = NAME) -> list[Transition]:
    seen: list[Transition] = []
    cluster[member].driver.chosen.subscribe(Watch(1, name, True, seen.append), 1)
    return seen


def _kinds(seen: list[Transition]) -> list[str]:
    return [transition.kind for transition in seen if transition.kind != "state"]


def test_h6_a_node_that_was_restarted_notices_the_end_of_what_its_disk_held() -> None:
    """R5: the timer that was armed at the start ends without a message of anybody."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    cluster.restart(3)
    cluster[3].driver.chosen.restore(NAME, *_accepted(cluster, 3))
    seen = _watching(cluster, 3)
    cluster.run(2_000)
    assert _kinds(seen) == ["expired"]


def _accepted(cluster: Cluster, member: int) -> tuple:  # type: ignore[type-arg]
    register = cluster[member].register()
    return register.accepted, register.value


def test_a_node_without_a_majority_does_not_tell_its_isolation_for_an_end() -> None:
    """H21: Alice is renewed by the others all the time; with a majority again, an end is told when there is one."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 3)
    cluster.loses = lambda source, target, message: "3" in (source, target) and source != target
    for member in "12":
        cluster[3].driver.peer_changed(member, False)
    for _ in range(10):
        alice.keepalive()
        cluster.run(300)
    assert _kinds(seen) == []
    cluster.loses = lambda source, target, message: False
    for member in "12":
        cluster[3].driver.peer_changed(member, True)
    alice.cut()
    cluster.run(3_000)
    assert _kinds(seen) == ["expired"]


def test_a_renewed_lease_has_not_ended() -> None:
    """H21: the timer that was set at the grant comes up, and the lease lives on; nobody is woken."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    for _ in range(10):
        cluster.run(300)
        alice.keepalive()
    cluster.run()
    assert _kinds(seen) == []


def test_a_holder_that_is_gone_is_missed_since_its_last_renewal() -> None:
    """Its work stands still from then on: while the lease runs out, and until a node has a majority to tell that."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.run(300)
    alice.keepalive()
    cluster.run()
    renewed_ms = cluster.now_ms
    alice.cut()
    for member in "13":
        cluster[2].driver.peer_changed(member, False)
    cluster.run(1_200)
    for member in "13":
        cluster[2].driver.peer_changed(member, True)
    cluster.run(2_000)
    cluster[1].client("bob").acquire(BOB)
    cluster.run()
    for node in cluster.nodes.values():
        assert node.driver.stats.leaderless_ms == cluster.now_ms - renewed_ms


def test_a_short_lease_is_noticed_before_a_long_one_that_was_there_before() -> None:
    """The one timer of the event loop goes by the first end, not by the first lease."""
    cluster = Cluster()
    holding(cluster, name="shop/long", duration_ms=60_000)
    holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    cluster.run(1_100)
    assert _kinds(seen) == ["expired"]


def test_a_register_has_one_entry_however_often_it_changes_hands() -> None:
    """Memory goes by leases, not by grants; and what ends is told once."""
    cluster = Cluster()
    client = cluster[1].client()
    for _ in range(10):
        for who in (ALICE, BOB):
            client.acquire(who)
            cluster.run(30)
            client.release(who)
            cluster.run(30)
    assert len(cluster[1].expiries._heap) <= 1


def test_a_released_lease_does_not_expire_as_well() -> None:
    """H21: it ended when it was released."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    alice.release(ALICE)
    cluster.run(3_000)
    assert _kinds(seen) == ["released"]


def test_candidates_are_woken_by_the_end_at_their_own_node() -> None:
    """H8: they wait for no message: the one that would tell them may be lost with the holder."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.loses = lambda source, target, message: isinstance(message, Chosen | Renew)
    cluster.run(1_100)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_each_term_of_a_lease_expires_beside_a_longer_lease() -> None:
    """A timer that has fired leaves the others running, and its lease can be watched again."""
    cluster = Cluster()
    holding(cluster, name="shop/long", duration_ms=5_000)
    seen, long = _watching(cluster, 3), _watching(cluster, 3, "shop/long")
    for who in (ALICE, BOB):
        cluster[1].client().acquire(who)
        cluster.run(1_100)
    assert _kinds(seen).count("expired") == 2
    cluster.run(3_000)
    assert "expired" in _kinds(long)


def test_a_lease_expires_without_any_later_grant() -> None:
    """Only the timer of the shorter lease can start that of the longer one."""
    cluster = Cluster()
    holding(cluster, name="shop/short", duration_ms=500)
    holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 3)
    cluster.run(1_100)
    assert "expired" in _kinds(seen)


def test_a_short_term_after_a_released_long_one_expires_in_time() -> None:
    """The entry of the long term is still in the heap."""
    cluster = Cluster()
    holding(cluster, duration_ms=60_000).release(ALICE)
    cluster[1].client().acquire(BOB)
    cluster.run(50)
    seen = _watching(cluster, 3)
    cluster.run(1_100)
    assert "expired" in _kinds(seen)
    cluster.run(61_000)
    assert (_kinds(seen).count("expired"), cluster[3].expiries._heap) == (1, [])


def test_only_terms_with_a_running_timer_are_in_the_heap_and_each_lease_once() -> None:
    """Two terms share an entry, which ends when it finds a permanent lock."""
    cluster = Cluster()
    client = holding(cluster, duration_ms=1_000)
    for before, who, duration_ms in ((ALICE, BOB, 1_000), (BOB, Holder("carol", "", "c" * 32), None)):
        client.release(before)
        client.acquire(who, duration_ms=duration_ms)
        cluster.run(50)
    client.acquire(ALICE, name="shop/permanent", duration_ms=None)
    cluster.run()
    assert (len(client.got(Granted)), len(cluster[3].expiries._heap)) == (4, 1)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []


def test_a_node_without_a_majority_stops_watching_a_released_lease() -> None:
    """Only an expiry needs a majority to be reported."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).release(ALICE)
    cluster.run()
    cluster.crash(1)
    cluster.crash(2)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []


def test_a_released_lease_whose_nonce_asks_again_has_no_timer_to_watch() -> None:
    """The promise removes the note of the release, and starts no timer."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).release(ALICE)
    cluster.run()
    cluster[3].driver.on_message("2", Prepare(1, KEY, Ballot(99, "2", 1), ALICE.nonce))
    cluster.crash(1)
    cluster.crash(2)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []
