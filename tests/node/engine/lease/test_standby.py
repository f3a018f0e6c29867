"""The handover in one round trip (``node/engine/lease/standby.py``), counted in messages and in virtual time."""

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.grants.leases import ROUND_TRIP_MAX_MS, SILENT_MS
from leaderlease.node.engine.lease.standby import STAND_BY_AGAIN_MS
from leaderlease.node.engine.lease.vacancy import RANK_MS, STANDBY_GRACE_STEPS
from leaderlease.paxos.lease import Holder, digest
from leaderlease.paxos.messages import Accept, Accepted, Ping, Pong, Prepare, Promise, Release, Renew
from leaderlease.wire import session as wire
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, answers, declare, lease_at, of_kind, reacquire, renew_for

HOP_MS = 5
STEP_MS = RANK_MS + 2 * HOP_MS
HANDOVER_MS = 3 * HOP_MS
"""The release reaches the next node, and its Accept is answered."""
SETTLED_MS = 100


class Network(Cluster):
    """Members whose messages take ``HOP_MS`` and are counted, and that have measured their round trips."""

    def __init__(self, size: int = 3) -> None:
        self.sent: Counter[str] = Counter()
        super().__init__(size)
        for node in self.nodes.values():
            node.driver.broadcast(Ping(0, node.ports.now_us()))
        self.run(SETTLED_MS)
        self.sent.clear()

    def _deliver(self, source: str, target: str, message: Any) -> None:
        self.sent[type(message).__name__] += 1
        self.at(HOP_MS, lambda: Cluster._deliver(self, source, target, message))

    def ask(self, who: Holder, at: int, duration_ms: int | None = 60_000) -> Client:
        """Return a client that has asked a moment ago."""
        client = self[at].client(who.name)
        client.acquire(who, duration_ms=duration_ms)
        self.run(SETTLED_MS)
        return client

    def ballots(self, at: int) -> int:
        """Return how many ballots a node has started."""
        return self[at].driver.stats.ballots_started


def terms(client: Client) -> list[int]:
    """Return the terms that a client was granted."""
    return [granted.term for granted in client.got(wire.Granted)]


@pytest.mark.parametrize(("at", "took_ms"), [(1, 2 * HOP_MS), (2, HANDOVER_MS), (3, HANDOVER_MS)])
def test_a_handover_is_one_accept_and_no_pause(at: int, took_ms: int) -> None:
    """The candidate may wait at the holder's node or at any other."""
    net = Network()
    alice, bob = net.ask(ALICE, 1), net.ask(BOB, at)
    net.sent.clear()
    alice.release(ALICE)
    net.run(took_ms)
    assert terms(bob) == [2]
    net.run(SETTLED_MS)
    assert net.sent == {"Release": 2, "Accept": 2, "Accepted": 2, "Chosen": 2}


def test_a_standby_costs_one_phase_1_and_only_if_somebody_waits() -> None:
    """It writes nothing, and the holder is renewed under its ballot."""
    net = Network()
    alice = net.ask(ALICE, 1, 1_000)
    renew_for(net, alice, 3_000)
    assert (net.sent["Prepare"], lease_at(net).standby, lease_at(net).wake_ms) == (2, None, 0)
    records = [node.disk.records[KEY] for node in net.nodes.values()]
    bob = net.ask(BOB, 2)
    renew_for(net, alice, 30_000)
    assert (net.sent["Prepare"], net.sent["Accept"], terms(bob)) == (4, 2, [])
    assert [node.disk.records[KEY] for node in net.nodes.values()] == records
    assert {failed for _, _, failed in answers(alice)} == {()}


# --- safety ----------------------------------------------------------------------------------------------------------


def test_the_end_of_the_own_timer_does_not_let_a_standby_propose() -> None:
    """S7: node 2 misses the renewals that a majority confirms."""
    net = Network()
    alice, bob = net.ask(ALICE, 1, 1_000), net.ask(BOB, 2)
    net.loses = of_kind(Renew, target="2")
    renew_for(net, alice, 3_000)
    assert (terms(bob), alice.got(wire.Lost)) == ([], [])


def test_a_release_by_somebody_else_does_not_let_a_standby_propose() -> None:
    """S7: the holder may still work, so the timers run out."""
    net = Network()
    net.ask(ALICE, 1, 1_000)
    bob = net.ask(BOB, 2)
    net[2].client().tell(wire.ReleaseRequest(1, NAME, ALICE.nonce, is_holder=False))
    net.run(700)
    assert not terms(bob)
    net.run(300)
    assert terms(bob) == [2]


@pytest.mark.parametrize("is_early", [True, False])
def test_the_release_of_an_earlier_ballot_does_not_end_a_later_one(is_early: bool) -> None:
    """S7: an old client may cancel and then hold with the same nonce. Node 2 knows only the cancelled ballot."""
    net = Network()
    net.ask(ALICE, 1)
    register = net[2].register()
    late = Release(1, KEY, register.accepted, register.digest)
    bob = net.ask(BOB, 2) if is_early else None
    net.loses = of_kind(object, source="1", target="2")
    reacquire(net)
    net.run(SETTLED_MS)
    net[2].driver.proposer.observe(net[1].register().accepted)
    bob = bob or net.ask(BOB, 2)
    net[2].driver.on_message("1", late)
    net.run(1_000)
    assert (terms(bob), net[1].holder(), net[3].holder()) == ([], "alice", "alice")


def test_the_release_of_a_ballot_that_waits_for_the_disk_does_not_end_the_holder() -> None:
    """S7: only the release of the awaited ballot counts."""
    net = Network()
    net.ask(ALICE, 1)
    net.ask(BOB, 2)
    register = net[2].register()
    ballot, value = replace(register.accepted, counter=9), replace(register.value, holder=CHARLIE)
    net[2].driver.on_message("1", Accept(1, KEY, ballot, value))
    net[2].driver.on_message("1", Release(1, KEY, ballot, digest(value)))
    assert not lease_at(net, 2).standby.is_released


def test_a_standby_ballot_proposes_once() -> None:
    """R3: its first candidate cancels in phase 2, and the next one gets another ballot."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, 2)
    alice.release(ALICE)
    net.run(HOP_MS)
    assert lease_at(net, 2).standby.prepared is None
    bob.tell(wire.CancelRequest(1, is_final=True))
    net.run(SETTLED_MS)
    assert (terms(bob), terms(charlie)) == ([], [3])


@pytest.mark.parametrize("is_released_before", [True, False])
def test_a_standby_ballot_ends_with_its_epoch(is_released_before: bool) -> None:
    """K7: its promises bind nobody after a change of members."""
    net = Network()
    alice, bob = net.ask(ALICE, 1), net.ask(BOB, 2)
    net.add_learner(4)
    net[1].ping()
    net.run(SETTLED_MS)
    if is_released_before:
        # Bob is silent, so the ballot stays unused.
        bob.tell(wire.KeepAlive(2, wants_list=False))
        net.run(SILENT_MS)
        net.loses = of_kind(Prepare, source="1")
        alice.release(ALICE)
    net.change(2, add="4")
    if is_released_before:
        bob.keepalive()
    else:
        alice.release(ALICE)
    net.run(SETTLED_MS)
    assert (terms(bob), net[2].register().accepted.epoch) == ([2], 2)


def test_a_ballot_that_was_prepared_in_advance_keeps_to_the_floor_of_terms() -> None:
    """R7: like any other ballot."""
    net = Network()
    alice, bob = net.ask(ALICE, 1), net.ask(BOB, 2)
    net[2].driver.configuration = replace(net[2].driver.configuration, floor=100)
    alice.release(ALICE)
    net.run(HANDOVER_MS)
    assert terms(bob) == [101]


# --- the holder is not disturbed --------------------------------------------------------------------------------------


@pytest.mark.parametrize("member", ["old", "down", "far"])
def test_nobody_stands_by_unless_all_members_can_take_part(member: str) -> None:
    """S2: a member of version 0.1.0 would refuse the renewals. The handover then takes both phases."""
    net = Network()
    alice, now_us = net.ask(ALICE, 1), net.now_ms * 1_000
    if member == "down":
        net.crash(3)
    elif member == "old":
        net[2].driver.on_message("3", Pong(0, now_us, now_us))
    else:
        net[2].driver.on_message("3", Pong(0, now_us - 1_001 * ROUND_TRIP_MAX_MS, now_us, 1))
    bob = net.ask(BOB, 2)
    net.run(1_000)
    assert net.ballots(2) == 0
    alice.release(ALICE)
    net.run(SETTLED_MS)
    assert terms(bob) == [2]


def test_nobody_stands_by_before_the_grant_has_a_majority() -> None:
    """A higher promise could make that grant fail."""
    net = Network()
    net.holds = of_kind(Accepted)
    net.ask(ALICE, 1)
    net.ask(BOB, 2)
    assert net.ballots(2) == 0
    net.let_through()
    net.run(SETTLED_MS)
    assert net.ballots(2) == 1


def test_a_node_that_stores_the_holder_late_stands_by() -> None:
    """It hears that Bob was chosen before it has accepted him."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, 3)
    net.holds = of_kind(Accept, Release, target="3")
    alice.release(ALICE)
    net.run(SETTLED_MS)
    net.held = [held for held in net.held if isinstance(held[2], Accept)]
    net.let_through()
    net.run(SETTLED_MS)
    bob.release(BOB)
    net.run(HANDOVER_MS)
    assert terms(charlie) == [3]


def test_a_holder_does_not_wait_for_an_unanswered_standby() -> None:
    """S4: it moves to the node that stands by."""
    net = Network()
    net.ask(ALICE, 1).cut()
    net.loses = of_kind(Promise)
    net.ask(BOB, 2)
    again = net[2].client("alice")
    again.acquire(ALICE, held_term=1)
    net.run(2 * HOP_MS)
    assert terms(again) == [1]


def test_a_new_ballot_of_the_holder_is_followed_by_a_new_standby_after_a_pause() -> None:
    """The two do not replace each other in a loop."""
    net = Network()
    alice, bob = net.ask(ALICE, 1), net.ask(BOB, 2)
    reacquire(net)
    net.run(STAND_BY_AGAIN_MS)
    assert net.ballots(2) == 1
    net.run(SETTLED_MS)
    alice.release(ALICE)
    net.run(HANDOVER_MS)
    assert terms(bob) == [2]


def test_nobody_stands_by_for_a_permanent_lock() -> None:
    """Its release is a ballot."""
    net = Network()
    net.ask(ALICE, 1, None)
    net.ask(BOB, 2)
    assert net.ballots(2) == 0


# --- who is next ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("size", "nodes"), [(3, (1, 2, 3)), (3, (1, 3)), (3, (1,)), (5, (1, 2, 4, 5))])
def test_the_nodes_with_candidates_take_turns(size: int, nodes: tuple[int, ...]) -> None:
    """Whoever asked first, and with one ballot for each handover."""
    net = Network(size)
    client, who = net.ask(ALICE, 1), ALICE
    holders = {(turn, at): Holder("pod", "", f"{turn:016x}{at:016x}") for turn in range(6) for at in nodes}
    clients = {(turn, at): net.ask(holders[turn, at], at) for at in reversed(nodes) for turn in range(6)}
    net.sent.clear()
    expected = [(turn, at) for turn in range(6) for at in (*nodes[1:], 1)]
    for term, place in enumerate(expected, 2):
        client.release(who)
        net.run(HANDOVER_MS)
        client, who = clients[place], holders[place]
        assert terms(client) == [term]
        net.run(SETTLED_MS)
    assert net.sent["Prepare"] == (len(expected) - 1) * (size - 1)


@pytest.mark.parametrize("how", ["cancels", "disconnects", "loses its node"])
@pytest.mark.parametrize("at", [1, 3])
def test_another_node_follows_soon_if_the_candidate_has_left(how: str, at: int) -> None:
    """No term is spent on the one that left."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, at)
    if how == "cancels":
        bob.tell(wire.CancelRequest(1, is_final=True))
    elif how == "disconnects":
        bob.cut()
    else:
        net.crash(2)
    alice.release(ALICE)
    net.run(STANDBY_GRACE_STEPS * STEP_MS + 2 * RANK_MS + 5 * HOP_MS)
    assert (terms(bob), terms(charlie)) == ([], [2])


def test_the_ballot_serves_the_next_candidate_if_the_first_has_cancelled() -> None:
    """It names no candidate before the release."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, 2)
    bob.tell(wire.CancelRequest(1, is_final=True))
    alice.release(ALICE)
    net.run(HANDOVER_MS)
    assert (terms(bob), terms(charlie)) == ([], [2])


@pytest.mark.parametrize("is_there", [True, False])
def test_a_silent_candidate_is_asked_first(is_there: bool) -> None:
    """S5: its answer is followed by phase 2 alone. Without one, another node's candidate gets the lease."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, 3)
    bob.tell(wire.KeepAlive(2, wants_list=False))
    net.run(SILENT_MS)
    alice.release(ALICE)
    net.run(HOP_MS)
    assert bob.got(wire.KeptAlive)[-1].asks
    if is_there:
        bob.keepalive()
    net.run(2 * HOP_MS if is_there else SETTLED_MS)
    assert (terms(bob), terms(charlie)) == (([2], []) if is_there else ([], [2]))


@pytest.mark.parametrize(("at", "took_ms"), [(1, 4 * HOP_MS), (2, HANDOVER_MS), (3, 5 * HOP_MS)])
def test_a_named_successor_comes_before_the_candidate_of_a_standby(at: int, took_ms: int) -> None:
    """It takes one round trip at the node that stands by, and two elsewhere."""
    net = Network()
    alice, bob, charlie = net.ask(ALICE, 1), net.ask(BOB, 2), net.ask(CHARLIE, at)
    alice.release(ALICE, successor="charlie")
    net.run(took_ms)
    assert (terms(bob), terms(charlie)) == ([], [2])


@pytest.mark.parametrize("is_known_early", [True, False])
@pytest.mark.parametrize("reason", ["preference", "readiness"])
def test_a_better_candidate_comes_before_the_order_of_nodes(reason: str, is_known_early: bool) -> None:
    """Also if the other's node stands by already."""
    net = Network()

    def prefer() -> None:
        if reason == "preference":
            declare(net, wire.Spec(60_000, preference="Ordinal"))
        else:
            net[1].sessions.readiness.report(("uid-1",))
        net.run(SETTLED_MS)

    alice = net.ask(ALICE, 1)
    if is_known_early:
        prefer()
    worse, better = net.ask(Holder("db-1", "uid-1", "1" * 32), 2), net.ask(Holder("db-0", "uid-0", "0" * 32), 3)
    if not is_known_early:
        prefer()
    assert net.ballots(2) == (0 if is_known_early else 1)
    alice.release(ALICE)
    net.run(SETTLED_MS)
    assert (terms(worse), terms(better)) == ([], [2])
