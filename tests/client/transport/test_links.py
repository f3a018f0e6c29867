"""How a holder moves to another node (S11), with the real engines of the nodes in virtual time."""

from itertools import permutations

import pytest

from leaderlease.client.core import resumes
from leaderlease.client.core import session as core
from leaderlease.client.core.campaign import Phase
from leaderlease.client.transport.links import SPARE_KEPT_MS, STABLE_MS
from leaderlease.paxos.lease import Holder, validity_ms
from leaderlease.paxos.messages import Prepare, Renew
from leaderlease.storage.proof import PROOF_MIN_S, heir_wait_s
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.reasons import NO_MAJORITY
from support.moving import Mover
from support.nodes import Cluster, of_kind


def _cut_off(cluster: Cluster, minority: str) -> None:
    """Lose every message across the cut. No node notices."""
    cluster.loses = lambda source, target, message: (source in minority) != (target in minority)


def test_a_healthy_holder_has_one_connection_and_resumes_nothing() -> None:
    mover = Mover(Cluster()).hold()
    mover.run(5_000)
    assert [cable.node for cable in mover.cables] == ["1"]
    assert mover.sent(wire.ResumeRequest, "1") == []


@pytest.mark.parametrize("level", [3, 4])
def test_a_holder_stays_when_all_nodes_pause(level: int) -> None:
    mover = Mover(Cluster())
    mover.level = level
    mover.hold(3).hung = {"1", "2", "3"}
    mover.run(1_300)
    mover.hung = set()
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "1")
    assert len(mover.sent(wire.AcquireRequest, "1")) == 3, "no lease was asked for again"


def test_unused_connections_are_kept_for_a_while_and_then_closed() -> None:
    mover = Mover(Cluster()).hold()
    for _ in range(2):
        mover.hung = {"1"}
        mover.run(700)
        mover.hung = set()
        mover.run(1_300)
        assert "2" in mover.connected()
    assert [cable.node for cable in mover.cables].count("2") == 1
    mover.run(SPARE_KEPT_MS)
    assert (mover.connected(), mover.lost) == (["1"], 0)


def test_one_request_renews_all_leases_while_the_old_connection_stays_open() -> None:
    mover = Mover(Cluster()).hold(20)
    mover.hung = {"1"}
    mover.run(900)
    (request,) = mover.sent(wire.ResumeRequest, "2")
    assert len(request.leases) == 20
    assert (mover.node, mover.connected()) == ("1", ["1", "2"])
    assert all(campaign.remaining_ms(mover.now) > 2_000 for campaign in mover.held)
    mover.run(6_000)
    assert (mover.lost, mover.connected()) == (0, ["2"])
    assert len(mover.sent(wire.ResumeRequest, "2")) == 1


def test_r6_a_resumed_lease_counts_from_the_send(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "MOVING_MAX", 0)  # No grant follows, which would replace the validity.
    cluster = Cluster()
    mover = Mover(cluster).hold()
    mover.kill("1")
    cluster.holds = of_kind(Renew)
    while not mover.sent(wire.ResumeRequest, "2"):
        mover.run(1)
    mover.run(300)
    cluster.let_through()
    mover.run(10)
    assert mover.held[0].remaining_ms(mover.now) == validity_ms(3_000) - 310


def test_r6_a_lease_that_the_answer_names_is_not_extended() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold(2)
    del cluster[2].driver.acceptor.registers["l/shop/l1"]
    cluster.loses = of_kind(Prepare)
    mover.hung = {"1", "3"}
    mover.run(600)
    assert [campaign.remaining_ms(mover.now) > 2_000 for campaign in mover.held] == [True, False]


@pytest.mark.parametrize("others", sorted({order.index("2") for order in permutations("2345")}))
@pytest.mark.parametrize("duration_ms", [1_000, 3_000])
def test_two_of_five_nodes_are_cut_off_in_any_order_of_endpoints(others: int, duration_ms: int) -> None:
    cluster, order = Cluster(5), list("345")
    order.insert(others, "2")
    mover = Mover(cluster, ["1", *order]).hold(2, duration_ms)
    _cut_off(cluster, "12")
    mover.run(2 * duration_ms)
    assert (mover.lost, mover.node) == (0, "3")


def test_a_holder_passes_a_node_that_is_cut_off_after_its_own_was_killed() -> None:
    cluster = Cluster(5)
    mover = Mover(cluster, "12345").hold()
    _cut_off(cluster, "2")
    mover.kill("1")
    mover.run(800)
    assert (mover.lost, mover.node) == (0, "3")


def test_a_node_that_knows_that_it_has_no_majority_is_passed_at_once() -> None:
    cluster = Cluster(5)
    mover = Mover(cluster, "12345").hold()
    cluster[2].driver.connected &= {"2"}
    _cut_off(cluster, "2")
    mover.hung = {"1"}
    mover.run(550)
    assert mover.connected() == ["1", "3"]
    assert mover.held[0].remaining_ms(mover.now) > 2_500


def test_the_last_of_many_endpoints_is_dialed_in_time() -> None:
    dark = [f"dark-{number}" for number in range(30)]
    mover = Mover(Cluster(), ["1", *dark, "2"]).hold()
    mover.dark, mover.hung = set(dark), {"1"}
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "2")


def test_a_load_balancer_is_dialed_again_while_earlier_connections_hang() -> None:
    mover = Mover(Cluster(), ["lb"])
    mover.balanced = list("1112")
    mover.hold().hung = {"1"}
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "2")


def test_a_holder_may_dial_its_own_node_again_before_that_can_return_from_a_power_loss() -> None:
    """The simulator relies on this when it excuses the loss of a new connection."""
    assert heir_wait_s(PROOF_MIN_S) * 1_000 > STABLE_MS


def test_a_node_that_refused_is_dialed_again_while_another_attempt_hangs() -> None:
    mover = Mover(Cluster()).hold()
    mover.hung, mover.refusing = {"1", "2"}, {"3"}
    mover.run(1_150)
    mover.refusing = set()
    mover.run(2_000)
    assert (mover.lost, mover.node) == (0, "3")


def test_a_holder_waits_for_the_hello_of_a_busy_node() -> None:
    mover = Mover(Cluster()).hold()
    mover.kill("1")
    mover.hung = {"2", "3"}
    mover.run(1_200)
    mover.hung = set()
    mover.run(2_000)
    assert mover.lost == 0
    assert [cable.node for cable in mover.cables].count("2") == 1


def test_a_keepalive_that_was_sent_late_gets_less_time() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold()
    mover.hung = {"1"}
    cluster.run(1_000)  # The client itself is paused.
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "2")


def test_a_holder_moves_and_stays_although_no_disk_answers() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold(3)
    for node in cluster.nodes.values():
        node.storage._schedule = None
        node.driver.is_disk_stalled = lambda: True
    mover.kill("1")
    mover.run(8_000)
    assert (mover.lost, [cable.node for cable in mover.cables]) == (0, ["1", "2"])


def test_a_new_node_is_asked_for_a_few_leases_at_a_time_and_the_others_are_resumed_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(core, "MOVING_MAX", 2)
    cluster = Cluster()
    mover = Mover(cluster).hold(7)
    mover.kill("1")
    cluster.holds = lambda source, target, message: isinstance(message, Renew) and len(message.items) == 1
    mover.run(450)
    assert len(mover.sent(wire.AcquireRequest, "2")) == 2
    mover.run(4_000)
    assert mover.lost == 0
    cluster.let_through()
    mover.run(2_000)
    resumed = len(mover.sent(wire.ResumeRequest, "2"))
    mover.run(4_000)
    assert (mover.lost, len(mover.sent(wire.ResumeRequest, "2"))) == (0, resumed)


def test_leases_that_need_a_new_ballot_do_not_wait_for_their_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "MOVING_MAX", 0)
    cluster = Cluster()
    mover = Mover(cluster).hold(3)
    cluster.crash(3)
    cluster.restart(3)
    mover.kill("1")
    mover.run(4_000)
    assert (mover.lost, len(mover.sent(wire.AcquireRequest, mover.node))) == (0, 3)


@pytest.mark.parametrize("fault", ["killed", "hung"])
def test_nodes_of_earlier_releases_get_no_new_message(fault: str) -> None:
    mover = Mover(Cluster())
    mover.level = 3
    mover.hold(200)
    mover.kill("1") if fault == "killed" else mover.hung.add("1")
    mover.run(4_000)
    assert (mover.lost, mover.node) == (0, "2")
    assert [mover.sent(wire.ResumeRequest, node) for node in "123"] == [[], [], []]


def test_a_node_of_another_cluster_hears_no_nonce() -> None:
    mover = Mover(Cluster()).hold()
    mover.clusters["2"], mover.hung = "another", {"1"}
    mover.run(3_000)
    assert (mover.lost, mover.node, mover.sent(wire.ResumeRequest, "2")) == (0, "3", [])


@pytest.mark.parametrize(("reason", "node"), [(NO_MAJORITY, "1"), ("this node is shutting down", "2")])
def test_a_holder_that_is_sent_away_stays_until_another_node_renews(reason: str, node: str) -> None:
    mover = Mover(Cluster()).hold()
    mover.refusing = {"2", "3", "1"}
    mover.cables[0].push(wire.GoAway(reason))
    mover.run(5_000)
    assert (mover.lost, mover.node) == (0, "1")
    mover.refusing = {"1"}
    mover.run(1_000)
    assert (mover.lost, mover.node) == (0, node)


def test_a_holder_asks_others_when_its_node_fails_to_renew_and_says_no_more() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold()
    # A node of an earlier release does not send a young session away.
    mover.cables[0].session.level, mover.cables[0].session.opened_ms = 3, cluster.now_ms + 10_000
    cluster[1].driver.connected &= {"1"}
    _cut_off(cluster, "1")
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "2")


@pytest.mark.parametrize("duration_ms", [3_000, None])
def test_a_client_without_a_lease_to_lose_has_one_connection_at_a_time(duration_ms: int | None) -> None:
    cluster = Cluster()
    Mover(cluster).hold(1, None)
    mover = Mover(cluster)
    waiting = mover.core.campaign("shop/l0", Holder("bob", "", "b" * 32), duration_ms, True, mover.now)
    mover.run(100)
    mover.hung = {"1", "2"}
    for _ in range(1_700):
        mover.run(10)
        assert len(mover.connected()) <= 1
    assert (waiting.phase, mover.node) == (Phase.WANTED, "3")


def test_a_client_that_reaches_nobody_pauses_longer_and_longer() -> None:
    mover = Mover(Cluster())
    mover.refusing = {"1", "2", "3"}
    mover.run(5_000)
    assert (mover.unreachable, len(mover.cables)) == (7, 21)


@pytest.mark.parametrize(("name_chars", "count", "requests"), [(50, 10_000, 1), (127, 10_000, 2), (5, 20_000, 2)])
def test_a_request_fits_into_a_frame(name_chars: int, count: int, requests: int) -> None:
    campaign = core.Campaign("n" * name_chars, Holder("alice", "", "a" * 32), 3_000, True, 500)
    campaign.term = 1 << 62
    found = resumes.Resumes().requests([campaign] * count, 1, Mover(Cluster()).now, iter(range(1, 9)).__next__)
    assert (len(found), sum(len(request.leases) for request in found)) == (requests, count)
    assert all(CLIENT.encode([request]) and len(request.leases) <= wire.RESUMED_MAX for request in found)
