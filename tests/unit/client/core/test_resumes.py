"""How the session core renews its leases on a new connection until keepalives cover them (S11)."""

from itertools import count

import pytest

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.resumes import LEASE_BYTES, Resumes
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire import session as wire
from support.session import of
from support.vouching import World

PERIOD_MS = 1_000


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    """Return a simulated client that moves its leases to a new connection one at a time."""
    monkeypatch.setattr("leaderlease.client.core.campaigns.MOVING_MAX", 1)
    return World()


@pytest.fixture
def held(world: World) -> list[Campaign]:
    """Return two leases whose connection was lost 100 ms after their grant."""
    campaigns = [world.win("a"), world.win("b")]
    world.pause(100)
    world.cut()
    return campaigns


def test_r6_client_requests_leases_one_by_one_if_the_node_refuses_to_resume_them(
    world: World, held: list[Campaign]
) -> None:
    (resume,) = of(world.connect(), wire.ResumeRequest)
    (asked,) = world.hear(wire.Failed(resume.request, "refused", "not allowed"))
    assert world.left(*held) == [validity_ms(3_000) - 100] * 2
    assert asked.name == held[1].name


@pytest.mark.usefixtures("held")
def test_client_resends_an_unanswered_request_to_resume_its_leases(world: World) -> None:
    world.connect()
    assert world.after(PERIOD_MS - 0.5) == []
    (keepalive,) = world.hear(wire.KeptAlive(0, 0, asks=True))
    world.hear(world.kept(keepalive))
    assert (world.core.due_ms(world.now), world.core.failover_policy.reason_to_leave(world.now)) == (0.5, "")
    assert of(world.after(0.5), wire.ResumeRequest)
    assert world.core.failover_policy.reason_to_leave(world.now)


@pytest.mark.parametrize("is_released", [False, True], ids=["denied", "released"])
def test_released_or_denied_lease_does_not_stop_the_client_from_reacquiring_the_next_one(
    world: World, held: list[Campaign], is_released: bool
) -> None:
    (asked,) = of(world.connect(), wire.AcquireRequest)
    if is_released:
        answer = wire.Done(world.core.campaigns.release(held[0], "", world.now).id)
    else:
        answer = wire.Denied(asked.request, asked.name, None, 2, None)
    assert [one.name for one in of(world.hear(answer), wire.AcquireRequest)] == [held[1].name]


def test_request_to_resume_leases_is_split_if_it_exceeds_the_size_limit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaderlease.client.core.resumes.REQUEST_BYTES_MAX", 2 * (len("shop/a") + LEASE_BYTES))
    resumes, next_request = Resumes(), count(1).__next__
    assert resumes.renewed is None
    requests = resumes.requests([world.win(letter) for letter in "abcde"], 1, world.now, next_request)
    assert [len(request.leases) for request in requests] == [2, 2, 1]
    for request, failed in zip(requests, [("shop/a",), ("shop/d",), ()], strict=True):
        resumes.answered(wire.Resumed(request.request, True, failed))
    assert (resumes.renewed, resumes.failed) == (3, 2)
    resumes.stop()
    assert (resumes.renewed, resumes.failed, resumes.is_repeating) == (None, 0, False)
