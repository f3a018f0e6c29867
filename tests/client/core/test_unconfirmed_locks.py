"""Client behavior while a recovered quorum awaits an administrator's confirmation to grant permanent locks (F8)."""

import pytest

from leaderlease.client.core.events import Blocked, Won
from leaderlease.client.core.greeting import unsendable
from leaderlease.wire import session as wire
from support.session import World, granted


def test_blocked_lock_request_stays_pending_and_reason_is_reported_once() -> None:
    world = World()
    campaign, asked = world.ask(None)
    for _ in range(2):
        world.hear(wire.Waits(asked.request, "confirm the era"))
    assert world.told(Blocked) == [Blocked(campaign, "confirm the era")]
    world.hear(granted(asked))
    assert world.told(Won) == [Won(campaign)]


@pytest.mark.parametrize("is_cut", [False, True], ids=["confirmed", "disconnected"])
def test_lock_request_is_no_longer_marked_blocked_once_locks_are_unblocked_or_client_disconnects(is_cut: bool) -> None:
    world = World()
    campaign, asked = world.ask(None)
    world.hear(wire.Waits(asked.request, "confirm the era"))
    if is_cut:
        world.cut()
    else:
        world.hear(wire.Waits(asked.request, ""))
    assert (campaign.obstacle, len(world.told(Blocked))) == ("", 1)


def test_confirm_locks_request_is_not_sent_to_node_of_older_version() -> None:
    request = wire.ConfirmLocksRequest(1, 1)
    assert "upgrade" in unsendable(request, wire.Hello("node", 1, 1, level=wire.LOCKS_LEVEL - 1))
    assert unsendable(request, wire.own_hello("node")) == ""
