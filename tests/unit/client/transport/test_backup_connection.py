"""The idle reserve connection that a holder using TLS keeps to a second node (S11)."""

import pytest

from leaderlease.client.core.clock import Instant
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.client.transport.backup_connection import TURN_MS, DialSchedule
from leaderlease.wire import session as wire
from support.moving import Mover
from support.nodes import Cluster


def _dialed(mover: Mover) -> list[str]:
    return [cable.node for cable in mover.cables]


@pytest.mark.parametrize("fault", ["killed", "hung"])
def test_holder_opens_a_new_reserve_connection_after_using_one_to_fail_over(fault: str) -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    assert mover.connected() == ["1", "2"]
    mover.kill("1") if fault == "killed" else mover.hung.add("1")
    mover.run(1_500)
    assert (mover.node, _dialed(mover)) == ("2", ["1", "2"])
    mover.run(20_000)
    assert (mover.lost, mover.connected()) == (0, ["2", "3"])


def test_failover_skips_the_reserve_connection_if_it_leads_to_a_hung_node() -> None:
    mover = Mover(Cluster(5), "12345", DialSchedule()).hold()
    mover.hung = {"1", "2"}
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "3")


def test_reserve_connection_is_replaced_when_it_stops_responding() -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    mover.run(3 * IDLE_PERIOD_MS)
    assert (_dialed(mover), len(mover.sent(wire.ResumeRequest, "2"))) == (["1", "2"], 3)
    mover.hung = {"2"}
    mover.run(4 * IDLE_PERIOD_MS)
    assert (mover.lost, mover.connected()) == (0, ["1", "3"])


def test_unusable_reserve_connection_is_closed_and_retried_with_backoff() -> None:
    mover = Mover(Cluster(), ["1", "lb"], DialSchedule())
    mover.balanced = ["1"] * 9
    mover.hold().run(20_000)
    assert (mover.connected(), len(mover.cables)) == (["1"], 4)


def test_reserve_connection_is_closed_after_last_lease_is_released() -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    mover.core.campaigns.release(mover.held[0], "", mover.now)
    mover.run(10_000)
    assert (mover.connected(), _dialed(mover)) == (["1"], ["1", "2"])


def test_reserve_connections_in_one_process_are_opened_at_staggered_times() -> None:
    turns = DialSchedule()
    assert [turns.take(Instant(0, 0)) for _ in range(3)] == [0, TURN_MS, 2 * TURN_MS]
    assert turns.take(Instant(1_000, 1_000)) == 0
