"""Without a crash, no lease stays held for a client that has released it or given it up, and no call is stuck."""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.exchange import UNSEEN_RELEASES_MAX
from leaderlease.client.core.release_retries import PAUSE_FIRST_MS
from leaderlease.node.engine.lease.events import LeaseExpired, ReleaseQueued
from leaderlease.node.engine.lease.releases import VACATE_PAUSE_MS
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, Prepare, Promise, Release
from leaderlease.wire import session as wire
from support import session
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, ask_and_fall_silent, holding, lease_at, of_kind, reacquire
from support.programs import Program, run

LONG_MS = 600_000
CAROL = Holder("carol", "", "c" * 32)
DAVE = Holder("dave", "", "d" * 32)


def is_granted_at(cluster: Cluster, member: int) -> bool:
    """Return whether a node grants the lease at once to a candidate that does not wait."""
    carol = cluster[member].client()
    carol.acquire(CAROL, is_waiting=False)
    cluster.run(1_000)
    (answer,) = carol.inbox
    return type(answer) is wire.Granted


def win_after_a_move(cluster: Cluster) -> tuple[Program, Campaign, Callable[[], None]]:
    """Return a client that holds the lease through node 2, and a call that delivers its earlier request to node 1."""
    alice = Program(cluster, 1)
    left = alice.link
    campaign = alice.core.campaigns.start(NAME, ALICE, LONG_MS, True, alice.now)
    (request,) = session.of(alice.core.exchange.outgoing, wire.AcquireRequest)
    alice.connect(2)
    run(cluster, 100, alice)
    assert alice.won
    return alice, campaign, lambda: left.tell(request)


def release(cluster: Cluster, alice: Program, campaign: Campaign) -> None:
    alice.core.campaigns.release(campaign, "", alice.now)
    run(cluster, 100, alice)


def is_freed_by_the_client(cluster: Cluster, alice: Program) -> bool:
    """Check that a majority guards the lease, and return whether it is free after the next release of its client."""
    cluster.run(50)
    assert all(cluster[member].holder() == ALICE.name and cluster[member].is_live() for member in (1, 3))
    run(cluster, PAUSE_FIRST_MS, alice)
    return is_granted_at(cluster, 3)


def test_s5_term_that_a_left_request_writes_again_after_its_release_is_released_again() -> None:
    cluster = Cluster()
    alice, campaign, deliver_left_request = win_after_a_move(cluster)
    cluster.holds = of_kind(Accept, source="1")
    deliver_left_request()
    cluster.run(10)
    release(cluster, alice, campaign)
    cluster.let_through()
    assert is_freed_by_the_client(cluster, alice)


def test_s5_further_term_that_a_left_request_wins_after_the_release_is_released() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Prepare, Accept, Chosen, Release, target="1")
    alice, campaign, deliver_left_request = win_after_a_move(cluster)
    release(cluster, alice, campaign)
    holding(cluster, 3, who=BOB).release(BOB)
    deliver_left_request()
    cluster.run(50)
    cluster.let_through()
    assert is_freed_by_the_client(cluster, alice)


def test_s5_term_that_the_former_node_of_a_holder_writes_again_after_its_release_is_released_again() -> None:
    cluster = Cluster()
    alice = Program(cluster, 1)
    campaign = alice.want(ALICE, duration_ms=LONG_MS)
    run(cluster, 100, alice)
    alice.connect(2)
    run(cluster, 100, alice)
    cluster.holds = of_kind(Accept, source="1")
    reacquire(cluster, 1)
    cluster.run(10)
    release(cluster, alice, campaign)
    cluster.let_through()
    assert is_freed_by_the_client(cluster, alice)


@pytest.mark.parametrize(
    ("has_moved", "is_resumed", "count"), [(True, False, 1), (True, True, 0), (False, False, 0)], ids=str
)
def test_s20_holder_releases_again_only_its_own_nonce_and_only_after_a_move(
    has_moved: bool, is_resumed: bool, count: int
) -> None:
    world = session.World()
    campaign = world.hold(LONG_MS)
    campaign.is_resumed = is_resumed
    if has_moved:
        world.cut()
        world.connect()
    assert not session.of(world.after(2 * PAUSE_FIRST_MS), wire.ReleaseRequest), "the holder still works"
    world.core.campaigns.release(campaign, "", world.now)
    (first,) = world.sent(wire.ReleaseRequest)
    world.hear(wire.Failed(first.request, "not_holder", ""))
    assert len(session.of(world.after(PAUSE_FIRST_MS), wire.ReleaseRequest)) == count


@pytest.mark.parametrize("held_back", [Promise, Accept])
@pytest.mark.parametrize("is_released", [False, True])
def test_s5_cancel_that_crosses_its_grant_also_ends_the_next_ballot_of_that_grant(
    held_back: type, is_released: bool
) -> None:
    """A member has refused a renewal, so the node is proposing the lease again when the cancel arrives."""
    cluster = Cluster()
    alice = holding(cluster, 1, LONG_MS)
    (grant,) = alice.got(wire.Granted)
    cluster.holds = of_kind(held_back)
    reacquire(cluster, 1)
    cluster.run()
    alice.tell(wire.CancelRequest(grant.request, True))
    if is_released:
        alice.release(ALICE)
    cluster.run()
    cluster.let_through()
    cluster.run()
    assert is_granted_at(cluster, 3)


@pytest.mark.parametrize("held_back", [Promise, Accept])
def test_s5_release_over_a_new_connection_also_ends_the_next_ballot_of_its_grant(held_back: type) -> None:
    cluster = Cluster()
    alice = holding(cluster, 1, LONG_MS)
    cluster.holds = of_kind(held_back)
    reacquire(cluster, 1)
    cluster.run()
    alice.cut()
    cluster[1].client().release(ALICE)
    cluster.run()
    cluster.let_through()
    cluster.run()
    assert is_granted_at(cluster, 3)


def move_with_backlog() -> tuple[session.World, list[wire.ReleaseRequest]]:
    """Move a client that has many further releases pending, and the first release of Bob's nonce after them."""
    world = session.World()
    campaigns = world.core.campaigns
    for number in range(3 * UNSEEN_RELEASES_MAX):
        world.core.exchange.release_retries.add(f"shop/{number}", f"{number:032x}", world.now)
    world.after(PAUSE_FIRST_MS)
    campaigns.abandon(world.ask(holder=BOB)[0], world.now)
    world.cut()
    return world, session.of(world.connect(), wire.ReleaseRequest)


def test_s5_first_release_of_a_nonce_passes_the_further_releases_of_others() -> None:
    world, under_way = move_with_backlog()
    answer = wire.Failed(under_way[0].request, "not_holder", "")
    assert [one.nonce for one in session.of(world.hear(answer), wire.ReleaseRequest)] == [BOB.nonce]


def test_s17_call_does_not_wait_for_a_further_release_that_is_held_back() -> None:
    world, under_way = move_with_backlog()
    name = f"shop/{2 * UNSEEN_RELEASES_MAX}"
    assert name not in {one.name for one in under_way}
    world.core.campaigns.start(name, CAROL, LONG_MS, False, world.now)
    assert [one.name for one in world.sent(wire.AcquireRequest)] == [name]


def test_s5_try_is_not_denied_for_a_nonce_whose_release_its_client_holds_back() -> None:
    world, _ = move_with_backlog()
    name = f"shop/{2 * UNSEEN_RELEASES_MAX}"
    campaign = world.core.campaigns.start(name, CAROL, LONG_MS, False, world.now)
    (first,) = world.sent(wire.AcquireRequest)
    (own,) = session.of(world.hear(wire.Denied(first.request, name, DAVE, 1, LONG_MS)), wire.ReleaseRequest)
    assert (own.name, campaign.phase) == (name, Phase.WANTED)
    (second,) = session.of(world.hear(wire.Failed(own.request, "not_holder", "")), wire.AcquireRequest)
    world.hear(wire.Denied(second.request, name, DAVE, 1, LONG_MS))
    assert campaign.phase is Phase.ENDED


def test_s5_many_released_nonces_leave_room_for_one_that_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.client.core.campaigns.RELEASED_MAX", 0)
    world = session.World()
    held, wanted = world.hold(LONG_MS), world.ask(holder=BOB)[0]
    world.cut()
    world.connect()
    world.core.campaigns.release(held, "", world.now)
    world.core.campaigns.abandon(wanted, world.now)
    assert [one.holder.nonce in world.core.exchange.release_retries for one in (held, wanted)] == [False, True]


def outbid_tombstone(cluster: Cluster) -> None:
    """Release Alice by a ballot of node 1, whose tombstone the others refuse for a ballot that proposes nothing."""
    cluster.holds = of_kind(Accept)
    cluster[1].leases.take(KEY, ReleaseQueued(PendingRelease(ALICE.nonce, ReleaseKind.RELEASED)))
    cluster.run()
    cluster[2].driver.start(KEY, nonce=ALICE.nonce, intent=None, on_end=lambda attempt: None)
    cluster.run()
    cluster.let_through()
    cluster.run()
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", ALICE.name, ALICE.name]


def test_s5_release_completes_its_tombstone_if_the_other_members_still_guard_the_holder() -> None:
    cluster = Cluster()
    holding(cluster, 1, LONG_MS).cut()
    outbid_tombstone(cluster)
    cluster.run(2 * VACATE_PAUSE_MS)
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", "", ""]
    assert is_granted_at(cluster, 3)


@pytest.mark.parametrize("order", [{"is_holder": False}, {"term": 2}], ids=["another client", "another term"])
def test_r2_only_the_release_of_a_holder_completes_a_tombstone_in_its_name(order: dict[str, Any]) -> None:
    cluster = Cluster()
    holding(cluster, 1, LONG_MS).cut()
    outbid_tombstone(cluster)
    cluster[3].leases.take(KEY, ReleaseQueued(PendingRelease(ALICE.nonce, ReleaseKind.RELEASED, **order)))
    cluster.run()
    assert all(cluster[member].is_live() for member in (2, 3))


def test_try_is_answered_at_once_if_the_lease_was_taken_while_its_node_let_others_go_first() -> None:
    cluster = Cluster()
    alice = holding(cluster, 1, LONG_MS)
    cluster[2].client().acquire(BOB, duration_ms=LONG_MS)
    cluster[3].client().acquire(DAVE, duration_ms=LONG_MS)
    cluster.run(100)
    alice.release(ALICE)
    cluster.run(20)
    assert cluster[2].holder() == DAVE.name
    assert not is_granted_at(cluster, 2)


def test_pause_that_begins_during_a_probe_ends_with_its_check() -> None:
    cluster = Cluster()
    silent = ask_and_fall_silent(cluster)
    cluster.run()
    cluster[1].leases.take(KEY, LeaseExpired())
    cluster.holds = of_kind(Accept)
    silent.keepalive()
    cluster.run()
    assert (lease_at(cluster).pause, lease_at(cluster).check_ms) == (None, 0)
