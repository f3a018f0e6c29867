"""Tests of the end of a permanent lock that a majority has, as copies or under different ballots, but never chose.

Also of the successor of a lock whose end was never chosen.
"""

from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.node.engine.core.conclusive_reads import LEASE_MAX_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, CopyPage, Prepare, SyncPage
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, holding, nowhere, of_kind
from support.traffic import Traffic

QUESTIONS = [
    wire.GetRequest(7, NAME),
    wire.VerifyRequest(7, NAME, 1),
    wire.RevokeRequest(7, NAME, 1),
    wire.StepDownRequest(7, NAME, term=1),
    wire.ReleaseRequest(7, NAME, ALICE.nonce, is_holder=False),
]


def _kind(message: Any) -> str:
    return type(message).__name__


def _end_beside_a_higher_lock() -> Cluster:
    """Members 1 and 2 have copied a failed revocation. Member 3 has Alice's lock under a higher ballot."""
    cluster = Cluster(4)
    holding(cluster, 4, duration_ms=None).cut()
    cluster.loses = of_kind(Accept)
    cluster[1].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    cluster.loses = lambda source, target, message: isinstance(message, Accept) or target == "1"
    cluster[3].client().acquire(ALICE, duration_ms=None)
    cluster.run(10)
    assert cluster[3].register().accepted > cluster[1].register().accepted
    # Member 3 chooses its sources, itself among them, before any other has opened the epoch.
    cluster.holds = lambda source, target, message: isinstance(message, CopyPage) and target != "3"
    cluster.loses = lambda source, target, message: (
        getattr(message, "key", "") == KEY or (source == "3" and isinstance(message, CopyPage | SyncPage))
    )
    cluster.change(2, remove="4", run_ms=400)
    cluster.let_through()
    cluster.run(400)
    assert [(cluster[one].driver.epoch, cluster[one].holder()) for one in "123"] == [(2, ""), (2, ""), (2, ALICE.name)]
    # Their ballots would otherwise start again in the new epoch.
    for member in "13":
        cluster.crash(member)
        cluster.restart(member)
    cluster.loses = nowhere
    return cluster


def _ends_around_a_lock() -> Cluster:
    """Members 1 and 2 each have a failed revocation. Member 3 has Alice's lock under a ballot between these."""
    cluster = Cluster()
    holding(cluster, 3, duration_ms=None).cut()
    for member, request in (("1", wire.RevokeRequest(1, NAME, 1)), ("3", None), ("2", wire.RevokeRequest(1, NAME, 1))):
        cluster.loses = lambda source, target, message, member=member: (
            isinstance(message, Accept | SyncPage) or (member != "1" and "1" in (source, target))
        )
        if request is None:
            cluster[member].client().acquire(ALICE, duration_ms=None)
        else:
            cluster[member].client().tell(request)
        cluster.run(700)
        cluster.crash(member)
        cluster.restart(member)
    assert [cluster[one].holder() for one in "123"] == ["", "", ALICE.name]
    assert cluster[1].register().accepted < cluster[3].register().accepted < cluster[2].register().accepted
    cluster.loses = of_kind(SyncPage)
    return cluster


def _released_lock_of_an_earlier_epoch() -> Cluster:
    cluster = Cluster(4)
    holding(cluster, 2, duration_ms=None).release(ALICE)
    cluster.run(10)
    cluster.change(1, remove="4", run_ms=400)
    return cluster


def _says_ended(answer: Any) -> bool:
    match answer:
        case wire.Leases(items=(info,)):
            return info.holder is None
        case wire.Verified():
            return not answer.is_current
        case wire.Failed():
            return answer.code == "not_holder"
    return False


@pytest.mark.parametrize("question", QUESTIONS, ids=_kind)
@pytest.mark.parametrize("stage", [_end_beside_a_higher_lock, _ends_around_a_lock])
def test_s19_lock_does_not_continue_after_its_end_was_reported(stage: Callable[[], Cluster], question: Any) -> None:
    cluster = stage()
    cluster.crash(3)
    caller = cluster[1].client()
    caller.tell(question)
    cluster.run(3_000)
    assert [_says_ended(answer) for answer in caller.inbox] == [True]
    cluster.crash(2)
    cluster.restart(3)
    alice = cluster[3].client()
    alice.acquire(ALICE, duration_ms=None, held_term=1)
    cluster.run(3_000)
    assert [type(answer) for answer in alice.inbox] == [wire.Denied]


@pytest.mark.parametrize("question", QUESTIONS, ids=_kind)
def test_s19_copied_end_of_a_lock_is_not_reported_while_no_ballot_can_complete_it(question: Any) -> None:
    cluster = _end_beside_a_higher_lock()
    cluster.crash(3)
    cluster.loses = of_kind(Prepare)
    caller = cluster[1].client()
    caller.tell(question)
    cluster.run(60_000)
    assert [(type(answer), _says_ended(answer)) for answer in caller.inbox] == [(wire.Failed, False)]


def test_s19_copied_end_of_a_lock_is_not_reported_beside_a_higher_lock() -> None:
    cluster = _end_beside_a_higher_lock()
    cluster.loses = of_kind(Prepare)
    caller = cluster[1].client()
    caller.tell(wire.GetRequest(7, NAME))
    cluster.run(2 * LEASE_MAX_MS)
    ((info,),) = (answer.items for answer in caller.inbox)
    assert (info.state, info.holder) == ("in transition", ALICE)


def test_s19_end_of_a_lock_is_not_reported_while_a_majority_has_it_under_different_ballots() -> None:
    cluster = _end_beside_a_higher_lock()
    cluster.crash(3)
    cluster.loses = of_kind(Accept)
    caller = cluster[1].client()
    caller.tell(wire.GetRequest(7, NAME))
    cluster.run(2 * LEASE_MAX_MS)
    assert [cluster[member].register().accepted.epoch for member in "12"] == [2, 1]
    assert [(type(answer), _says_ended(answer)) for answer in caller.inbox] == [(wire.Failed, False)]


@pytest.mark.parametrize("question", QUESTIONS, ids=_kind)
def test_released_lock_of_an_earlier_epoch_needs_no_ballot_if_all_members_answer(question: Any) -> None:
    cluster = _released_lock_of_an_earlier_epoch()
    sent = Traffic(cluster, of_kind(Prepare, Accept))
    caller = cluster[1].client()
    caller.tell(question)
    cluster.run()
    assert [_says_ended(answer) for answer in caller.inbox] == [True]
    assert sent.messages == []


def _successor_of_a_half_written_end(*, reaches: str) -> Cluster:
    """Member 1 has proposed the end of Alice's lock, and then Bob. Only the members in ``reaches`` accept these."""
    cluster = Cluster()
    holding(cluster, 1, duration_ms=None)
    cluster.loses = lambda source, target, message: (
        isinstance(message, Accept | Chosen | SyncPage) and (target not in reaches)
    )
    cluster[1].client().tell(wire.RevokeRequest(1, NAME, 1))
    cluster.run(10)
    cluster.restart(1)
    cluster[1].client().acquire(BOB, duration_ms=None)
    cluster.run(1_000)
    cluster.restart(1)
    assert [cluster[one].holder() for one in "123"] == [BOB.name if one in reaches else ALICE.name for one in "123"]
    cluster.loses = of_kind(SyncPage)
    return cluster


def _try_lock(cluster: Cluster, member: int) -> list[Any]:
    carol = cluster[member].client()
    carol.acquire(Holder("carol", "", "c" * 32), duration_ms=None, is_waiting=False)
    cluster.run(1_000)
    return carol.inbox


@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize("reaches", ["1", "13"], ids=["not chosen", "chosen"])
def test_denial_names_the_successor_of_a_lock_that_a_silent_member_may_have_completed(
    reaches: str, member: int
) -> None:
    """Members 1 and 2 have the same values in both cases, so neither can tell whether Alice or Bob holds the lock."""
    cluster = _successor_of_a_half_written_end(reaches=reaches)
    cluster.crash(3)
    assert _try_lock(cluster, member) == [wire.Denied(1, NAME, BOB, 2, None)]


@pytest.mark.parametrize("member", [1, 2, 3])
def test_denial_names_only_a_chosen_successor_of_a_lock_if_a_ballot_can_complete_it(member: int) -> None:
    cluster = _successor_of_a_half_written_end(reaches="1")
    (denied,) = _try_lock(cluster, member)
    assert [cluster[one].holder() for one in "123"].count(denied.holder.name) >= 2
