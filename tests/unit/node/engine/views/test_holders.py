"""What a node says about a holder: who led before an outage, and whether a permanent lock has a session."""

import pytest

from leaderlease.node.connections.peers import PING_PERIOD_S, SILENCE_MAX_S
from leaderlease.node.engine.core.disconnections import LOCKS_MAX, Disconnections
from leaderlease.node.engine.views.chosen import UNNOTICED_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Prepare, Promise
from leaderlease.wire import session as wire
from leaderlease.wire.session.queries import LastHeld
from support.eras import recover
from support.nodes import ALICE, NAME, Cluster, holding, of_kind, renew_for

BOB = Holder("bob", "uid-bob", "b" * 32)


def read(cluster: Cluster, request: wire.GetRequest | wire.ListRequest, member: int) -> wire.LeaseInfo:
    client = cluster[member].client()
    client.tell(request)
    cluster.run()
    (info,) = client.got(wire.Leases)[0].items
    return info


def last_held(cluster: Cluster) -> LastHeld | None:
    return read(cluster, wire.ListRequest(1), 3).last_held


def session(cluster: Cluster, member: int = 1) -> tuple[bool | None, int | None]:
    info = read(cluster, wire.GetRequest(1, NAME, wants_session=True), member)
    return info.is_connected, info.disconnected_ms


def lose_majority(cluster: Cluster, for_ms: int = 60_000) -> None:
    cluster.crash(1)
    cluster.crash(2)
    cluster.run(for_ms)


@pytest.mark.parametrize("duration_ms", [1_000, None])
def test_holder_before_an_outage_is_named_with_its_age(duration_ms: int | None) -> None:
    cluster = Cluster()
    client = holding(cluster, duration_ms=duration_ms)
    renew_for(cluster, client, 6_000)
    client.keepalive()
    cluster.run()
    assert last_held(cluster) is None
    lose_majority(cluster)
    last = last_held(cluster)
    assert (last.holder, last.term, last.age_ms) == (ALICE.name, 1, pytest.approx(60_000, abs=1))


def test_holder_that_gives_up_in_the_outage_is_still_named() -> None:
    cluster = Cluster()
    client = holding(cluster, member=3, duration_ms=3_000)
    lose_majority(cluster, 2_000)
    client.release(ALICE)
    cluster.run(60_000)
    assert last_held(cluster).holder == ALICE.name


@pytest.mark.parametrize("is_released", [True, False])
def test_term_that_had_ended_before_the_outage_has_no_last_holder(is_released: bool) -> None:
    cluster = Cluster()
    client = holding(cluster, duration_ms=1_000)
    if is_released:
        client.release(ALICE)
    cluster.run(2_000 + UNNOTICED_MS)
    lose_majority(cluster)
    assert last_held(cluster) is None


def test_candidate_that_only_the_remaining_node_has_accepted_is_not_named() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    cluster.loses = of_kind(Accept, source="3", target="1")
    cluster.holds = of_kind(Accept, source="3", target="2")
    cluster[3].client().acquire(BOB)
    cluster.run(1_300)
    assert cluster[3].holder() == BOB.name
    cluster.loses = of_kind(Prepare, Promise, Accept)
    lose_majority(cluster)
    assert last_held(cluster).holder == ALICE.name


def test_node_that_restarts_in_the_outage_names_the_holder_without_an_age() -> None:
    cluster = Cluster()
    holding(cluster)
    lose_majority(cluster, 1_000)
    cluster.restart(3)
    cluster.run(5_000)
    assert last_held(cluster) == LastHeld(ALICE.name, 1, None)


@pytest.mark.parametrize("member", [1, 2, 3])
def test_every_node_says_since_when_the_holder_of_a_permanent_lock_has_no_session(member: int) -> None:
    cluster = Cluster()
    client = holding(cluster, member=3, duration_ms=None)
    cluster.run(20_000)
    assert session(cluster, member) == (True, None)
    client.cut()
    cluster.run(5_000)
    assert session(cluster, member) == (False, 5_000)


def test_time_without_a_session_is_unknown_while_a_member_is_down_and_counts_from_its_restart() -> None:
    cluster = Cluster()
    holding(cluster, member=3, duration_ms=None)
    cluster.run(20_000)
    cluster.crash(3)
    cluster.run(5_000)
    assert session(cluster) == (False, None)
    cluster.restart(3)
    cluster.run(2_000)
    assert session(cluster) == (False, 2_000)


def test_holder_that_has_moved_has_a_session() -> None:
    cluster = Cluster()
    holding(cluster, member=3, duration_ms=None).cut()
    cluster[2].client().acquire(ALICE, duration_ms=None, held_term=1)
    cluster.run(1_000)
    assert session(cluster) == (True, None)


def test_session_is_looked_for_only_for_a_permanent_lock_and_only_on_request() -> None:
    cluster = Cluster()
    holding(cluster).cut()
    assert session(cluster) == (None, None)
    holding(cluster, duration_ms=None, name="shop/lock")
    assert read(cluster, wire.GetRequest(1, "shop/lock"), 1).is_connected is None


def test_forgotten_disconnection_never_looks_older_than_it_is() -> None:
    known = Disconnections()
    for at_ms in range(LOCKS_MAX + 2):
        known.note(str(at_ms), at_ms)
    now_ms = 2 * LOCKS_MAX
    assert [now_ms - known.since_ms(key, now_ms) for key in "012"] == [1, 1, 2]


def test_node_notices_silent_peers_within_the_time_that_it_allows_for() -> None:
    assert (SILENCE_MAX_S + PING_PERIOD_S) * 1_000 < UNNOTICED_MS


def test_time_without_a_session_counts_from_a_change_of_members() -> None:
    """The member that has left may have had the session until then."""
    cluster = Cluster()
    client = holding(cluster, member=3, duration_ms=None)
    cluster.run(60_000)
    cluster.add_learner(4)
    client.cut()
    began_ms = cluster.now_ms
    cluster.change(1, add="4", remove="3")
    is_connected, disconnected_ms = session(cluster)
    assert is_connected is False
    assert 0 < disconnected_ms <= cluster.now_ms - began_ms


def test_holder_is_named_in_an_outage_after_a_change_of_members() -> None:
    cluster = Cluster()
    holding(cluster)
    cluster.add_learner(4)
    cluster.change(1, add="4", remove="3")
    lose_majority(cluster, 120_000)
    last = read(cluster, wire.ListRequest(1), 4).last_held
    assert (last.holder, last.term) == (ALICE.name, 1)
    assert last.age_ms is None or last.age_ms >= 120_000


def test_holder_of_an_earlier_era_is_not_named() -> None:
    cluster = Cluster()
    holding(cluster)
    recover(cluster)
    lose_majority(cluster)
    client = cluster[3].client()
    client.tell(wire.ListRequest(1))
    cluster.run()
    (page,) = client.got(wire.Leases)
    assert [info.last_held for info in page.items if info.last_held] == []
