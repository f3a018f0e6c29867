"""Tests of why a permanent lock has a guard, although every ballot that finds the lock would complete it (R1)."""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.node.engine.core.conclusive_reads import LEASE_MAX_MS
from leaderlease.node.engine.lease.events import ReleaseQueued
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Peek,
    Peeked,
    Prepare,
    Release,
    StepDown,
    SyncPage,
)
from leaderlease.wire import session as wire
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, holding, nowhere, of_kind
from support.traffic import Traffic

QUESTIONS = pytest.mark.parametrize(
    "question", [wire.GetRequest(7, NAME), wire.VerifyRequest(7, NAME, 2)], ids=lambda one: type(one).__name__
)


def _copied_end_of_a_lock() -> Cluster:
    """After a change of members, and with member 3 down, no read can tell whether Alice's release was chosen (S19)."""
    cluster = Cluster(4)
    holding(cluster, duration_ms=None).release(ALICE)
    cluster.run(10)
    cluster.change(1, remove="4", run_ms=400)
    cluster.crash(3)
    return cluster


def _half_written_end_after_a_compaction() -> Cluster:
    """Only member 2 has the end of Alice's lock, and member 3 is down."""
    cluster = Cluster()
    alice = holding(cluster, 2, duration_ms=None)
    cluster.compact()
    cluster.crash(3)
    cluster.loses = of_kind(Accept, SyncPage)
    alice.release(ALICE)
    cluster.run(10)
    assert [cluster[member].holder() for member in "12"] == ["alice", ""]
    cluster.restart(2)
    cluster.loses = of_kind(SyncPage)
    return cluster


def _assert_stays_released(cluster: Cluster, caller: Client) -> None:
    cluster.run(2 * LEASE_MAX_MS)
    (answer,) = caller.inbox
    is_held = answer.is_current if isinstance(answer, wire.Verified) else answer.items[0].state != "vacant"
    assert not is_held
    assert [cluster[member].is_live() for member in "12"] == [False, False]
    assert holding(cluster, 2, who=CHARLIE).got(wire.Granted)[0].term == 3


@pytest.mark.parametrize("duration_ms", [60_000, None], ids=["ends", "never"])
@pytest.mark.parametrize("is_holder", [True, False])
@pytest.mark.parametrize("stage", [_copied_end_of_a_lock, _half_written_end_after_a_compaction])
def test_h19_release_with_an_empty_nonce_does_not_end_the_holder_that_follows_a_lock(
    stage: Callable[[], Cluster], duration_ms: int | None, is_holder: bool
) -> None:
    """The end of the lock is in doubt when the release reads it, and Bob holds when its ballot would run."""
    cluster = stage()
    stranger = cluster[1].client()
    cluster.holds = of_kind(Peeked, source="2", target="1")
    stranger.tell(wire.ReleaseRequest(1, NAME, "", is_holder=is_holder))
    cluster.run(10)
    bob = cluster[2].client()
    bob.acquire(BOB, duration_ms=duration_ms)
    cluster.run(250)
    assert bob.got(wire.Granted)
    cluster.let_through()
    cluster.run(2_000)
    assert [(cluster[member].holder(), cluster[member].is_live()) for member in "12"] == [("bob", True)] * 2
    assert [type(answer) for answer in stranger.inbox] == [wire.Failed]
    assert bob.inbox == bob.got(wire.Granted)


@pytest.mark.parametrize("is_holder", [True, False])
def test_h19_release_with_an_empty_nonce_is_refused_before_any_read(is_holder: bool) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=None).release(ALICE)
    cluster.run(10)
    sent, stranger = Traffic(cluster, of_kind(Peek, Prepare, Release, StepDown)), cluster[2].client()
    stranger.tell(wire.ReleaseRequest(1, NAME, "", is_holder=is_holder))
    cluster.run()
    assert ([type(answer) for answer in stranger.inbox], sent.messages) == ([wire.Failed], [])


def test_h19_ballot_of_a_release_with_an_empty_nonce_ends_no_holder() -> None:
    """Only member 1 has Bob's lock, so the guards of the others let the ballot pass."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept)
    cluster[1].client().acquire(BOB, duration_ms=None)
    cluster.run(10)
    cluster.loses = of_kind(Accept, Prepare, source="1")
    cluster[2].leases.take(KEY, ReleaseQueued(PendingRelease("", ReleaseKind.RELEASED)))
    cluster.run(10)
    assert [cluster[member].holder() for member in "123"] == ["bob"] * 3


def test_r1_rival_does_not_defeat_the_revocation_of_a_lock_whose_client_has_disconnected() -> None:
    """If Bob's ballot completed the lock, the revocation would take that higher ballot for a grant by another node."""
    cluster = Cluster()
    alice, bob = cluster[1].client(), cluster[3].client()

    # Member 3 misses the grant, so it starts a ballot for Bob before the revocation arrives.
    cluster.loses = lambda source, target, message: target == "3" and isinstance(message, Accept | Chosen | SyncPage)
    cluster.holds = of_kind(Accepted)
    alice.acquire(ALICE, duration_ms=None)
    cluster.run(10)
    alice.cut()
    cluster.loses = lambda source, target, message: source == "1" and isinstance(message, Accept | Chosen | Prepare)
    bob.acquire(BOB, duration_ms=None)
    cluster.run(10)

    cluster.loses = nowhere
    cluster.let_through()
    cluster.run(2_000)
    assert [granted.term for granted in bob.got(wire.Granted)] == [2]


@QUESTIONS
def test_h21_read_does_not_revive_a_released_lease_that_was_once_a_permanent_lock(question: Any) -> None:
    """Member 3 is down. Member 2 still has the lock, so the read sends it the value of Bob's released lease."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    cluster.loses = lambda source, target, message: "2" in (source, target)
    alice.release(ALICE)
    cluster.run(10)
    holding(cluster, who=BOB).release(BOB)
    cluster.run(10)
    cluster.crash(3)
    cluster.loses = of_kind(SyncPage)
    assert [cluster[member].holder() for member in "12"] == ["bob", "alice"]
    caller = cluster[1].client()
    caller.tell(question)
    _assert_stays_released(cluster, caller)


@QUESTIONS
def test_h21_ballot_for_the_end_of_a_lock_does_not_revive_the_released_lease_that_it_finds(question: Any) -> None:
    cluster = _copied_end_of_a_lock()
    caller = cluster[1].client()
    cluster.holds = of_kind(Peeked, source="2", target="1")
    caller.tell(question)
    cluster.run(10)
    holding(cluster, 2, who=BOB).release(BOB)
    cluster.run(10)
    sent = Traffic(cluster, of_kind(Prepare, source="1"))
    cluster.let_through()
    _assert_stays_released(cluster, caller)
    assert sent.messages
