"""A holder keeps its leases when one member fails while another has restarted or missed a grant (S12)."""

from typing import Any

import pytest

from leaderlease.paxos.messages import Accept, Prepare, Renew, Renewed, SyncPage
from leaderlease.wire import session as wire
from support.moving import Mover
from support.nodes import Cluster, of_kind

DURATIONS = pytest.mark.parametrize("duration_ms", [500, 1_000, 3_000])


def _one_of_three_has_restarted(duration_ms: int) -> Mover:
    """Return a holder connected to node 1, just before the restarted node 3 first rejects a renewal."""
    mover = Mover(Cluster()).hold(3, duration_ms)
    mover.cluster.restart(3)
    return mover


def _is_renewed_within(mover: Mover, elapsed_ms: float) -> bool:
    before = [campaign.belief for campaign in mover.held]
    mover.run(int(elapsed_ms))
    return not mover.lost and all(one.belief is not was for one, was in zip(mover.held, before, strict=True))


@DURATIONS
def test_hung_member_does_not_block_a_renewal_that_needs_a_new_ballot(duration_ms: int) -> None:
    mover = _one_of_three_has_restarted(duration_ms)
    mover.hang("2")
    assert _is_renewed_within(mover, duration_ms / 15)
    mover.run(2 * duration_ms)
    assert not mover.lost


@DURATIONS
def test_holder_leaves_a_hung_node_in_time_when_another_node_has_just_restarted(duration_ms: int) -> None:
    mover = _one_of_three_has_restarted(duration_ms)
    mover.hang("1")
    assert _is_renewed_within(mover, duration_ms * (1 / 6 + 1 / 10) + 25)
    mover.run(2 * duration_ms)
    assert not mover.lost


def test_late_reply_from_a_slow_member_still_renews_the_lease() -> None:
    mover = _one_of_three_has_restarted(3_000)
    mover.cluster.loses, mover.cluster.holds = of_kind(Prepare), of_kind(Renewed, source="2")
    assert not _is_renewed_within(mover, 400)
    mover.cluster.let_through()
    assert _is_renewed_within(mover, 5)


def test_slightly_slow_member_does_not_trigger_new_ballots() -> None:
    mover = _one_of_three_has_restarted(3_000)
    mover.cluster.holds = of_kind(Renewed, source="2")
    started = mover.cluster[1].driver.stats.ballots_started
    mover.run(50)
    assert mover.cluster[1].driver.stats.ballots_started == started


def test_holder_keeps_lease_after_failover_to_node_that_has_no_record_of_it() -> None:
    cluster = Cluster(5)
    mover = Mover(cluster, "12345").hold(2)
    del cluster[2].driver.acceptor.registers["l/shop/l1"]
    cluster[2].storage._schedule = None
    cluster[2].driver.is_disk_stalled = lambda: True
    cluster.loses = of_kind(Prepare, Accept)
    mover.kill("1")
    mover.run(8_000)
    assert (mover.lost, mover.node) == (0, "2")


def test_holder_keeps_its_lease_after_failing_over_to_a_node_with_a_stalled_disk() -> None:
    cluster = Cluster()
    mover = Mover(cluster, "12").hold(1)
    cluster.loses = of_kind(SyncPage)
    del cluster[2].driver.acceptor.registers["l/shop/l0"]
    cluster[2].storage._schedule = None
    cluster[2].driver.is_disk_stalled = lambda: True
    mover.kill("1")
    cluster.restart(1)
    mover.run(8_000)
    assert (mover.lost, mover.node) == (0, "2")


def test_holder_keeps_lease_when_its_node_cannot_reach_a_majority_to_renew_it() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold(2)
    del cluster[3].driver.acceptor.registers["l/shop/l1"]

    def loses(source: str, target: str, message: Any) -> bool:
        return isinstance(message, Prepare | Accept) or (isinstance(message, Renew) and source + target == "12")

    cluster.loses = loses
    cluster[1].driver.peer_changed("2", False)
    mover.run(8_000)
    assert not mover.lost


def test_newly_connected_holder_is_redirected_when_node_has_no_majority() -> None:
    cluster = Cluster()
    mover = Mover(cluster).hold(1, 1_000)
    mover.kill("1")
    mover.run(50)
    cluster.loses = of_kind(Renewed)
    mover.run(650)
    assert (mover.node, bool(mover.core.renewal_health.sent_away)) == ("2", True)


def test_failover_retries_a_node_that_refused_an_earlier_connection() -> None:
    mover = Mover(Cluster(5), "12345").hold(1)
    mover.refusing = {"2"}
    mover.kill("1")
    mover.run(990)
    mover.refusing, mover.dark = {"1"}, {"4", "5"}
    mover.hang("3")
    mover.run(600)
    assert mover.sent(wire.ResumeRequest, "2")
