"""What the history and the metrics say about the time without a leader, when nodes were down or cut off."""

from functools import partial
from itertools import permutations, product

import pytest
from prometheus_client.parser import text_string_to_metric_families

from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Leader, Term
from leaderlease.diagnosis.facts import Facts, LeaseFacts
from leaderlease.diagnosis.terms import combined, terms_in
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Peek, Release, Renew
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import NAME, Client, Cluster, between, holding, nowhere, of_kind, renew_for
from support.scrapes import scrape_node

DURATION_MS = 10_000
OUTAGE_MS = 60_000


def metric(cluster: Cluster, name: str) -> list[float]:
    """Return the value of a metric at each node."""
    families = (one for node in cluster.nodes.values() for one in text_string_to_metric_families(scrape_node(node)))
    return [one.value for family in families for one in family.samples if one.name == f"leaderlease_{name}"]


def told(cluster: Cluster, order: str = "123") -> tuple[Term, ...]:
    """Return the terms that ``why`` shows if it asks these nodes, newest first."""
    return combined((term for at in order for term in terms_in(cluster[at].chosen.history(NAME))), None)


def set_links(cluster: Cluster, *pairs: str, is_up: bool) -> None:
    cluster.loses = nowhere if is_up else between(*pairs)
    for pair in pairs:
        for one, other in permutations(pair):
            cluster[one].driver.peer_changed(other, is_up)


def leading(duration_ms: int | None = DURATION_MS, member: int = 1) -> tuple[Cluster, Client]:
    """Return a cluster in which Alice has led for a while, and has just renewed."""
    cluster = Cluster()
    alice = holding(cluster, member, duration_ms)
    renew_for(cluster, alice, 30_000, period_ms=3_000)
    alice.keepalive()
    cluster.run()
    return cluster, alice


def elect_bob(cluster: Cluster, member: int = 1) -> int:
    """Return the time at which Bob is elected."""
    bob = cluster[member].client("bob")
    bob.acquire(BOB, duration_ms=DURATION_MS)
    cluster.run()
    for _ in range(2 * DURATION_MS // 100):
        if bob.got(wire.Granted):
            return cluster.now_ms
        bob.keepalive()
        cluster.run(100)
    raise AssertionError("Bob was not elected")


def outage(cluster: Cluster, *members: int) -> None:
    for member in members:
        cluster.crash(member)
    cluster.run(OUTAGE_MS)
    for member in members:
        cluster.restart(member)


@pytest.mark.parametrize("idle_ms", [0, 30_000])
@pytest.mark.parametrize("member", [1, 2])
def test_survivor_counts_the_whole_outage_and_no_node_reports_a_part_of_it(member: int, idle_ms: int) -> None:
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    alice.cut()
    outage(cluster, 2, 3)
    cluster.run(idle_ms)
    gap_s = (elect_bob(cluster, member) - renewed_ms) / 1_000
    assert max(metric(cluster, "leaderless_seconds_total")) == pytest.approx(gap_s, abs=0.1)
    assert metric(cluster, "failover_seconds_sum") == pytest.approx([gap_s, 0, 0], abs=0.1)
    second, first = told(cluster)
    assert (second.leaderless_ms, first.ended_by, first.ended_at_ms) == (None, "expired", None)


def test_survivor_counts_the_outage_if_the_next_term_begins_before_its_own_connections_are_back() -> None:
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    alice.cut()
    cluster.crash(2)
    cluster.crash(3)
    cluster.run(OUTAGE_MS)
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(cluster[1].driver, "peer_changed", lambda member, is_up: None)
        cluster.restart(2)
        cluster.restart(3)
    gap_s = (elect_bob(cluster, 2) - renewed_ms) / 1_000
    assert metric(cluster, "leaderless_seconds_total")[0] == pytest.approx(gap_s, abs=0.1)


def test_survivor_counts_the_outage_if_the_next_term_begins_before_its_copy_of_the_peers_timers_ends() -> None:
    """The copy ends later by the time that the answer to its read has taken."""
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    alice.cut()
    outage(cluster, 2, 3)
    cluster.run(DURATION_MS - 1_000)
    cluster[1].chosen.corrections[NAME].expires_ms += 500
    cluster.holds = of_kind(Peek, source="1")
    gap_s = (elect_bob(cluster, 2) - renewed_ms) / 1_000
    assert metric(cluster, "leaderless_seconds_total")[0] == pytest.approx(gap_s, abs=0.1)


def test_outage_of_all_nodes_has_an_unknown_length() -> None:
    cluster, _ = leading()
    outage(cluster, 1, 2, 3)
    elect_bob(cluster)
    second, first = told(cluster)
    assert (second.leaderless_ms, first.ended_at_ms) == (None, None)
    assert metric(cluster, "failover_seconds_count") == [0, 0, 0]


@pytest.mark.parametrize("members", [(2, 3), (1, 2, 3)])
def test_restart_does_not_bring_a_leader_back(members: tuple[int, ...]) -> None:
    cluster, alice = leading()
    alice.cut()
    outage(cluster, *members)
    for _ in range(4):
        assert metric(cluster, "has_leader") == [0, 0, 0]
        cluster.run(3_000)


def test_restarted_node_learns_from_the_others_that_the_lease_has_a_leader() -> None:
    cluster, _ = leading()
    cluster.restart(3)
    cluster.run(1_000)
    assert metric(cluster, "has_leader") == [1, 1, 1]


def test_partition_counts_although_the_next_term_begins_as_it_heals() -> None:
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    alice.cut()
    set_links(cluster, "12", "13", "23", is_up=False)
    cluster.run(OUTAGE_MS + 100)
    set_links(cluster, "12", "13", "23", is_up=True)
    gap_s = (elect_bob(cluster) - renewed_ms) / 1_000
    assert metric(cluster, "leaderless_seconds_total") == pytest.approx([gap_s] * 3, abs=0.1)
    assert metric(cluster, "expired_total") == [1, 1, 1]
    second, first = told(cluster)
    assert (second.leaderless_ms, first.ended_by, first.ended_at_ms) == (None, "expired", None)


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("returns", ["before the end", "in the gap", "after the gap"])
@pytest.mark.parametrize("end", ["released", "expired"])
def test_node_that_was_away_does_not_spoil_what_the_others_saw(end: str, returns: str, is_restarted: bool) -> None:
    def come_back(when: str) -> None:
        if when == returns and is_restarted:
            cluster.restart(3)
        elif when == returns:
            set_links(cluster, "13", "23", is_up=True)
        cluster.run(2_000)

    cluster, alice = leading()
    if is_restarted:
        cluster.crash(3)
    else:
        set_links(cluster, "13", "23", is_up=False)
    renew_for(cluster, alice, OUTAGE_MS, period_ms=3_000)
    alice.keepalive()
    cluster.run()
    since_ms = cluster.now_ms
    come_back("before the end")
    if end == "released":
        alice.release(ALICE)
        since_ms = cluster.now_ms
    alice.cut()
    cluster.run(3_000)
    come_back("in the gap")
    elected_ms = elect_bob(cluster)
    cluster.run(3_000)
    come_back("after the gap")
    second, first = told(cluster, "321")
    ended_ms = since_ms + DURATION_MS * (end == "expired")
    assert (first.ended_by, first.ended_at_ms) == (end, pytest.approx(ended_ms, abs=100))
    assert (second.acquired_at_ms, second.leaderless_ms) == pytest.approx((elected_ms, elected_ms - since_ms), abs=100)
    assert 1_000 * max(metric(cluster, "leaderless_seconds_total")) == pytest.approx(elected_ms - since_ms, abs=100)


def test_node_that_missed_whole_terms_does_not_count_them_as_time_without_a_leader() -> None:
    cluster, alice = leading()
    alice.release(ALICE)
    cluster.run()
    set_links(cluster, "13", "23", is_up=False)
    bob = holding(cluster, duration_ms=DURATION_MS, who=BOB)
    renew_for(cluster, bob, OUTAGE_MS, period_ms=3_000)
    bob.release(BOB)
    cluster.run()
    holding(cluster, who=Holder("carol", "", "c" * 32))
    set_links(cluster, "13", "23", is_up=True)
    cluster.run(2_000)
    assert metric(cluster, "leaderless_seconds_total") == [0, 0, 0]


@pytest.mark.parametrize("duration_ms", [120_000, None])
def test_leader_that_outlasts_an_outage_leaves_no_gap(duration_ms: int | None) -> None:
    cluster, alice = leading(duration_ms)
    outage(cluster, 2, 3)
    assert metric(cluster, "has_leader")[0] == 1
    renew_for(cluster, alice, 6_000, period_ms=3_000)
    assert metric(cluster, "has_leader") == [1, 1, 1]
    released_ms = cluster.now_ms
    alice.release(ALICE)
    cluster.run(700)
    elect_bob(cluster)
    second, first = told(cluster, "321")
    assert (first.ended_at_ms, second.leaderless_ms) == (released_ms, 700)
    assert metric(cluster, "leaderless_seconds_total") == [0.7] * 3


@pytest.mark.parametrize("has_stopped", [True, False])
def test_nodes_say_whether_the_holder_has_renewed_since_nodes_restarted(has_stopped: bool) -> None:
    cluster, alice = leading()
    if has_stopped:
        alice.cut()
        outage(cluster, 2, 3)
    else:
        cluster.crash(3)
        cluster.restart(3)
    cluster.run(1_000)
    askers = [node.client() for node in cluster.nodes.values()]
    for asker in askers:
        asker.tell(wire.DetailsRequest(1, NAME))
    cluster.run(100)
    assert [asker.got(wire.Details)[0].is_unrenewed for asker in askers] == [has_stopped] * 3
    lease = LeaseFacts(spec=None, holder=Leader("alice", ""), term=1, is_unrenewed=has_stopped, remaining_ms=9_000)
    found = explain(Facts(name=NAME, lease=lease))
    assert (found.reason, "alice leads" in found.message) == ("Held", not has_stopped)


def freeze(cluster: Cluster, members: str, alice: Client) -> None:
    """Stop nodes as SIGSTOP does. Alice's next renewal waits in their sockets, and the others give up after 2 s."""
    for member in members:
        cluster[member].ports.late = []
    cluster.holds = lambda source, target, message: target in members
    alice.keepalive()
    cluster.run(2_000)
    cluster.held = [one for one in cluster.held if isinstance(one[2], Renew | Release | Accept)]
    cluster.loses = lambda source, target, message: any(cluster[at].ports.late is not None for at in (source, target))
    for running in cluster.nodes.keys() - set(members):
        for member in members:
            cluster[running].driver.peer_changed(member, False)


def thaw(cluster: Cluster, members: str, *, reads_first: bool = True) -> None:
    """Let frozen nodes continue. They need not notice that a connection was lost."""
    cluster.holds = nowhere
    running = [node for node in cluster.nodes.values() if node.ports.late is None]
    for member in members:
        node = cluster[member]
        timers, node.ports.late = node.ports.late or [], None
        reads = [partial(node.driver.on_message, at, message) for at, to, message in cluster.held if to == member]
        cluster.soon.extend([*reads, *timers] if reads_first else [*timers, *reads])
    cluster.run(20)
    for node, member in product(running, members):
        node.driver.peer_changed(member, True)


@pytest.mark.parametrize("reads_first", [True, False])
@pytest.mark.parametrize("frozen_ms", [12_000, OUTAGE_MS])
@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize("thawed", ["together", "one by one", "with a flap"])
def test_renewal_that_waited_at_a_frozen_majority_does_not_hide_the_outage(
    thawed: str, member: int, frozen_ms: int, reads_first: bool
) -> None:
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    freeze(cluster, "23", alice)
    alice.cut()
    cluster.run(frozen_ms)
    thaw(cluster, "2", reads_first=reads_first)
    cluster.run(3_000 if thawed == "one by one" else 0)
    if thawed == "with a flap":
        cluster[1].driver.peer_changed("2", False)
        cluster[1].driver.peer_changed("2", True)
    thaw(cluster, "3", reads_first=reads_first)
    cluster.run(1_000)
    assert metric(cluster, "has_leader")[0] == 0
    gap_s = (elect_bob(cluster, member) - renewed_ms) / 1_000
    for name in ("leaderless_seconds_total", "failover_seconds_sum"):
        assert gap_s - 2.1 <= metric(cluster, name)[0] <= max(metric(cluster, name)) <= gap_s
    second, first = told(cluster, "321")
    assert (second.leaderless_ms, first.ended_by, first.ended_at_ms) == (None, "expired", None)


def test_holder_that_tries_to_renew_without_a_majority_does_not_hide_a_short_freeze() -> None:
    """The timer of the running node does not end during the outage."""
    cluster, alice = leading(member=1)
    freeze(cluster, "23", alice)
    cluster.run(4_000)
    cluster[1].register().expires_ms = cluster.now_ms + DURATION_MS
    stopped_ms = cluster.now_ms
    alice.cut()
    cluster.run(9_000)
    thaw(cluster, "23")
    gap_s = (elect_bob(cluster) - stopped_ms) / 1_000
    assert metric(cluster, "leaderless_seconds_total")[0] == pytest.approx(gap_s, abs=0.1)


def test_survivor_counts_a_freeze_if_the_next_term_begins_before_its_copy_of_the_peers_timers_ends() -> None:
    cluster, alice = leading()
    renewed_ms = cluster.now_ms
    freeze(cluster, "23", alice)
    alice.cut()
    cluster.run(OUTAGE_MS)
    thaw(cluster, "23")
    cluster.run(DURATION_MS - 1_000)
    cluster[1].chosen.corrections[NAME].expires_ms += 500
    cluster.holds = of_kind(Peek, source="1")
    gap_s = (elect_bob(cluster, 2) - renewed_ms) / 1_000
    assert metric(cluster, "leaderless_seconds_total")[0] == pytest.approx(gap_s - 2, abs=0.1)


@pytest.mark.parametrize("reads_first", [True, False])
@pytest.mark.parametrize("lives_ms", [0, 3_000, 30_000])
def test_frozen_minority_does_not_count_the_time_in_which_the_holder_renewed(lives_ms: int, reads_first: bool) -> None:
    cluster, alice = leading()
    freeze(cluster, "3", alice)
    renew_for(cluster, alice, OUTAGE_MS, period_ms=3_000)
    thaw(cluster, "3", reads_first=reads_first)
    renew_for(cluster, alice, lives_ms, period_ms=3_000)
    alice.keepalive()
    cluster.run()
    renewed_ms = cluster.now_ms
    alice.cut()
    gap_ms = elect_bob(cluster) - renewed_ms
    assert 1_000 * max(metric(cluster, "leaderless_seconds_total")) == pytest.approx(gap_ms, abs=100)
    assert told(cluster, "321")[0].leaderless_ms == pytest.approx(gap_ms, abs=100)


@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize("is_frozen", [False, True])
def test_release_during_an_outage_counts_from_the_request(is_frozen: bool, member: int) -> None:
    """The other members hear of the release only when they return."""
    cluster, alice = leading(member=member)
    if is_frozen:
        freeze(cluster, "23", alice)
    else:
        cluster.crash(2)
        cluster.crash(3)
    released_ms = cluster.now_ms
    cluster[1].client("alice").release(ALICE)
    cluster.run(OUTAGE_MS)
    if is_frozen:
        thaw(cluster, "23")
    else:
        cluster.restart(2)
        cluster.restart(3)
    cluster[1].client("alice").release(ALICE)
    gap_ms = elect_bob(cluster) - released_ms
    assert 1_000 * max(metric(cluster, "leaderless_seconds_total")) == pytest.approx(gap_ms, abs=2_100)
    second, first = told(cluster, "321")
    assert (first.ended_at_ms, second.leaderless_ms) == pytest.approx((released_ms, gap_ms), abs=700)


def test_term_that_was_proposed_before_a_freeze_begins_after_it() -> None:
    """The value carries the time of its proposal, and waits in the sockets together with the release."""
    cluster, alice = leading()
    bob = cluster[1].client("bob")
    cluster.holds = of_kind(Accept, source="1")
    alice.release(ALICE)
    bob.acquire(BOB, duration_ms=DURATION_MS)
    cluster.run()
    freeze(cluster, "23", alice)
    bob.cut()
    cluster.run(OUTAGE_MS)
    thaw(cluster, "23")
    cluster.run(500)
    assert metric(cluster, "leaderless_seconds_total")[0] == pytest.approx(62, abs=0.6)


def test_frozen_node_does_not_date_a_release_that_waited_in_its_socket() -> None:
    cluster, alice = leading()
    cluster.holds = of_kind(Release, target="3")
    alice.release(ALICE)
    cluster.run()
    freeze(cluster, "3", alice)
    cluster.run(OUTAGE_MS)
    thaw(cluster, "3")
    gap_ms = OUTAGE_MS + 2_020
    elect_bob(cluster)
    assert told(cluster, "321")[0].leaderless_ms == pytest.approx(gap_ms, abs=100)
