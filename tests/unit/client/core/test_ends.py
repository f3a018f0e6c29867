"""How the session core releases, drops and cancels leases, and which requests it retries until a majority replies."""

from typing import Any

import pytest

from leaderlease.client.core.campaign import Phase
from leaderlease.client.core.events import Lapsed, Replied
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import HELLO
from support.session import of
from support.vouching import World, granted, lost

A = "a" * 32


@pytest.fixture
def world() -> World:
    return World()


def released(messages: list[Any]) -> list[str]:
    """Return the nonces of all release requests in ``messages``."""
    return [message.nonce for message in of(messages, wire.ReleaseRequest)]


def test_r6_h23_lost_lease_is_left_to_expire_instead_of_released(world: World) -> None:
    """The process stalls and loses the lease. The lease must expire at the nodes, so that the lock delay applies.

    The client sends no release request, either when its work finishes or when the lease's validity expires.
    """
    campaign = world.win("a")
    assert world.keepalive(2_500).dropped == (A,)
    assert campaign.phase is Phase.ENDING
    assert world.core.campaigns.release(campaign, "", world.now) is None
    assert campaign.phase is Phase.ENDED
    assert world.core.exchange.outgoing == []
    other = world.win("b")
    assert world.keepalive(2_500).dropped == ("b" * 32,)
    world.after(600)
    assert other.phase is Phase.ENDED
    assert world.core.exchange.outgoing == []


def test_r6_keepalive_does_not_mention_a_lease_that_the_node_reported_as_lost(world: World) -> None:
    """The node has already stopped renewing the lease."""
    campaign = world.win("a")
    world.hear(lost(world.node, campaign))
    assert campaign.phase is Phase.ENDING
    assert world.keepalive(10_000).dropped == ()


def test_r6_h23_lease_lost_during_failover_is_left_to_expire(world: World) -> None:
    """If the new node grants the lease anyway, the client again asks the node to stop renewing the lease.

    The client must not release the lease, because the application's work may still be running.
    """
    campaign = world.win("a")
    world.core.close("cut", world.now)
    asked = of(world.connect(), wire.AcquireRequest)[0]
    world.now = type(world.now)(2_500.0, 2_500.0)
    world.core.tick(world.now)
    assert campaign.phase is Phase.ENDING
    messages, world.core.exchange.outgoing = world.core.exchange.outgoing, []
    assert [(m.request, m.is_final) for m in of(messages, wire.CancelRequest)] == [(asked.request, False)]
    assert [m.dropped for m in of(messages, wire.KeepAlive)] == [(A,)]
    assert world.hear(granted(world.node, asked)) == []
    assert world.keepalive(1_000).dropped == (A,)


def test_r6_h18_cancellation_is_final_and_a_later_grant_is_released(world: World) -> None:
    campaign, asked = world.want("a")
    world.core.campaigns.abandon(campaign, world.now)
    (cancel,) = world.sent(wire.CancelRequest)
    assert (cancel.request, cancel.is_final) == (asked.request, True)
    assert released(world.hear(granted(world.node, asked))) == [A]


def test_r6_h35_client_sends_a_release_if_an_acquire_is_cancelled_after_a_reconnect(world: World) -> None:
    """The node that the client was previously connected to may have granted the lease, and the reply may be lost."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    world.connect()
    world.core.campaigns.abandon(campaign, world.now)
    messages, world.core.exchange.outgoing = world.core.exchange.outgoing, []
    assert [type(message) for message in messages] == [wire.CancelRequest, wire.ReleaseRequest]
    world.core.close("cut", world.now)
    assert released(world.connect()) == [A], "the release is retried until a node replies"


def test_r6_h35_client_sends_a_release_on_reconnect_if_an_acquire_was_cancelled_offline(world: World) -> None:
    """No release request is needed if the acquire request was never sent to a node."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    unseen = world.core.campaigns.start("shop/b", Holder("b", "", "b" * 32), 3_000, False, world.now)
    for one in (campaign, unseen):
        world.core.campaigns.abandon(one, world.now)
    assert released(world.connect()) == [A]


def test_r6_h35_client_sends_a_release_if_an_acquire_is_denied_after_a_reconnect(world: World) -> None:
    """The node that the client was previously connected to may still grant the lease."""
    campaign, _ = world.want("a")
    world.core.close("cut", world.now)
    asked = of(world.connect(), wire.AcquireRequest)[0]
    (release,) = world.hear(wire.Denied(asked.request, campaign.name, None, 1, None))
    assert (campaign.phase, release.nonce, release.is_holder) == (Phase.ENDED, A, True)


def test_r6_h35_client_sends_a_release_on_reconnect_if_its_cancellation_may_have_been_lost(world: World) -> None:
    campaign, _ = world.want("a")
    world.core.campaigns.abandon(campaign, world.now)
    world.core.close("cut", world.now)
    assert released(world.connect()) == [A]


@pytest.mark.parametrize("is_late", [False, True], ids=["granted before the expiry", "granted after the expiry"])
def test_h23_lost_lease_is_not_released_at_a_node_that_has_answered_no_keepalive_yet(
    world: World, is_late: bool
) -> None:
    """A release would skip the lock delay."""
    campaign = world.win("a")
    world.core.close("cut", world.now)
    world.core.open(world.now)
    (asked,) = of(world.hear(HELLO), wire.AcquireRequest)
    world.core.campaigns.drop(campaign, world.now)
    sent = world.sent()
    for grant_comes in (not is_late, is_late):
        sent += world.hear(granted(world.node, asked)) if grant_comes else world.after(campaign.due_ms(world.now))
    assert (campaign.phase, released(sent)) == (Phase.ENDED, [])


def test_cancelled_requests_with_resumed_nonces_do_not_use_up_the_leases_of_a_client(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.client.core.campaigns.CANCELLED_MAX", 1)
    for letter in "abc":
        campaign, _ = world.want(letter)
        campaign.is_resumed = True
        world.core.campaigns.abandon(campaign, world.now)
        world.sent()
    assert list(world.core.campaigns.by_nonce) == ["c" * 32]


def test_r6_h35_release_request_is_sent_without_waiting_for_handshake_reply(world: World) -> None:
    """Sending the request immediately lets a slow node read it even after the client process has exited."""
    campaign = world.win("a")
    world.core.close("cut", world.now)
    world.core.campaigns.release(campaign, "", world.now)
    for _ in range(2):
        world.core.open(world.now)
        hello, release = world.core.exchange.outgoing
        assert (type(hello), release.nonce) == (wire.Hello, A)
        world.core.close("no hello", world.now)
    assert released(world.connect()) == [A]


def test_session_owns_the_nonce_of_a_lost_lease_until_the_lease_expires(world: World) -> None:
    """Ownership matters because only a release by the holder stops the nodes' expiry timers."""
    campaign = world.win("a")
    assert world.core.campaigns.owns_nonce(A, world.now)
    assert not world.core.campaigns.owns_nonce("b" * 32, world.now)
    world.keepalive(2_500)
    assert campaign.phase is Phase.ENDING
    assert world.core.campaigns.owns_nonce(A, world.now)
    world.after(600)
    assert not world.core.campaigns.owns_nonce(A, world.now)


def test_r6_h35_client_sends_a_release_if_a_cancelled_acquire_may_have_succeeded(world: World) -> None:
    """The node did not reach a majority in time, but the lease may still be granted."""
    campaign, asked = world.want("a")
    world.hear(wire.Failed(asked.request, "unknown", "no majority answered in time"))
    world.core.campaigns.abandon(campaign, world.now)
    (release,) = world.sent(wire.ReleaseRequest)
    assert (release.name, release.nonce) == (campaign.name, A)
    world.hear(wire.Done(release.request, 1))
    assert world.told(Replied) == [], "no caller is waiting for the reply"


def test_no_release_request_is_sent_when_first_acquire_attempt_is_denied(world: World) -> None:
    campaign, asked = world.want("a")
    assert world.hear(wire.Denied(asked.request, campaign.name, None, 1, None)) == []
    assert campaign.phase is Phase.ENDED


def test_r6_h23_late_grant_of_lost_lease_is_left_to_expire(world: World) -> None:
    """The grant is for the term that was already lost. That term must expire so that the lock delay applies."""
    campaign = world.win("a")
    world.cut()
    asked = of(world.connect(), wire.AcquireRequest)[0]
    world.after(3_000)
    world.after(0)
    assert campaign.phase is Phase.ENDED
    assert world.hear(granted(world.node, asked)) == []
    assert world.keepalive(0).dropped == (A,)


def test_client_gives_up_its_leases_but_not_its_permanent_locks_when_it_is_closed(world: World) -> None:
    timed, lock = world.win("b"), world.hold(None)
    world.core.campaigns.give_up("the client was closed", world.now)
    world.sent()
    assert [(lapsed.campaign, lapsed.reason) for lapsed in world.told(Lapsed)] == [(timed, "the client was closed")]
    assert lock.phase is Phase.HELD


def test_duplicate_release_requests_are_merged_into_one_on_reconnect(world: World) -> None:
    for _ in range(5):
        request = world.core.exchange.ask(wire.ReleaseRequest(0, "shop/a", A), world.now)
        world.core.exchange.drop(request)
    world.cut()
    assert released(world.connect()) == [A]


def test_abandoned_request_to_release_the_lease_of_another_client_is_not_resent(world: World) -> None:
    """The caller has stopped waiting, and the holder is still using the lease."""
    request = world.core.exchange.ask(wire.ReleaseRequest(0, "shop/a", A, is_holder=False), world.now)
    world.core.exchange.drop(request)
    world.cut()
    assert released(world.connect()) == []


def test_acquire_requests_state_whether_the_candidate_is_ready(world: World) -> None:
    for nonce, is_ready in ((A, False), ("b" * 32, True)):
        world.core.campaigns.start(
            "shop/billing", Holder("alice", "", nonce), 3_000, True, world.now, is_ready=is_ready
        )
    first = world.sent(wire.AcquireRequest)
    hello = world.core.exchange.hello
    world.core.close("cut", world.now)
    world.core.open(world.now)
    world.core.receive(hello, world.now)
    for requests in (first, world.sent(wire.AcquireRequest)):
        assert [request.is_unready for request in requests] == [True, False]
