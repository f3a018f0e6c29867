"""Tests that a step-down request needs a responsive successor and applies only to the intended term."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.grants.presence import SEARCH_MAX_MS
from leaderlease.node.engine.lease.attempts import PROBE_TIMEOUT_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Peek
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import NAME, Client, Cluster, Node, declare, holding, of_kind
from support.steps import TEXT

CAROL = Holder("carol", "", "c" * 32)
HOUR_MS = 3_600_000


class Waiter(Client):
    """A candidate that answers liveness probes after ``delay_ms``. If that is None, the candidate acts as if frozen."""

    def __init__(self, node: Node, who: Holder, priority: int = 0, delay_ms: int | None = 1) -> None:
        super().__init__(node, who.name)
        self.session.level = wire.LEVEL
        self.delay_ms = delay_ms
        self.tell(wire.AcquireRequest(1, 1, NAME, who, HOUR_MS, True, 0, priority))
        self.keepalive()
        node.cluster.run()

    def keepalive(self) -> int:
        self.tell(wire.KeepAlive(1, (), False))
        return 1

    def push(self, message: Any) -> None:
        super().push(message)
        if isinstance(message, wire.KeptAlive) and message.asks and self.delay_ms is not None:
            self.node.cluster.at(self.delay_ms, self.keepalive)


def preferring() -> tuple[Cluster, Client]:
    cluster = Cluster()
    declare(cluster, wire.Spec(HOUR_MS, preference="Priority"))
    return cluster, holding(cluster)


def successors(holder: Client) -> list[str]:
    return [asked.successor for asked in holder.got(wire.StepDownRequested)]


@pytest.mark.parametrize("member", [1, 2])
def test_s13_holder_is_not_asked_to_step_down_until_frozen_candidate_responds(member: int) -> None:
    cluster, alice = preferring()
    cluster.run(990)
    bob = Waiter(cluster[member], BOB, 9, delay_ms=None)
    cluster.run(5_000)
    assert successors(alice) == []
    assert sum(answer.asks for answer in bob.got(wire.KeptAlive)) == 1
    bob.delay_ms = 1
    bob.keepalive()
    cluster.run(2_000)
    assert successors(alice) == [BOB.name]


@pytest.mark.parametrize(("delay_ms", "named"), [(None, CAROL.name), (SEARCH_MAX_MS // 2, BOB.name)])
def test_best_responsive_candidate_is_named_as_successor(delay_ms: int | None, named: str) -> None:
    cluster, alice = preferring()
    Waiter(cluster[2], BOB, 9, delay_ms)
    Waiter(cluster[3], CAROL, 5)
    cluster.run(3_000)
    assert successors(alice) == [named]


def test_candidate_stays_eligible_if_its_node_does_not_support_liveness_checks() -> None:
    cluster, alice = preferring()
    driver = cluster[2].driver
    waiting = driver.hooks.waiting
    driver.hooks.waiting = lambda peek: waiting(Peek(peek.epoch, peek.key, peek.request))
    Waiter(cluster[2], BOB, 9, delay_ms=None)
    cluster.run(2_000)
    assert successors(alice) == [BOB.name]


@pytest.mark.parametrize("member", [1, 2, 3])
@pytest.mark.parametrize("delay_ms", [None, 50])
def test_s13_transfer_requires_response_from_named_successor(member: int, delay_ms: int | None) -> None:
    cluster = Cluster()
    alice, operator = holding(cluster), cluster[2].client()
    for number in range(20):
        Waiter(cluster[member], Holder(f"other-{number}", "", f"{number + 1:032x}"))
    Waiter(cluster[member], BOB, delay_ms=delay_ms)
    cluster.run(10)
    operator.tell(wire.StepDownRequest(1, NAME, BOB.name))
    cluster.run(SEARCH_MAX_MS + 10)
    if delay_ms is None:
        assert ([answer.code for answer in operator.inbox], successors(alice)) == (["refused"], [])
    else:
        assert (operator.inbox, successors(alice)) == ([wire.Done(1, 1)], [BOB.name])


@pytest.mark.parametrize("delay_ms", [None, 50])
def test_s5_release_does_not_transfer_lease_to_frozen_successor(delay_ms: int | None) -> None:
    cluster = Cluster()
    alice = holding(cluster)
    carol, bob = Waiter(cluster[1], CAROL), Waiter(cluster[1], BOB, delay_ms=delay_ms)
    cluster.run(5_000)
    alice.release(ALICE, BOB.name)
    cluster.run(PROBE_TIMEOUT_MS + 50)
    assert [bool(one.got(wire.Granted)) for one in (carol, bob)] == [delay_ms is None, delay_ms is not None]
    assert cluster[1].driver.stats.leader_changes["transferred"] == (delay_ms is not None)


@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize("successor", ["", CAROL.name])
def test_s13_step_down_request_for_earlier_term_is_rejected(member: int, successor: str) -> None:
    cluster = Cluster()
    holding(cluster).release(ALICE)
    cluster.run(100)
    bob, operator = holding(cluster, who=BOB), cluster[member].client()
    Waiter(cluster[3], CAROL)
    late = wire.StepDownRequest(1, NAME, successor, 1)
    operator.tell(late)
    cluster.run(100)
    assert ([answer.code for answer in operator.inbox], successors(bob)) == (["not_holder"], [])
    operator.tell(replace(late, term=2))
    cluster.run(100)
    assert (operator.inbox[-1], successors(bob)) == (wire.Done(1, 2), [successor])


def test_s13_new_holder_does_not_receive_a_step_down_request_meant_for_its_predecessor() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    bob, operator = Waiter(cluster[1], BOB), cluster[2].client()
    cluster.run(100)
    operator.tell(wire.StepDownRequest(1, NAME))
    cluster.run(3_000)
    assert bob.got(wire.Granted)
    assert ([answer.code for answer in operator.inbox], successors(bob)) == (["not_holder"], [])


@pytest.mark.parametrize(
    ("meanwhile", "code"), [("nothing", "refused"), ("partition", "quorum"), ("new term", "not_holder")]
)
def test_s13_transfer_to_an_unresponsive_successor_reports_why_it_failed(meanwhile: str, code: str) -> None:
    cluster, ends = Cluster(), []
    alice, carol = holding(cluster), Waiter(cluster[1], CAROL)
    Waiter(cluster[3], BOB, delay_ms=None)
    cluster.run(10)
    cluster[2].sessions.transfers.ask(NAME, BOB.name, lambda *end: ends.append(end))
    cluster.run()
    if meanwhile == "partition":
        cluster.loses = of_kind(Peek)
    elif meanwhile == "new term":
        alice.release(ALICE, CAROL.name)
    cluster.run(SEARCH_MAX_MS + READ_MAX_MS)
    assert (ends, successors(alice), successors(carol)) == ([(0, code, TEXT)], [], [])
