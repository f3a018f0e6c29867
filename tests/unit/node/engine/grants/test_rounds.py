"""Tests for how a renewal round counts replies. Each test intercepts node 1's Renew messages and fakes the replies."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.core.driver import MOVE_MAX_MS
from leaderlease.node.engine.grants.renewals import CONFIRM_TIMEOUT_MS, DIVIDED_MS, NEVER_PERIOD_MS
from leaderlease.node.engine.lease.events import Rejections
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Prepare, Renew, Renewed
from leaderlease.paxos.register import LEASE
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Client, Cluster, close_epoch, holding, lease_at, of_kind

ANSWER_MS = 300
"""The deadline for answering a keepalive for a one-second lease."""
OTHER = "shop/other"


def _renewing(size: int = 3) -> tuple[Cluster, Client]:
    """Return a cluster and a client that has sent a keepalive for its two leases."""
    cluster = Cluster(size)
    alice = holding(cluster, duration_ms=1_000)
    alice.acquire(BOB, name=OTHER)
    cluster.run()
    cluster.holds = of_kind(Renew, Prepare, Accept)
    alice.keepalive()
    cluster.run()
    return cluster, alice


def _confirming(size: int = 3) -> tuple[Cluster, list[tuple[bool, str, str]]]:
    """Return a cluster in which node 1 is confirming a grant by node 2, and a list that receives the result."""
    cluster, results = Cluster(size), []
    holding(cluster, 2)
    cluster.holds = of_kind(Renew)
    register = cluster[1].register()
    cluster[1].sessions.renewals.confirm(KEY, register.accepted, register.value, lambda *result: results.append(result))
    return cluster, results


def _sent(cluster: Cluster, kind: type) -> list[Any]:
    return [message for _, target, message in cluster.held if target == "2" and isinstance(message, kind)]


def _answer(cluster: Cluster, members: str, which: int = -1, **fields: Any) -> None:
    for member in members:
        cluster[1].driver.on_message(member, Renewed(_sent(cluster, Renew)[which].attempt, **fields))
    cluster.run()


def _failed(client: Client) -> list[tuple[str, ...]]:
    return [kept.failed for kept in client.got(wire.KeptAlive)]


def _counts(cluster: Cluster) -> tuple[int, int, int]:
    stats = cluster[1].driver.stats
    return stats.renewals, stats.renew_failures["refused"], stats.renew_failures["quorum"]


def test_each_lease_may_be_renewed_by_a_different_majority() -> None:
    cluster, alice = _renewing(5)
    _answer(cluster, "2", nacked=(0,))
    _answer(cluster, "3", nacked=(1,))
    assert _failed(alice) == []
    _answer(cluster, "4")
    assert _failed(alice) == [()]
    assert _counts(cluster) == (2, 0, 0)


def test_renewal_fails_as_soon_as_a_majority_rejects_it() -> None:
    cluster, alice = _renewing(5)
    _answer(cluster, "23", nacked=(1,))
    assert _failed(alice) == []
    _answer(cluster, "4", nacked=(1,))
    assert _failed(alice) == [(OTHER,)]
    assert [prepare.key for prepare in _sent(cluster, Prepare)] == [LEASE + OTHER]
    assert _counts(cluster) == (1, 1, 0)


def test_replies_from_other_epochs_or_non_members_are_ignored() -> None:
    cluster, alice = _renewing()
    _answer(cluster, "2", epoch=-1)
    _answer(cluster, "9", nacked=(0,))
    cluster.run(ANSWER_MS)
    assert _failed(alice) == [(NAME, OTHER)]
    assert _sent(cluster, Prepare) == []


def test_sessions_in_same_renewal_round_time_out_at_their_own_deadlines() -> None:
    cluster = Cluster()
    slow, quick = holding(cluster, duration_ms=2_000), cluster[1].client()
    quick.acquire(BOB, name=OTHER)
    cluster.run()
    cluster.holds = of_kind(Renew)
    slow.keepalive()
    quick.keepalive()
    cluster.run(ANSWER_MS - 1)
    assert (len(_sent(cluster, Renew)), _failed(quick)) == (1, [])
    cluster.run(1)
    assert (_failed(quick), _failed(slow)) == ([(OTHER,)], [])
    cluster.run(ANSWER_MS)
    assert _failed(slow) == [(NAME,)]
    assert _counts(cluster) == (0, 0, 2)


@pytest.mark.parametrize(("limit", "expected"), [(2, (2, (NAME, OTHER))), (1, (0, ()))])
def test_keepalive_reply_reports_no_lease_as_renewed_if_too_many_renewals_failed(
    monkeypatch: pytest.MonkeyPatch, limit: int, expected: tuple[int, tuple[str, ...]]
) -> None:
    monkeypatch.setattr("leaderlease.node.engine.grants.renewals.FAILED_MAX", limit)
    cluster, alice = _renewing()
    cluster.run(ANSWER_MS)
    assert [(kept.ordinal, kept.failed) for kept in alice.got(wire.KeptAlive)] == [expected]


def test_keepalive_reply_includes_lease_checksum_and_lists_leases_on_request() -> None:
    cluster, alice = _renewing()
    cluster.let_through()
    alice.tell(wire.KeepAlive(9, wants_list=True))
    cluster.run()
    first, second = wire.nonce_hash(ALICE.nonce), wire.nonce_hash(BOB.nonce)
    listed = first.to_bytes(8) + second.to_bytes(8)
    told = [(kept.mark, kept.listed) for kept in alice.got(wire.KeptAlive)]
    assert told == [(first ^ second, None), (first ^ second, listed)]
    alice.release(ALICE)
    alice.keepalive()
    cluster.run()
    assert alice.got(wire.Lost)[0].ordinal == 3
    assert alice.got(wire.KeptAlive)[-1] == wire.KeptAlive(4, 3, (), second)


def test_k7_restarted_renewal_round_ignores_replies_to_the_previous_attempt() -> None:
    cluster, alice = _renewing(5)
    _answer(cluster, "2")
    cluster.run(ANSWER_MS - 1)
    cluster[1].sessions.renewals.again()
    _answer(cluster, "3")
    _answer(cluster, "45", which=0)
    cluster.run(ANSWER_MS - 1)
    assert _failed(alice) == []
    cluster.run(1)
    assert _failed(alice) == [(NAME, OTHER)]


def test_k7_node_starts_a_ballot_early_if_members_disagree_on_a_retried_renewal() -> None:
    cluster, alice = _renewing()
    _answer(cluster, "2", nacked=(0,))
    cluster[1].sessions.renewals.again()
    _answer(cluster, "2", nacked=(1,))
    cluster.run(DIVIDED_MS)
    assert ([prepare.key for prepare in _sent(cluster, Prepare)], _failed(alice)) == ([LEASE + OTHER], [])


def test_stopped_node_does_not_start_a_ballot_after_a_member_rejects_a_renewal() -> None:
    cluster, _ = _renewing()
    _answer(cluster, "2", nacked=(0,))
    cluster[1].driver.stop()
    cluster.run(DIVIDED_MS)
    assert lease_at(cluster).attempt is None


def test_k7_completed_renewal_round_is_not_restarted() -> None:
    cluster, _ = _renewing()
    _answer(cluster, "2")
    cluster[1].sessions.renewals.again()
    assert len(_sent(cluster, Renew)) == 1


def test_k5_epoch_change_aborts_pending_grants_but_retries_pending_renewals() -> None:
    cluster, results = _confirming()
    bob = cluster[1].client()
    bob.acquire(BOB, name=OTHER)
    cluster.run()
    bob.keepalive()
    cluster.run()
    cluster[1].sessions.renewals.again()
    _answer(cluster, "2")
    assert (results, _failed(bob)) == ([(False, Rejections.TOO_MANY, "")], [()])


def test_renewal_round_times_out_if_next_epoch_does_not_start() -> None:
    cluster, alice = _renewing()
    close_epoch(cluster)
    cluster.run(MOVE_MAX_MS - 1)
    assert _failed(alice) == []
    cluster.run(CONFIRM_TIMEOUT_MS)
    assert _failed(alice) == [(NAME, OTHER)]


@pytest.mark.parametrize(
    ("refusing", "agreeing", "after_ms", "is_renewed", "refused"),
    [
        ("", "23", 0, True, Rejections.NONE),
        ("2", "34", 0, True, Rejections.SOME),
        ("234", "", 0, False, Rejections.TOO_MANY),
        ("2", "3", DIVIDED_MS, False, Rejections.TOO_MANY),
        ("2", "", CONFIRM_TIMEOUT_MS, False, Rejections.SOME),
        ("", "2", CONFIRM_TIMEOUT_MS, False, Rejections.NONE),
    ],
)
def test_renewal_of_a_pending_grant_reports_its_result_exactly_once(
    refusing: str, agreeing: str, after_ms: int, is_renewed: bool, refused: Rejections
) -> None:
    cluster, results = _confirming(5)
    cluster[1].driver.stats.renewals = 7
    _answer(cluster, refusing, nacked=(0,))
    _answer(cluster, agreeing)
    if after_ms:
        cluster.run(after_ms - 1)
        assert results == []
        cluster.run(1)
    expected = [(is_renewed, refused, cluster[1].driver.quorum.missing(f"1{refusing}{agreeing}"))]
    assert results == expected
    cluster.run(CONFIRM_TIMEOUT_MS)
    assert results == expected
    assert _counts(cluster) == (7 + is_renewed, 0, 0)


def test_node_does_not_resend_a_released_lease_to_a_member_that_missed_it() -> None:
    cluster, alice = _renewing()
    alice.release(ALICE)
    _answer(cluster, "2", unknown=(0, 2, 1))
    register = cluster[1].register(LEASE + OTHER)
    assert _sent(cluster, Accept) == [Accept(1, LEASE + OTHER, register.accepted, register.value)]


def test_k6_node_starts_a_new_ballot_if_a_member_lacks_a_value_from_an_earlier_epoch() -> None:
    cluster = Cluster()
    alice = holding(cluster)
    cluster.compact()
    cluster.holds = of_kind(Renew, Prepare, Accept)
    alice.keepalive()
    cluster.run()
    _answer(cluster, "2", unknown=(0,))
    assert ([prepare.key for prepare in _sent(cluster, Prepare)], _sent(cluster, Accept)) == ([KEY], [])


def test_permanent_lock_is_checked_with_peers_periodically_not_on_every_keepalive() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    cluster.holds = of_kind(Renew)
    for elapsed_ms, rounds in ((NEVER_PERIOD_MS - 1, 0), (1, 1), (1, 1)):
        cluster.run(elapsed_ms)
        alice.keepalive()
        cluster.run()
        assert len(_sent(cluster, Renew)) == rounds


@pytest.mark.parametrize("is_refused", [False, True])
def test_client_is_notified_only_of_its_own_failures_when_renewals_are_batched(
    monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    monkeypatch.setattr("leaderlease.node.engine.grants.renewals.RENEW_ITEMS_MAX", 2)
    cluster = Cluster()
    alice, bob, names = holding(cluster), cluster[1].client(), ("shop/a", "shop/b")
    for name in names:
        bob.acquire(BOB, name=name)
    cluster.run()
    cluster.holds = of_kind(Renew, Prepare)
    alice.keepalive()
    bob.keepalive()
    cluster.run()
    assert [len(renew.items) for renew in _sent(cluster, Renew)] == [2, 1]
    _answer(cluster, "23", which=0, nacked=(0, 1) if is_refused else ())
    _answer(cluster, "23", which=1, nacked=(0,) if is_refused else ())
    assert _failed(alice) + _failed(bob) == ([(NAME,), names] if is_refused else [(), ()])
    assert _counts(cluster) == ((0, 3, 0) if is_refused else (3, 0, 0))


def test_rejections_of_different_leases_do_not_add_up_to_a_majority() -> None:
    cluster, alice = _renewing(5)
    _answer(cluster, "23", nacked=(0,))
    _answer(cluster, "4", nacked=(1,))
    assert _failed(alice) == []
    _answer(cluster, "5")
    assert _failed(alice) == [()]


def test_s1_session_checksum_always_matches_the_leases_that_the_session_holds() -> None:
    cluster = Cluster()
    session = holding(cluster).session
    tenure = session.tenures[KEY]
    assert session.checksum == wire.nonce_hash(ALICE.nonce)
    session.hold(KEY, tenure)
    assert (session.ordinal, session.checksum) == (2, wire.nonce_hash(ALICE.nonce))
    session.hold(KEY, replace(tenure, value=Value(2, BOB, None)))
    assert (session.ordinal, session.checksum, session.items) == (3, wire.nonce_hash(BOB.nonce), {})
    for _ in range(2):
        session.drop(KEY)
        assert (session.ordinal, session.checksum) == (4, 0)
