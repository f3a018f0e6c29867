"""Tests for the keepalives that a client sends early, so that its node can gather them without costing margin."""

import pytest

from leaderlease.client.core.campaign import Campaign
from leaderlease.wire.session import KeepAlive, KeptAlive
from support.session import World, of


def _asked(gather_ms: int = 20, duration_ms: int = 3_000) -> tuple[World, Campaign]:
    """Return a holder that has just been asked to send early."""
    world = World()
    campaign = world.hold(duration_ms)
    (first,) = world.after(duration_ms / 3)
    assert first.early_ms == 0
    world.hear(KeptAlive(first.seq, 1, gather_ms=gather_ms))
    return world, campaign


@pytest.mark.parametrize(
    ("gather_ms", "duration_ms", "early_ms"),
    [(20, 3_000, 20), (0, 3_000, 0), (-9, 3_000, 0), (20, 600, 8), (900, 3_000, 40)],
)
def test_node_may_keep_a_keepalive_only_until_it_is_due(gather_ms: int, duration_ms: int, early_ms: int) -> None:
    world, _ = _asked(gather_ms, duration_ms)
    assert world.after(duration_ms / 3 - early_ms - 1) == []
    assert world.core.due_ms(world.now) == 1
    assert [one.early_ms for one in world.after(1)] == [early_ms]


@pytest.mark.parametrize(("after_ms", "early_ms"), [(994.5, 5), (1_000, 0), (1_200, 0)])
def test_client_that_wakes_late_offers_only_the_time_that_is_left(after_ms: float, early_ms: int) -> None:
    world, _ = _asked()
    assert [one.early_ms for one in world.after(after_ms)] == [early_ms]


def test_no_keepalive_may_be_kept_while_a_call_waits_for_a_renewal() -> None:
    world, campaign = _asked()
    world.core.campaigns.confirm(campaign)
    assert [one.early_ms for one in of(world.after(0) + world.after(980), KeepAlive)] == [0, 0]


def test_answer_to_a_probe_may_not_be_kept() -> None:
    world, _ = _asked()
    assert [one.early_ms for one in world.hear(KeptAlive(0, 0, asks=True))] == [0]
