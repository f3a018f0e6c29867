"""Tests that step-down requests between nodes reach the intended holder and never a later one."""

from leaderlease.node.engine.grants.transfers import MOVE_MAX_MS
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
    """Release the lease, acquire it for a second holder on the same node, and return the new holder's client."""
    before.release(ALICE)
    cluster.run(100)
    return holding(cluster, who=BOB)


def test_step_down_request_is_forwarded_to_holder_from_any_node() -> None:
    """The holder receives the successor's name, and the caller receives the term that will end."""
    cluster = Cluster()
    bob = next_holder(cluster, holding(cluster))
    for member in (1, 2):
        bob.inbox.clear()
        operator = cluster[member].client("operator")
        operator.tell(StepDownRequest(1, NAME, "carol"))
        cluster.run(100)
        assert bob.got(StepDownRequested) == [StepDownRequested(NAME, BOB.nonce, "carol")]
        assert operator.got(Done) == [Done(1, 2)]


def test_holder_is_not_asked_to_step_down_in_favor_of_itself() -> None:
    """The request was meant for the previous holder, but the named successor has already acquired the lease."""
    cluster = Cluster()
    bob = next_holder(cluster, holding(cluster))
    for member in (1, 2):
        operator = cluster[member].client("operator")
        operator.tell(StepDownRequest(1, NAME, BOB.name))
        cluster.run(100)
        assert not bob.got(StepDownRequested)
        assert operator.got(Done) == [Done(1, 2)]


def test_delayed_step_down_request_does_not_reach_next_holder() -> None:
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


def test_delayed_third_party_release_does_not_affect_next_holder() -> None:
    """The release request names the previous holder's nonce, but arrives after the lease has been granted again."""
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


def test_step_down_request_is_rejected_while_lease_is_paused() -> None:
    """A paused lease accepts no candidates, so a step-down would leave it without a holder."""
    cluster = Cluster()
    declare(cluster, Spec(3_000))
    alice = holding(cluster)
    declare(cluster, Spec(3_000, mode="Paused"))
    operator = cluster[2].client("operator")
    operator.tell(StepDownRequest(1, NAME))
    cluster.run(100)
    assert [answer.code for answer in operator.got(Failed)] == ["refused"]
    assert not alice.got(StepDownRequested)


def test_step_down_request_reaches_holder_that_is_switching_nodes() -> None:
    """The holder's node has crashed. The request stays pending until the holder reconnects to another node."""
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
    cluster.run(MOVE_MAX_MS)  # bob is in no queue, and may have been at that node
    assert [asked.successor for asked in again.got(StepDownRequested)] == ["bob"]
    assert [done.term for done in operator.got(Done)] == [1]


def test_undeliverable_step_down_request_reports_unknown_outcome() -> None:
    """The holder has disconnected, but its lease has not expired."""
    cluster = Cluster()
    holding(cluster).cut()
    operator = cluster[2].client("operator")
    operator.tell(StepDownRequest(1, NAME))
    cluster.run(15_000)
    assert [answer.code for answer in operator.got(Failed)] == ["unknown"]
