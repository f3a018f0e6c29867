"""Requests to step down between nodes: they reach the holder that was meant, and no later one."""

from leaderlease.paxos.messages import StepDown
from leaderlease.wire.session import (
    Done,
    Failed,
    Lost,
    ReleaseRequest,
    Spec,
    StepDownRequest,
    StepDownRequested,
)
from support.core import ALICE, BOB
from support.nodes import NAME, Client, Cluster, declare, holding, of_kind


def next_holder(cluster: Cluster, before: Client) -> Client:
    """Let Alice release, and Bob hold at the same node; return his session."""
    before.release(ALICE)
    cluster.run(100)
    return holding(cluster, who=BOB)


def test_the_node_of_the_holder_passes_a_request_on() -> None:
    """With the successor, and it answers with the term that will end."""
    cluster = Cluster()
    bob = next_holder(cluster, holding(cluster))
    for member in (1, 2):
        bob.inbox.clear()
        operator = cluster[member].client("operator")
        operator.tell(StepDownRequest(1, NAME, "carol"))
        cluster.run(100)
        assert bob.got(StepDownRequested) == [StepDownRequested(NAME, BOB.nonce, "carol")]
        assert operator.got(Done) == [Done(1, 2)]


def test_a_holder_is_not_asked_to_step_down_in_favour_of_itself() -> None:
    """The request was meant for Alice, who has released the lease to Bob meanwhile."""
    cluster = Cluster()
    bob = next_holder(cluster, holding(cluster))
    for member in (1, 2):
        operator = cluster[member].client("operator")
        operator.tell(StepDownRequest(1, NAME, BOB.name))
        cluster.run(100)
        assert not bob.got(StepDownRequested)
        assert operator.got(Done) == [Done(1, 2)]


def test_a_request_that_comes_late_asks_no_later_holder() -> None:
    """It was meant for Alice, who has released it meanwhile."""
    cluster = Cluster()
    alice = holding(cluster)
    cluster.holds = of_kind(StepDown)
    cluster[2].client("operator").tell(StepDownRequest(1, NAME))
    cluster.run(100)
    assert len(cluster.held) == 1
    bob = next_holder(cluster, alice)
    cluster.let_through()
    cluster.run(100)
    assert not alice.got(StepDownRequested)
    assert not bob.got(StepDownRequested)


def test_a_release_for_another_that_comes_late_ends_no_later_holder() -> None:
    """Somebody has released Alice's lease by her nonce; when her node hears of it, Bob holds there."""
    cluster = Cluster()
    alice = holding(cluster)
    cluster.holds = of_kind(StepDown)
    cluster[2].client("operator").tell(ReleaseRequest(1, NAME, ALICE.nonce, is_holder=False))
    cluster.run(100)
    assert cluster.held
    bob = next_holder(cluster, alice)
    cluster.let_through()
    cluster.run(100)
    assert not bob.got(Lost)
    bob.keepalive()
    cluster.run(100)
    assert cluster[1].holder() == BOB.name


def test_a_step_down_of_a_lease_that_admits_nobody_is_refused() -> None:
    """Otherwise nobody would lead until somebody is admitted again."""
    cluster = Cluster()
    declare(cluster, Spec(3_000))
    alice = holding(cluster)
    declare(cluster, Spec(3_000, mode="Paused"))
    operator = cluster[2].client("operator")
    operator.tell(StepDownRequest(1, NAME))
    cluster.run(100)
    assert [answer.code for answer in operator.got(Failed)] == ["refused"]
    assert not alice.got(StepDownRequested)


def test_a_step_down_reaches_a_holder_that_is_between_two_nodes() -> None:
    """Its node has just gone: the request waits for the one that it comes to, and is then said to be done."""
    cluster = Cluster()
    alice = holding(cluster)
    alice.cut()
    cluster.crash(1)
    operator = cluster[2].client("operator")
    operator.tell(StepDownRequest(1, NAME, "bob"))
    cluster.run(600)
    assert not operator.inbox
    again = cluster[3].client("alice, again")
    again.acquire(ALICE, held_term=1)
    cluster.run(1_000)
    assert [asked.successor for asked in again.got(StepDownRequested)] == ["bob"]
    assert [done.term for done in operator.got(Done)] == [1]


def test_a_step_down_that_reaches_nobody_is_unknown_in_the_end() -> None:
    """The holder's process is gone, and its lease runs on."""
    cluster = Cluster()
    holding(cluster).cut()
    operator = cluster[2].client("operator")
    operator.tell(StepDownRequest(1, NAME))
    cluster.run(15_000)
    assert [answer.code for answer in operator.got(Failed)] == ["unknown"]
