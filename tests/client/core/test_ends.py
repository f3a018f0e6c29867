"""How leases end at a session core: released, dropped, or cancelled; and what is repeated until a majority answers."""

from typing import Any

import pytest

from leaderlease.client.core.campaign import Phase
from leaderlease.client.core.events import Lapsed, Replied
from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.session import of
from support.vouching import World, granted, lost

A = "a" * 32


@pytest.fixture
def world() -> World:
    return World()


def released(messages: list[Any]) -> list[str]:
    """Return the nonces that are released."""
    return [message.nonce for message in of(messages, wire.ReleaseRequest)]


def test_r6_h23_a_lost_lease_is_dropped_and_never_released(world: World) -> None:
    """The process was busy for too long: the timers run out, and the lock delay counts.

    Neither the end of the work nor the end of the validity releases it.
    """
    campaign = world.win("a")
    assert world.keepalive(2_500).dropped == (A,)
    assert campaign.phase is Phase.ENDING
    assert world.core.release(campaign, "", world.now) is None
    assert campaign.phase is Phase.ENDED
    assert world.core.outgoing == []
    other = world.win("b")
    assert world.keepalive(2_500).dropped == ("b" * 32,)
    world.after(600)
    assert other.phase is Phase.ENDED
    assert world.core.outgoing == []


def test_r6_what_the_node_has_ended_is_not_named_to_it(world: World) -> None:
    """It said "lost", and renews it no more."""
    campaign = world.win("a")
    world.hear(lost(world.node, campaign))
    assert campaign.phase is Phase.ENDING
    assert world.keepalive(10_000).dropped == ()


def test_r6_h23_a_lost_lease_that_moves_leaves_the_queue_and_is_dropped_there(world: World) -> None:
    """What the next node grants all the same is dropped as well: its work may still be ending."""
    campaign = world.win("a")
    world.core.close("cut", world.now)
    asked = of(world.connect(), wire.AcquireRequest)[0]
    world.now = type(world.now)(2_500.0, 2_500.0)
    world.core.tick(world.now)
    assert campaign.phase is Phase.ENDING
    messages, world.core.outgoing = world.core.outgoing, []
    assert [(m.request, m.is_final) for m in of(messages, wire.CancelRequest)] == [(asked.request, False)]
    assert [m.dropped for m in of(messages, wire.KeepAlive)] == [(A,)]
    assert world.hear(granted(world.node, asked)) == []
    assert world.keepalive(1_000).dropped == (A,)


def test_r6_h18_a_cancel_ends_its_nonce(world: World) -> None:
    """The node is told that it is final; whoever chose the nonce is told why it cannot ask again."""
    campaign, asked = world.want("a")
    world.core.abandon(campaign, world.now)
    (cancel,) = world.sent(wire.CancelRequest)
    assert (cancel.request, cancel.is_final) == (asked.request, True)
    with pytest.raises(ConfigError, match=f"{A}.*was cancelled"):
        world.core.campaign("shop/a", Holder("a", "", A), 3_000, False, world.now)
    assert released(world.hear(granted(world.node, asked))) == [A]


def test_r6_h35_a_cancel_after_a_lost_connection_ends_in_a_release(world: World) -> None:
    """The first node may have granted it unheard, so the second is asked to release whatever there is."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    world.connect()
    world.core.abandon(campaign, world.now)
    messages, world.core.outgoing = world.core.outgoing, []
    assert [type(message) for message in messages] == [wire.CancelRequest, wire.ReleaseRequest]
    world.core.close("cut", world.now)
    assert released(world.connect()) == [A], "nobody has answered yet"


def test_r6_h35_a_cancel_without_a_connection_ends_in_a_release(world: World) -> None:
    """As soon as there is one; a request that no node has seen needs none."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    unseen = world.core.campaign("shop/b", Holder("b", "", "b" * 32), 3_000, False, world.now)
    for one in (campaign, unseen):
        world.core.abandon(one, world.now)
    assert released(world.connect()) == [A]


def test_r6_h35_a_refusal_after_a_lost_connection_ends_in_a_release(world: World) -> None:
    """Denied by the second node, while the first may still grant it; the nonce is in use until that is settled."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    asked = of(world.connect(), wire.AcquireRequest)[0]
    (release,) = world.hear(wire.Denied(asked.request, campaign.name, None, 1, None))
    assert (campaign.phase, release.nonce, release.is_holder) == (Phase.ENDED, A, True)
    with pytest.raises(ConfigError, match="in use"):
        world.core.campaign("shop/a", campaign.holder, 3_000, False, world.now)
    world.hear(wire.Failed(release.request, "not_holder", "the lease is not held with this nonce"))
    world.core.campaign("shop/a", campaign.holder, 3_000, False, world.now)


def test_r6_h35_a_cancel_that_the_node_may_not_have_read_is_followed_by_a_release(world: World) -> None:
    """The connection was lost right after it; an answer to a later message shows that it was read."""
    first, _ = world.want("a")
    world.core.abandon(first, world.now)
    world.core.outgoing.clear()
    world.hear(world.node.kept(world.keepalive(10_000)))
    second, _ = world.want("b")
    world.core.abandon(second, world.now)
    world.core.close("cut", world.now)
    assert released(world.connect()) == ["b" * 32]


def test_r6_h35_a_release_does_not_wait_for_the_hello_of_a_node(world: World) -> None:
    """The node is slow to answer, and this process is about to end: what it has sent is read all the same."""
    campaign = world.win("a")
    world.core.close("cut", world.now)
    world.core.release(campaign, "", world.now)
    for _ in range(2):
        world.core.open(world.now)
        hello, release = world.core.outgoing
        assert (type(hello), release.nonce) == (wire.Hello, A)
        world.core.close("no hello", world.now)
    assert released(world.connect()) == [A]


def test_a_release_by_nonce_is_the_holders_while_this_session_may_have_work_under_it(world: World) -> None:
    """Held, or lost and its validity runs: whoever else names a nonce ends no timer."""
    campaign = world.win("a")
    assert world.core.owns_nonce(A, world.now)
    assert not world.core.owns_nonce("b" * 32, world.now)
    world.keepalive(2_500)
    assert campaign.phase is Phase.ENDING
    assert world.core.owns_nonce(A, world.now)
    world.after(600)
    assert not world.core.owns_nonce(A, world.now)


def test_r6_h35_a_cancel_after_an_unknown_outcome_ends_in_a_release(world: World) -> None:
    """The node did not reach a majority in time, and the lease may be granted all the same."""
    campaign, asked = world.want("a")
    world.hear(wire.Failed(asked.request, "unknown", "no majority answered in time"))
    world.core.abandon(campaign, world.now)
    (release,) = world.sent(wire.ReleaseRequest)
    assert (release.name, release.nonce) == (campaign.name, A)
    world.hear(wire.Done(release.request, 1))
    assert world.told(Replied) == [], "nobody waits for it"


def test_who_was_never_granted_anything_releases_nothing(world: World) -> None:
    """A plain no, to a first request on a good connection."""
    campaign, asked = world.want("a")
    assert world.hear(wire.Denied(asked.request, campaign.name, None, 1, None)) == []
    assert campaign.phase is Phase.ENDED


def test_r6_h23_a_grant_that_comes_after_the_end_of_a_lost_lease_is_dropped(world: World) -> None:
    """It goes on with the term that was lost, so that its timers run out, and the lock delay counts."""
    campaign = world.win("a")
    world.cut()
    asked = of(world.connect(), wire.AcquireRequest)[0]
    world.after(3_000)
    world.after(0)
    assert campaign.phase is Phase.ENDED
    assert world.hear(granted(world.node, asked)) == []
    assert world.keepalive(0).dropped == (A,)


def test_a_client_that_ends_loses_what_time_ends(world: World) -> None:
    """A lock without an end stays held."""
    timed, lock = world.win("b"), world.hold(None)
    world.core.give_up("the client was closed", world.now)
    world.sent()
    assert [(lapsed.campaign, lapsed.reason) for lapsed in world.told(Lapsed)] == [(timed, "the client was closed")]
    assert lock.phase is Phase.HELD


def test_the_same_release_is_kept_once(world: World) -> None:
    """Whoever repeats it while no majority answers."""
    for _ in range(5):
        request = world.core.ask(wire.ReleaseRequest(0, "shop/a", A), is_repeatable=True)
        world.core.drop(request)
    world.cut()
    assert released(world.connect()) == [A]


def test_a_release_for_somebody_else_is_not_kept(world: World) -> None:
    """Its caller has given up, and its holder goes on."""
    request = world.core.ask(wire.ReleaseRequest(0, "shop/a", A, is_holder=False), is_repeatable=True)
    world.core.drop(request)
    world.cut()
    assert released(world.connect()) == []


def test_only_the_unready_campaign_says_so_on_every_connection(world: World) -> None:
    for nonce, is_ready in ((A, False), ("b" * 32, True)):
        world.core.campaign("shop/billing", Holder("alice", "", nonce), 3_000, True, world.now, is_ready=is_ready)
    first = world.sent(wire.AcquireRequest)
    hello = world.core.hello
    world.core.close("cut", world.now)
    world.core.open(world.now)
    world.core.receive(hello, world.now)
    for requests in (first, world.sent(wire.AcquireRequest)):
        assert [request.is_unready for request in requests] == [True, False]
