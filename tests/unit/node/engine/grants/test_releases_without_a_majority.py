"""A release by nonce whose order to end the renewals does not reach every member (S7)."""

from typing import Any

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.paxos.messages import Accept, Peek, Prepare, StepDown
from leaderlease.wire.session import Done, Failed, Granted, Lost
from support.core import ALICE
from support.nodes import NAME, Client, Cluster, holding, nowhere
from support.refusals import names

ANSWER_MS = 2 * ATTEMPT_MAX_MS
"""Enough for a read to give up."""
CALLERS = pytest.mark.parametrize(
    ("member", "is_holder"),
    [(1, False), (2, False), (1, True)],
    ids=["at the holder's node", "at another node", "with ended at the holder's node"],
)


def release_and_lose_the_order(cluster: Cluster, member: int, *, is_holder: bool, targets: str) -> Client:
    """Release alice's lease from another session. From the order on, ``targets`` get nothing from its node."""
    has_ordered = False

    def loses(source: str, target: str, message: Any) -> bool:
        nonlocal has_ordered
        has_ordered = has_ordered or isinstance(message, StepDown)
        return has_ordered and source == str(member) != target and target in targets

    holding(cluster)
    cluster.loses = loses
    caller = cluster[member].client("administrator")
    caller.release(ALICE, is_holder=is_holder)
    cluster.run(ANSWER_MS)
    assert has_ordered
    return caller


@CALLERS
def test_s7_outcome_of_a_release_is_unknown_if_no_majority_has_its_order(member: int, is_holder: bool) -> None:
    """A success would hide that the holder can continue. Any other error would claim that nothing has changed."""
    caller = release_and_lose_the_order(Cluster(), member, is_holder=is_holder, targets="123")
    assert caller.got(Done) == []
    (failed,) = caller.got(Failed)
    assert failed.code == "unknown"
    names(failed.text, NAME, "term 1")


@CALLERS
def test_s7_release_succeeds_if_only_a_minority_lacks_its_order(member: int, is_holder: bool) -> None:
    caller = release_and_lose_the_order(Cluster(), member, is_holder=is_holder, targets="3")
    assert ([done.term for done in caller.got(Done)], caller.got(Failed)) == ([1], [])


@pytest.mark.parametrize("member", [1, 2], ids=["at the holder's node", "at another node"])
def test_s7_release_with_an_unknown_outcome_succeeds_when_it_is_repeated_with_a_majority(member: int) -> None:
    cluster = Cluster()
    caller = release_and_lose_the_order(cluster, member, is_holder=False, targets="123")
    cluster.loses = nowhere
    caller.release(ALICE, is_holder=False)
    cluster.run(ANSWER_MS)
    assert ([done.term for done in caller.got(Done)], len(caller.got(Failed))) == ([1], 1)


@pytest.mark.parametrize("has_order", [False, True], ids=["it has missed the order, too", "only it has the order"])
def test_s7_released_holder_cannot_continue_at_a_node_that_has_missed_its_grant(has_order: bool) -> None:
    """That node cannot renew the term, so it starts a ballot."""

    def loses(source: str, target: str, message: Any) -> bool:
        if has_order and isinstance(message, StepDown | Peek):
            return target == "1" and isinstance(message, StepDown)
        return target == "3"

    cluster = Cluster()
    cluster.loses = loses
    holding(cluster)
    caller = cluster[2].client("administrator")
    caller.release(ALICE, is_holder=False)
    cluster.run(10)
    assert [done.term for done in caller.got(Done)] == [1]

    cluster.loses = lambda source, target, message: has_order and "2" in (source, target)
    moved = cluster[3].client("alice")
    moved.acquire(ALICE, held_term=1)
    cluster.run(100)
    assert (moved.got(Granted), len(moved.got(Failed))) == ([], 1)


def test_s7_node_that_has_missed_the_order_gets_it_with_the_next_renewal() -> None:
    cluster = Cluster()
    holder = holding(cluster)
    cluster.loses = lambda source, target, message: target == "1"
    cluster[2].client("administrator").release(ALICE, is_holder=False)
    cluster.run(10)

    cluster.loses = lambda source, target, message: isinstance(message, Prepare | Accept)
    holder.keepalive()
    cluster.run(10)
    assert [lost.nonce for lost in holder.got(Lost)] == [ALICE.nonce]
