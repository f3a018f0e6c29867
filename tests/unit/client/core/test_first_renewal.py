"""A new holder has as much time to complete its first renewal as any later renewal (S14)."""

import pytest

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.events import Rejected, StepDown, Won
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire import session as wire
from support.session import ALICE, BOB, NAME, World, granted, of

TERM = 7


def _declared(asked: wire.AcquireRequest, term: int = TERM) -> wire.Granted:
    """Return a grant for a 1 s lease with a retry period of 167 ms and a renew deadline of 667 ms."""
    return wire.Granted(asked.request, NAME, ALICE.nonce, term, 1_000, asked.seq, 1, 667, 167)


def _granted_after(world: World, age_ms: float, *, is_waiting: bool = True) -> Campaign:
    campaign, asked = world.ask(0, is_waiting)
    world.pause(age_ms)
    world.hear(_declared(asked))
    return campaign


def _next_request(world: World, after_ms: float = 0) -> wire.AcquireRequest:
    (request,) = of(world.after(after_ms), wire.AcquireRequest)
    return request


def test_grant_is_used_immediately_if_renewal_is_not_yet_due() -> None:
    assert _granted_after(World(), 167).phase is Phase.HELD


@pytest.mark.parametrize("age_ms", [170, 660, 900])
def test_client_requests_the_same_term_again_if_a_grant_arrives_late(age_ms: float) -> None:
    """A grant can be old on arrival, because its validity is measured from an earlier message of the client.

    A candidate that does not know the declared lease duration sends a keepalive only once a second.
    """
    world = World()
    campaign = _granted_after(world, age_ms)
    assert not world.told(Won)
    again = _next_request(world)
    assert again.term == TERM
    world.hear(_declared(again))
    assert (campaign.term, campaign.remaining_ms(world.now)) == (TERM, validity_ms(1_000))


def test_candidate_acquires_lease_on_slow_network() -> None:
    world = World()
    campaign = _granted_after(world, 200)
    again = _next_request(world)
    world.pause(200)
    world.hear(_declared(again))
    assert campaign.phase is Phase.HELD


def test_client_repeats_its_request_without_backoff_if_a_grant_arrives_late() -> None:
    world = World()
    _, asked = world.ask(0)
    for _ in range(3):
        world.hear(wire.Failed(asked.request, "quorum", "1 of 3 nodes answers"))
        asked = _next_request(world, 100)
    world.pause(200)
    world.hear(_declared(asked))
    assert _next_request(world).term == TERM


@pytest.mark.parametrize("is_waiting", [True, False])
def test_candidate_requests_a_new_term_if_a_delayed_grant_is_no_longer_valid(is_waiting: bool) -> None:
    world = World()
    _granted_after(world, 200, is_waiting=is_waiting)
    world.hear(wire.Denied(_next_request(world).request, NAME, None, TERM + 1, None))
    assert not world.told(Rejected)
    assert _next_request(world, 100).term == 0


@pytest.mark.parametrize("successor", ["bob", ""])
@pytest.mark.parametrize("moves", [False, True])
def test_client_defers_a_request_to_step_down_until_it_has_become_leader(successor: str, moves: bool) -> None:
    """The node has already acknowledged the step-down request to its sender and will not deliver it again."""
    world = World()
    campaign = _granted_after(world, 200)
    again = _next_request(world)
    world.hear(wire.StepDownRequested(NAME, ALICE.nonce, successor))
    if moves:
        world.cut()
        (again,) = of(world.connect(), wire.AcquireRequest)
    assert not world.told(StepDown)
    world.hear(_declared(again))
    assert world.told(Won)
    assert [asked.successor for asked in world.told(StepDown)] == [successor]
    assert campaign.successor == successor


def test_deferred_request_to_step_down_does_not_apply_to_a_later_term() -> None:
    world = World()
    campaign = _granted_after(world, 200)
    again = _next_request(world)
    world.hear(wire.StepDownRequested(NAME, ALICE.nonce, "bob"))
    world.hear(wire.Denied(again.request, NAME, None, TERM + 1, None))
    world.hear(_declared(_next_request(world, 100), TERM + 2))
    assert (campaign.term, campaign.successor, world.told(StepDown)) == (TERM + 2, "", [])


def test_keepalive_sent_while_awaiting_grant_does_not_postpone_first_renewal() -> None:
    world = World()
    world.ask(holder=BOB)
    world.pause(400)
    _, asked = world.ask()
    (keepalive,) = of(world.after(600), wire.KeepAlive)
    world.hear(wire.KeptAlive(keepalive.seq, 0))
    world.hear(granted(asked))
    assert world.core.due_ms(world.now) == pytest.approx(400)
    assert of(world.after(400), wire.KeepAlive)


def test_keepalive_sent_during_failover_does_not_postpone_the_first_renewal() -> None:
    world = World()
    world.hold()
    world.cut()
    (again,) = of(world.connect(), wire.AcquireRequest)
    (keepalive,) = of(world.after(1_000), wire.KeepAlive)
    world.hear(wire.KeptAlive(keepalive.seq, 0))
    world.hear(granted(again))
    assert of(world.after(0), wire.KeepAlive)
