"""Answers, errors and views that said "no" although the truth was "yes". The simulator found each of them."""

import pytest

from leaderlease.client.core.events import Failure
from leaderlease.client.core.exchange import UNSEEN_RELEASES_MAX
from leaderlease.client.core.release_retries import PAUSE_FIRST_MS, PAUSE_LAST_MS
from leaderlease.client.core.requests import Watch
from leaderlease.errors import OutcomeUnknown, RemoteProtocolError
from leaderlease.node.engine.core.conclusive_reads import LEASE_MAX_MS
from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.lease.releases import PENDING_RELEASES_MAX
from leaderlease.node.engine.views.corrections import CHECK_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, Peeked, Promise, Renew
from leaderlease.wire import session as wire
from support import session
from support.core import ALICE, BOB
from support.messages import TERM_ENDED
from support.nodes import KEY, NAME, Cluster, declare, holding, nowhere, of_kind, renew_for
from support.programs import Program, run


def lock_whose_end_only_node_1_has() -> Cluster:
    """Return a cluster in which Alice's lock continues, because node 1 could not write its revocation."""
    cluster = Cluster()
    holding(cluster, 2, duration_ms=None)
    cluster.loses = of_kind(Accept, source="1")
    cluster[1].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", ALICE.name, ALICE.name]
    return cluster


def test_lock_is_current_while_its_end_is_not_chosen() -> None:
    cluster = lock_whose_end_only_node_1_has()
    reader = cluster[3].client()
    reader.tell(wire.VerifyRequest(7, NAME, 1))
    reader.tell(wire.GetRequest(8, NAME))
    cluster.run()
    assert reader.got(wire.Verified) == [wire.Verified(7, True, 1)]
    ((info,),) = (answer.items for answer in reader.got(wire.Leases))
    assert (info.state, info.holder, info.remaining_ms) == ("held", ALICE, None)


def test_member_that_has_missed_a_lock_does_not_prove_its_end() -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Accept, target="3")
    holding(cluster, 2, duration_ms=None)
    cluster.loses = of_kind(Accept)
    cluster[1].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", ALICE.name, ""]
    reader = cluster[1].client()
    reader.tell(wire.VerifyRequest(7, NAME, 1))
    reader.tell(wire.GetRequest(8, NAME))
    cluster.run(2 * LEASE_MAX_MS)
    assert [(type(answer), answer.code) for answer in reader.inbox] == [(wire.Failed, "quorum")] * 2


def test_s4_holder_of_a_paused_lock_is_not_refused_while_the_end_of_the_lock_is_not_chosen() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(None))
    holding(cluster, 2, duration_ms=None).cut()
    declare(cluster, wire.Spec(None, mode="Paused"))
    moved = holding(cluster, 3, name="shop/other")
    moved.inbox.clear()
    cluster.loses = of_kind(Accept, source="1")
    cluster[1].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    moved.acquire(ALICE, duration_ms=None, held_term=1)
    cluster.run(1_000)
    is_held = [cluster[member].holder() for member in (1, 2, 3)].count(ALICE.name) >= 2
    assert [type(answer) for answer in moved.inbox][:1] == [wire.Granted if is_held else wire.Denied]


def test_holder_of_a_lock_is_asked_to_step_down_while_its_end_is_not_chosen() -> None:
    cluster = lock_whose_end_only_node_1_has()
    caller = cluster[3].client()
    caller.tell(wire.StepDownRequest(7, NAME, term=1))
    cluster.run()
    assert caller.inbox == [wire.Done(7, 1)]


def test_holder_that_moves_after_a_revocation_is_not_told_of_another_holder() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(None))
    alice = Program(cluster, 1)
    run(cluster, 20, alice)
    campaign = alice.want(ALICE)
    run(cluster, 20, alice)
    alice.link.cut()
    cluster[3].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    alice.connect(2)
    run(cluster, 100, alice)
    assert campaign.reason == TERM_ENDED


def test_s17_release_that_a_half_written_lock_blocks_is_answered_after_one_ballot() -> None:
    """Its client may be the one that can complete the lock, and sends that request only after the answer."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept)
    alice = cluster[1].client()
    alice.acquire(ALICE, duration_ms=None)
    cluster.run(10)
    cluster.crash(1)
    cluster.crash(3)
    for _ in range(PENDING_RELEASES_MAX):
        cluster[2].client().release(BOB)
        cluster.run()
    cluster.restart(1)
    cluster.run(100)
    client = cluster[2].client()
    client.release(BOB)
    cluster.run(100)
    assert client.inbox == []
    cluster.run(ATTEMPT_MAX_MS)
    assert [(type(answer), answer.code) for answer in client.inbox] == [(wire.Failed, "unknown")]


def test_free_lease_is_not_denied_because_a_former_holder_has_asked_first() -> None:
    cluster = Cluster()
    holding(cluster, 2, who=BOB).release(BOB)
    cluster.run(100)
    former, candidate = cluster[1].client(), cluster[1].client()
    cluster.holds = of_kind(Promise)
    former.acquire(ALICE, held_term=1)
    candidate.acquire(Holder("carol", "", "c" * 32), is_waiting=False)
    cluster.run()
    cluster.let_through()
    cluster.run(100)
    assert len(former.got(wire.Denied)) == 1
    assert [type(message) for message in candidate.inbox] == [wire.Granted]


def test_free_lock_is_not_denied_by_a_read_from_before_the_request() -> None:
    cluster = Cluster()
    holder = holding(cluster, 2, duration_ms=None)
    early, late = cluster[1].client(), cluster[1].client()
    cluster.holds = lambda source, target, message: isinstance(message, Peeked) and (target, message.key) == ("1", KEY)
    early.acquire(BOB, is_waiting=False)
    cluster.run()
    holder.release(ALICE)
    cluster.run()
    assert holder.got(wire.Done)
    late.acquire(Holder("carol", "", "c" * 32), is_waiting=False)
    cluster.run()
    cluster.let_through()
    cluster.run(100)
    assert [type(message) for message in (*early.inbox, *late.inbox)] == [wire.Denied, wire.Granted]


def listed(cluster: Cluster, member: int) -> list[tuple[str, Holder | None]]:
    return [(info.state, info.holder) for info in cluster[member].sessions.queries.local_view()]


def lock_at_its_proposer_only() -> Cluster:
    cluster = Cluster()
    cluster.holds = of_kind(Accept, source="2")
    cluster[2].client().acquire(ALICE, duration_ms=None)
    cluster.run()
    return cluster


def test_s18_read_from_before_a_grant_does_not_end_it_in_the_view() -> None:
    cluster = lock_at_its_proposer_only()
    accepts, cluster.held = cluster.held, []
    cluster.holds = of_kind(Peeked, target="2")
    cluster[2].engine.views.check(KEY, lambda is_answered: None)
    cluster.run()
    for accept in accepts:
        cluster.send(*accept)
    cluster.run()
    cluster.let_through()
    cluster.run()
    assert listed(cluster, 2) == [("held", ALICE)]


def test_s18_view_finds_a_lock_that_is_chosen_after_a_read_found_it_vacant() -> None:
    cluster = Cluster()
    cluster.loses = lambda source, target, message: (
        isinstance(message, Chosen) or (isinstance(message, Accept) and target != "3")
    )
    cluster[1].storage._schedule = None
    cluster[1].client().acquire(ALICE, duration_ms=None)
    cluster.run(3 * CHECK_MS)
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", "", ALICE.name]
    cluster.loses = of_kind(Chosen)
    cluster.run(10 * CHECK_MS)
    assert listed(cluster, 3) == [("held", ALICE)]


def test_s18_view_finds_a_holder_that_continues_while_the_local_timer_never_ends() -> None:
    cluster = Cluster()
    holder = holding(cluster, duration_ms=1_000)
    cluster.loses = of_kind(Renew)
    renew_for(cluster, holder, 1_200, period_ms=100)
    cluster[1].engine.views.check(KEY, lambda is_answered: None)
    cluster.run()
    assert listed(cluster, 1) == [("vacant", None)]
    cluster.loses = nowhere
    renew_for(cluster, holder, 3_000, period_ms=100)
    assert listed(cluster, 1) == [("held", ALICE)]


def event(kind: str, holder: Holder | None) -> wire.Transition:
    return wire.Transition(1, NAME, kind, 5, holder, 0)


@pytest.mark.parametrize(
    ("events", "last"),
    [
        ([event("acquired", ALICE), event("expired", None), event("state", ALICE)], event("state", ALICE)),
        ([event("state", None), event("state", ALICE)], event("state", ALICE)),
        ([event("state", BOB), event("state", ALICE)], event("state", ALICE)),
        ([event("expired", None), event("resync", ALICE), event("expired", None)], event("expired", None)),
        ([event("expired", None), event("resync", ALICE), event("state", None)], event("state", None)),
        ([event("acquired", ALICE), event("released", None), event("state", ALICE)], event("released", None)),
    ],
)
def test_watch_ends_on_the_latest_state_of_a_term(events: list[wire.Transition], last: wire.Transition) -> None:
    watch = Watch(1, NAME, is_exact=True, since=0)
    for one in events:
        watch.take(one)
    assert watch.read()[-1] == last


@pytest.mark.parametrize(
    ("states", "terms"),
    [
        ("5? 4", [5, 4]),
        ("4 5? 6? 4", [4, 5, 6, 4]),
        ("4 5? 3", [4, 5]),
        ("5? 4?", [5]),
        ("5? 5 4", [5]),
        ("5 5? 4", [5]),
        ("5? 4 3", [5, 4]),
    ],
)
def test_watch_leaves_only_an_unconfirmed_term_for_a_lower_one(states: str, terms: list[int]) -> None:
    """A question mark stands for a state that no majority has confirmed."""
    watch = Watch(1, NAME, is_exact=True, since=0)
    for state in states.split():
        watch.take(wire.Transition(1, NAME, "state", int(state[0]), ALICE, 0, is_unconfirmed="?" in state))
    assert [one.term for one in watch.read()] == terms


def test_resumed_watch_is_not_told_of_an_expiry_after_which_the_holder_continued() -> None:
    cluster = Cluster()
    holding(cluster)
    chosen = cluster[3].sessions.chosen
    chosen.ended(NAME, 1, "expired")
    chosen.resumed(NAME)
    watcher = cluster[3].client()
    watcher.tell(wire.WatchRequest(1, NAME, is_exact=True, since=1))
    cluster.run(100)
    assert [(one.kind, one.holder) for one in watcher.got(wire.Transition)] == [("state", ALICE)]


def test_write_has_an_unknown_outcome_if_the_node_refuses_a_later_frame() -> None:
    world = session.World()
    world.core.exchange.ask(wire.DeclareRequest(0, NAME, None, after=1), world.now)
    world.core.exchange.ask(wire.GetRequest(0, NAME), world.now)
    world.hear(wire.Refused(RemoteProtocolError.code, "checksum mismatch"))
    errors = [type(one.error) for one in world.events if isinstance(one, Failure)]
    assert errors == [OutcomeUnknown, RemoteProtocolError]


def releases_after_giving_up(*, has_moved: bool, is_resumed: bool = False) -> int:
    """Return how often a client releases a nonce that it has given up, if the nodes never find it."""
    world = session.World()
    campaign, _ = world.ask()
    campaign.is_resumed = is_resumed
    if has_moved:
        world.cut()
        world.connect()
    world.core.campaigns.abandon(campaign, world.now)
    count, sent = 0, world.sent()
    for _ in range(4 * PAUSE_LAST_MS // PAUSE_FIRST_MS):
        for release in session.of(world.answer_keepalives(sent), wire.ReleaseRequest):
            count += 1
            world.hear(wire.Failed(release.request, "not_holder", "the lease is not held with this nonce"))
        sent = world.after(PAUSE_FIRST_MS)
    return count


def test_s5_nonce_is_released_again_while_its_former_node_may_still_win_for_it() -> None:
    assert releases_after_giving_up(has_moved=True) == 7
    assert releases_after_giving_up(has_moved=False) == 1


def test_s5_releases_of_many_failed_attempts_are_repeated_a_few_at_a_time() -> None:
    """All at once, they would overload each new node, which then seems to have no majority either."""
    world = session.World()
    count = 3 * UNSEEN_RELEASES_MAX
    for number in range(count):
        holder = Holder("me", "", f"{number:032x}")
        campaign = world.core.campaigns.start(f"shop/{number}", holder, 1_000, True, world.now)
        campaign.left_undecided()
        world.core.campaigns.abandon(campaign, world.now)
    assert len(session.of(world.sent(), wire.ReleaseRequest)) == count
    world.cut()
    under_way, released = session.of(world.connect(), wire.ReleaseRequest), set()
    while under_way:
        assert len(under_way) <= UNSEEN_RELEASES_MAX
        release = under_way.pop(0)
        released.add(release.nonce)
        under_way += session.of(world.hear(wire.Failed(release.request, "not_holder", "")), wire.ReleaseRequest)
    assert len(released) == count


def test_s5_nonce_that_the_caller_has_chosen_is_not_released_when_its_request_is_given_up() -> None:
    assert releases_after_giving_up(has_moved=True, is_resumed=True) == 0
