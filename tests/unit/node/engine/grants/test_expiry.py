"""Tests that a node's expiry timers (``node/engine/grants/expiry.py``) detect each expiry once and on time."""

from leaderlease.node.engine.grants.expiry import EXPIRIES_PER_TURN
from leaderlease.node.engine.views.chosen import Watch
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Chosen, Prepare, Renew
from leaderlease.wire.session import Granted, Transition
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, holding


def _watching(cluster: Cluster, member: int, name: str = NAME) -> list[Transition]:
    seen: list[Transition] = []
    cluster[member].chosen.subscribe(Watch(1, name, True, seen.append), 1)
    return seen


def _kinds(seen: list[Transition]) -> list[str]:
    return [transition.kind for transition in seen if transition.kind != "state"]


def _entries(cluster: Cluster, member: int) -> int:
    return sum(map(len, cluster[member].expiries._keys_at.values()))


def test_h6_restarted_node_detects_expiry_of_lease_loaded_from_disk() -> None:
    """The timer is armed at startup, so the expiry does not depend on any message (R5)."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    cluster.restart(3)
    cluster[3].chosen.restore(NAME, *_accepted(cluster, 3))
    seen = _watching(cluster, 3)
    cluster.run(2_000)
    assert _kinds(seen) == ["expired"]


def _accepted(cluster: Cluster, member: int) -> tuple:  # type: ignore[type-arg]
    register = cluster[member].register()
    return register.accepted, register.value


def test_isolated_node_reports_no_expiry_until_it_reaches_a_majority() -> None:
    """While node 3 is isolated, the holder keeps renewing its lease through the other two nodes (H21)."""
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


def test_renewed_lease_is_not_reported_as_expired() -> None:
    """The timer that was set at the grant still fires, but must not notify watchers (H21)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    for _ in range(10):
        cluster.run(300)
        alice.keepalive()
    cluster.run()
    assert _kinds(seen) == []


def test_leaderless_time_counts_from_last_renewal_of_disconnected_holder() -> None:
    """Leaderless time includes the wait for the lease to expire and for the node to regain a majority."""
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


def test_short_lease_expires_on_time_when_granted_after_a_long_one() -> None:
    """All leases share one event loop timer, which must be set to the earliest expiry."""
    cluster = Cluster()
    holding(cluster, name="shop/long", duration_ms=60_000)
    holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    cluster.run(1_100)
    assert _kinds(seen) == ["expired"]


def test_leases_that_are_renewed_together_share_a_deadline_and_all_expire_on_time() -> None:
    cluster = Cluster()
    client = cluster[1].client()
    count = EXPIRIES_PER_TURN + 2
    for number in range(count):
        client.acquire(Holder("a", "", f"{number:032x}"), name=f"job/j{number}", duration_ms=1_000)
        cluster.run(3)
    client.keepalive()
    cluster.run(999)
    assert (len(cluster[2].expiries._heap), _entries(cluster, 2), cluster[2].driver.stats.expired) == (1, count, 0)
    cluster.run(2)
    assert (_entries(cluster, 2), cluster[2].driver.stats.expired) == (0, count)


def test_repeated_grants_of_one_lease_do_not_grow_the_expiry_heap() -> None:
    cluster = Cluster()
    client = cluster[1].client()
    for _ in range(10):
        for who in (ALICE, BOB):
            client.acquire(who)
            cluster.run(30)
            client.release(who)
            cluster.run(30)
    assert _entries(cluster, 1) <= 1


def test_released_lease_is_not_also_reported_as_expired() -> None:
    """Covers rule H21."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 2)
    alice.release(ALICE)
    cluster.run(3_000)
    assert _kinds(seen) == ["released"]


def test_local_expiry_timer_wakes_waiting_candidate() -> None:
    """A candidate must not depend on a notification, which could be lost when the holder fails (H8)."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.loses = lambda source, target, message: isinstance(message, Chosen | Renew)
    cluster.run(1_100)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_short_lease_can_expire_repeatedly_while_a_longer_lease_is_held() -> None:
    """When one timer fires, the others keep running, and the expired lease can get a new timer."""
    cluster = Cluster()
    holding(cluster, name="shop/long", duration_ms=5_000)
    seen, long = _watching(cluster, 3), _watching(cluster, 3, "shop/long")
    for who in (ALICE, BOB):
        cluster[1].client().acquire(who)
        cluster.run(1_100)
    assert _kinds(seen).count("expired") == 2
    cluster.run(3_000)
    assert "expired" in _kinds(long)


def test_long_lease_still_expires_after_a_shorter_lease_has_expired() -> None:
    """The timer must be rearmed for the longer lease when the shorter lease expires."""
    cluster = Cluster()
    holding(cluster, name="shop/short", duration_ms=500)
    holding(cluster, duration_ms=1_000)
    seen = _watching(cluster, 3)
    cluster.run(1_100)
    assert "expired" in _kinds(seen)


def test_lease_expires_on_time_when_it_is_granted_again_with_a_shorter_duration() -> None:
    """The expiry heap still contains the entry for the released term."""
    cluster = Cluster()
    holding(cluster, duration_ms=60_000).release(ALICE)
    cluster[1].client().acquire(BOB)
    cluster.run(50)
    seen = _watching(cluster, 3)
    cluster.run(1_100)
    assert "expired" in _kinds(seen)
    cluster.run(61_000)
    assert (_kinds(seen).count("expired"), cluster[3].expiries._heap) == (1, [])


def test_expiry_heap_has_one_entry_per_lease_and_none_for_permanent_locks() -> None:
    """Two terms share a heap entry. The entry is removed at its deadline, because the lease has become permanent."""
    cluster = Cluster()
    client = holding(cluster, duration_ms=1_000)
    for before, who, duration_ms in ((ALICE, BOB, 1_000), (BOB, Holder("carol", "", "c" * 32), None)):
        client.release(before)
        client.acquire(who, duration_ms=duration_ms)
        cluster.run(50)
    client.acquire(ALICE, name="shop/permanent", duration_ms=None)
    cluster.run()
    assert (len(client.got(Granted)), _entries(cluster, 3)) == (4, 1)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []


def test_node_without_majority_removes_released_lease_from_expiry_heap() -> None:
    """A node needs a majority to report an expiry, but not a release."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).release(ALICE)
    cluster.run()
    cluster.crash(1)
    cluster.crash(2)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []


def test_late_prepare_does_not_start_an_expiry_timer_for_a_released_lease() -> None:
    """Promising a ballot clears the register's released flag, but must not start an expiry timer."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).release(ALICE)
    cluster.run()
    cluster[3].driver.on_message("2", Prepare(1, KEY, Ballot(99, "2", 1), ALICE.nonce))
    cluster.crash(1)
    cluster.crash(2)
    cluster.run(1_100)
    assert cluster[3].expiries._heap == []
