"""Tests for releases and revocations on a node that does not serve the holder: replies, messages and writes."""

from typing import Any

import pytest

from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.core.release_writer import NOTE_AFTER_MS
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind, Vacating
from leaderlease.paxos.messages import Peek, Peeked, Prepare, Release, StepDown
from leaderlease.paxos.register import LEASE
from leaderlease.wire import session as wire
from leaderlease.wire.session import ReleaseRequest
from support import messages as said
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, holding, lease_at, of_kind
from support.steps import TEXT

DONE = (1, "", "")
NOT_HOLDER = (0, "not_holder", TEXT)


def _release(cluster: Cluster, nonce: str = ALICE.nonce, successor: str = "", *, is_holder: bool) -> list[Any]:
    ends: list[Any] = []
    session = cluster[2].client().session
    message = ReleaseRequest(1, NAME, nonce, successor, is_holder)
    cluster[2].sessions.releases.release(session, message, lambda *end: ends.append(end))
    cluster.run()
    return ends


def _revoke(cluster: Cluster, term: int) -> list[Any]:
    ends: list[Any] = []
    cluster[2].sessions.releases.revoke(NAME, term, lambda *end: ends.append(end))
    cluster.run()
    return ends


@pytest.mark.parametrize("is_holder", [True, False])
def test_timed_lease_is_released_without_a_ballot(is_holder: bool) -> None:
    cluster = Cluster()
    holding(cluster)
    register = cluster[1].register()
    cluster.holds = of_kind(Release, StepDown, Prepare, target="1")
    assert _release(cluster, successor="bob", is_holder=is_holder) == [DONE]
    stop_timers = Release(1, KEY, register.accepted, register.digest, "bob")
    assert cluster.held == [("2", "1", stop_timers if is_holder else StepDown(KEY, "", 1, ALICE.nonce))]


def test_reconnecting_holder_loses_its_lease_if_another_client_is_releasing_it() -> None:
    cluster = Cluster()
    holding(cluster).cut()
    cluster.holds = of_kind(Peeked)
    ends, moved = _release(cluster, is_holder=False), cluster[2].client()
    moved.acquire(ALICE, held_term=1)
    cluster.run()
    cluster.let_through()
    cluster.run()
    assert (ends, [type(message) for message in moved.inbox]) == ([DONE], [wire.Granted, wire.Lost])


@pytest.mark.parametrize("is_holder", [True, False])
def test_releasing_permanent_lock_requires_a_ballot(is_holder: bool) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=None)
    cluster.holds = of_kind(Prepare)
    ends = _release(cluster, is_holder=is_holder)
    assert lease_at(cluster, 2).attempt == Vacating(
        PendingRelease(ALICE.nonce, ReleaseKind.RELEASED, 1, is_holder=is_holder, term=1)
    )
    cluster.let_through()
    cluster.run()
    assert ends == [DONE]


@pytest.mark.parametrize(
    ("nonce", "is_holder", "age_ms", "ballots"),
    [(BOB.nonce, True, 2_000, 1), (BOB.nonce, True, 0, 0), (BOB.nonce, False, 2_000, 0), ("x", True, 2_000, 0)],
)
def test_release_with_wrong_nonce_starts_a_ballot_only_if_sender_claims_to_be_holder_of_a_vacant_lease(
    nonce: str, is_holder: bool, age_ms: int, ballots: int
) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    cluster.run(age_ms)
    assert _release(cluster, nonce, is_holder=is_holder) == [NOT_HOLDER]
    assert cluster[2].driver.stats.ballots_started == ballots


@pytest.mark.parametrize("is_holder", [True, False])
def test_node_without_majority_retries_a_release_only_if_the_holder_requested_it(is_holder: bool) -> None:
    cluster = Cluster()
    holding(cluster)
    cluster.loses = of_kind(Peek, Prepare)
    released, revoked = _release(cluster, is_holder=is_holder), _revoke(cluster, 1)
    cluster.run(READ_MAX_MS)
    assert released == revoked == [(0, "quorum", cluster[2].driver.quorum.missing("2"))]
    assert lease_at(cluster, 2).attempt == (
        Vacating(PendingRelease(ALICE.nonce, ReleaseKind.RELEASED)) if is_holder else None
    )


def test_revoke_is_rejected_for_an_unused_lease_a_wrong_term_or_a_timed_lease() -> None:
    cluster = Cluster()
    (never_held,) = _revoke(cluster, 1)
    holding(cluster)
    (other_term,) = _revoke(cluster, 7)
    assert [never_held, other_term] == [NOT_HOLDER, NOT_HOLDER]
    assert said.NEVER_HELD in never_held[2]
    assert "1" in other_term[2]
    assert _revoke(cluster, 1) == [(0, "refused", TEXT)]


@pytest.mark.parametrize("is_stopping", [False, True])
def test_s7_every_lease_release_is_written_to_disk(is_stopping: bool) -> None:
    cluster = Cluster()
    client = cluster[1].client()
    for batch in ("abcd", "ef"):
        names = [f"shop/{letter}" for letter in batch]
        for name in names:
            client.acquire(ALICE, name=name)
        cluster.run()
        for name in names:
            client.release(ALICE, name=name)
        cluster.run()
        if is_stopping:
            cluster[2].driver.released.note_all()
        cluster.run(0 if is_stopping else NOTE_AFTER_MS)
        assert all(cluster[2].disk.records[LEASE + name].released for name in names)
