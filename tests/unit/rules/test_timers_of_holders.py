"""Tests in which one node could end a lease while its nonce holds it through another node (H23).

A ballot that asks in the holder's name passes the guards, and interrupts no renewal. So the holder can come to depend
on a member that has promised it. A late Accept of another value would then erase that member's timer.
"""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.majority import Quorum
from leaderlease.paxos.messages import Accept, Accepted, Chosen, CopyPage, Prepare, Promise, SyncPage
from leaderlease.paxos.proposer import Attempt, Outcome, Vacate
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Client, Cluster, declare, hang_disk, holding, of_kind
from support.programs import DURATION_MS, Program, run

DECLARED = wire.Spec(DURATION_MS)
ENDS_OF_A_REQUEST: dict[str, tuple[wire.Spec, Callable[[Client], None]]] = {
    "not admitted": (wire.Spec(DURATION_MS, identities=(BOB.name,)), lambda link: None),
    "paused": (wire.Spec(DURATION_MS, mode="Paused"), lambda link: None),
    "cancelled": (DECLARED, lambda link: link.tell(wire.CancelRequest(*link.session.waits))),
    "disconnected": (DECLARED, Client.cut),
}
"""A declaration that the node stores during the ballot, and what happens to the connection."""


def _of_lease(message: Any, *kinds: type) -> bool:
    return isinstance(message, kinds) and message.key == KEY


def _resume_disk(cluster: Cluster, member: int) -> None:
    cluster[member].storage._schedule = cluster[member].ports.call_soon
    cluster[member].storage.flush()


def _deliver(cluster: Cluster, then_holds: Callable[[str, str, Any], bool]) -> None:
    """Deliver the delayed messages, and delay others from now on."""
    cluster.let_through()
    cluster.holds = then_holds
    cluster.run()


@pytest.mark.parametrize("end", ENDS_OF_A_REQUEST)
def test_s5_grant_for_a_request_that_has_ended_expires_because_its_client_may_hold_it_elsewhere(end: str) -> None:
    cluster, (spec, leave) = Cluster(), ENDS_OF_A_REQUEST[end]
    declare(cluster, DECLARED)
    holding(cluster, who=BOB, name="shop/other")
    alice, bob = Program(cluster, 1), Program(cluster, 1)

    # Node 1 has a slow disk and gets slow answers, so Alice's request ends during its ballot.
    hang_disk(cluster, 1)
    cluster.holds = lambda source, target, message: target == "1" and _of_lease(message, Promise)
    campaign = alice.want(ALICE)
    cluster.run(10)
    declare(cluster, spec, 3)
    _deliver(cluster, then_holds=lambda source, target, message: _of_lease(message, Accepted))
    assert [cluster[member].holder() for member in "123"] == ["", "alice", "alice"]
    leave(alice.link)
    _resume_disk(cluster, 1)
    cluster.run()
    assert not alice.link.session.waits

    # The ballot wins. Node 2 would promise a second ballot of node 1, and hears none of node 3.
    def misses_news(source: str, target: str, message: Any) -> bool:
        is_missed = source + target in ("13", "32") and _of_lease(message, Prepare, Accept, Chosen)
        return is_missed or type(message) is SyncPage

    cluster.loses = misses_news
    _deliver(cluster, then_holds=of_kind(Promise, source="2", target="1"))

    # Alice has heard nothing from node 1. Node 3 continues her term with the vote of node 1.
    alice.connect(3)
    run(cluster, 50, alice)
    assert (alice.believed(), campaign.term) == ([campaign], 1)

    # Node 1 is cut off until its own timer has ended. Alice moves on, and depends on the timer of node 2.
    _deliver(cluster, then_holds=lambda source, target, message: source + target == "12")
    cluster.loses = lambda source, target, message: (
        misses_news(source, target, message) or source + target in ("13", "31", "21")
    )
    alice.connect(2)
    run(cluster, DURATION_MS + 100, alice)
    assert [cluster[member].is_live() for member in "123"] == [False, True, True]

    cluster.loses = lambda source, target, message: "3" in (source, target) and source != target
    cluster.let_through()
    declare(cluster, DECLARED)
    bob.want(BOB)
    run(cluster, 1_000, bob, paused=(alice,))
    assert alice.believed()
    run(cluster, 2 * DURATION_MS, bob, paused=(alice,))
    assert bob.believed()


def _lease_beside_a_higher_lock() -> Cluster:
    """Return epoch 2. Members 1 to 4 have copied Alice's expired lease, and 5 has Bob's half-written permanent lock."""
    cluster = Cluster(6)
    holding(cluster, 1, DURATION_MS).cut()
    cluster.run(DURATION_MS + 100)
    cluster.loses = of_kind(Accept, CopyPage, source="5")
    bob = cluster[5].client()
    bob.acquire(BOB, duration_ms=None)
    cluster.run(50)
    bob.cut()
    # Member 5 chooses its sources, itself among them, before any other has opened the epoch.
    cluster.holds = lambda source, target, message: isinstance(message, CopyPage) and target != "5"
    cluster.loses = of_kind(Prepare, Accept, CopyPage, source="5")
    cluster.change(1, remove="6", run_ms=400)
    cluster.let_through()
    cluster.run(400)
    assert [(cluster[one].driver.epoch, cluster[one].holder()) for one in "12345"] == [(2, "alice")] * 4 + [(2, "bob")]
    return cluster


def test_r2_ballot_in_the_name_of_a_lease_does_not_complete_the_lock_of_another_candidate() -> None:
    cluster = _lease_beside_a_higher_lock()
    cluster.restart(4)  # This starts its timer again (R5).

    # Alice has never read her grant. Node 5 asks in her name, and only node 4 will get its Accept, late.
    cluster.loses = lambda source, target, message: (
        type(message) is SyncPage or (source == "5" and (target == "1" or (type(message) is Accept and target != "4")))
    )
    cluster.holds = of_kind(Accept, source="5")
    alice = Program(cluster, 5)
    campaign = alice.want(ALICE)
    cluster.run(50)
    assert [target for _, target, _ in cluster.held] == ["4"]

    # Members 1 to 3 continue her term. She moves to member 4, and only 1, 2 and 4 hear her renewals.
    def is_lost(source: str, target: str, message: Any) -> bool:
        is_news = type(message) is SyncPage or (target == "4" and _of_lease(message, Prepare, Accept, Chosen))
        return source != target and (is_news or "5" in (source, target) or source + target == "43")

    cluster.loses = is_lost
    alice.connect(1)
    run(cluster, 300, alice)
    alice.connect(4)
    run(cluster, DURATION_MS + 100, alice)
    assert alice.believed() == [campaign]
    assert [cluster[member].is_live() for member in "1234"] == [True, True, False, True]

    cluster.loses = lambda source, target, message: (source in "12") != (target in "12")
    cluster.let_through()
    bob = Program(cluster, 3)
    bob.want(BOB, duration_ms=None)
    run(cluster, 1_000, bob, paused=(alice,))
    assert alice.believed()
    run(cluster, 2 * DURATION_MS, bob, paused=(alice,))
    assert bob.believed()


def test_r2_ballot_in_the_name_of_a_lease_does_not_complete_the_end_of_a_lock() -> None:
    """Another client releases Alice's nonce, which allows no ballot to replace her lease."""
    ballot = Ballot(9, "1", 1)
    attempt = Attempt(KEY, ballot, 1, Quorum(frozenset("123")), ALICE.nonce, Vacate(ALICE.nonce, is_holder=False))
    attempt.on_promise("1", Promise(KEY, ballot, Ballot(1, "1", 1), Value(1, ALICE, DURATION_MS)))
    assert attempt.on_promise("2", Promise(KEY, ballot, Ballot(2, "2", 1), Value(2, None, None))) == []
    assert attempt.outcome is Outcome.FAILED


def test_h23_revocation_that_is_delayed_does_not_end_a_later_term_of_the_same_nonce() -> None:
    """Alice has never heard of her first term, so she asks again with the same nonce."""
    cluster = Cluster()
    holding(cluster, 3, duration_ms=None).cut()
    first, second = cluster[1].client(), cluster[2].client()
    cluster.holds = of_kind(Prepare, source="1")
    first.tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    second.tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    assert second.got(wire.Done)
    alice, bob = Program(cluster, 3), Program(cluster, 2)
    campaign = alice.want(ALICE, duration_ms=None)
    run(cluster, 20, alice)
    assert (alice.believed(), campaign.term) == ([campaign], 2)

    cluster.let_through()
    bob.want(BOB, duration_ms=None)
    run(cluster, 2_000, bob, paused=(alice,))
    assert [answer.code for answer in first.inbox] == ["not_holder"]
