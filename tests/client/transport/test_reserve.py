"""The idle connection that a holder with TLS keeps at another node (S11)."""

import pytest

from leaderlease.client.core.clock import Instant
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.client.transport.reserve import TURN_MS, DialSchedule
from leaderlease.wire import session as wire
from support.moving import Mover
from support.nodes import Cluster


def _dialed(mover: Mover) -> list[str]:
    return [cable.node for cable in mover.cables]


@pytest.mark.parametrize("fault", ["killed", "hung"])
def test_a_holder_moves_without_a_new_connection_and_opens_the_next_one_later(fault: str) -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    assert mover.connected() == ["1", "2"]
    mover.kill("1") if fault == "killed" else mover.hung.add("1")
    mover.run(1_500)
    assert (mover.node, _dialed(mover)) == ("2", ["1", "2"])
    mover.run(20_000)
    assert (mover.lost, mover.connected()) == (0, ["2", "3"])


def test_a_holder_passes_a_reserve_that_has_failed_with_its_node() -> None:
    mover = Mover(Cluster(5), "12345", DialSchedule()).hold()
    mover.hung = {"1", "2"}
    mover.run(3_000)
    assert (mover.lost, mover.node) == (0, "3")


def test_the_reserve_is_kept_alive_and_replaced_when_it_is_silent() -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    mover.run(3 * IDLE_PERIOD_MS)
    assert (_dialed(mover), len(mover.sent(wire.ResumeRequest, "2"))) == (["1", "2"], 3)
    mover.hung = {"2"}
    mover.run(4 * IDLE_PERIOD_MS)
    assert (mover.lost, mover.connected()) == (0, ["1", "3"])


@pytest.mark.parametrize("why", ["same member", "earlier release"])
def test_a_node_that_is_of_no_use_is_not_kept_and_is_tried_less_and_less_often(why: str) -> None:
    mover = Mover(Cluster(), ["1", "lb"], DialSchedule())
    mover.balanced, mover.level = (["1"] * 9, wire.LEVEL) if why == "same member" else (["2"] * 9, 3)
    mover.hold().run(20_000)
    assert (mover.connected(), len(mover.cables)) == (["1"], 4)


def test_a_client_that_holds_nothing_keeps_no_reserve() -> None:
    mover = Mover(Cluster(), turns=DialSchedule()).hold()
    mover.core.release(mover.held[0], "", mover.now)
    mover.run(10_000)
    assert (mover.connected(), _dialed(mover)) == (["1"], ["1", "2"])


def test_the_sessions_of_a_process_take_turns() -> None:
    turns = DialSchedule()
    assert [turns.take(Instant(0, 0)) for _ in range(3)] == [0, TURN_MS, 2 * TURN_MS]
    assert turns.take(Instant(1_000, 1_000)) == 0
