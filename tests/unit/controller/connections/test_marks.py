"""Which declarations of a quorum the operator may write and withdraw."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from kubernetes.aio.client import Configuration
from msgspec.structs import replace

from leaderlease.controller.actions import Declare
from leaderlease.controller.connections.marks import ANNOTATION_TAKE_OVER, MARKS_LEVEL, Claim, Marks, claim_of
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import LEADER_LEASE
from leaderlease.controller.leases.handover import Handover
from leaderlease.controller.seals.runner import Seals
from leaderlease.controller.wiring import Replica
from leaderlease.wire.session import Spec
from support.controller import SETTINGS
from support.observations import condition, held, observed, of, plan

NAME = "shop/billing"
SPEC = Spec(3_000, source="kubernetes")
EAST = Claim("east")


def with_mark(mark: str, claim: Claim = EAST, level: int = MARKS_LEVEL) -> Marks:
    marks = Marks(lambda: claim, lambda: level)
    assert marks.note(NAME, replace(SPEC, source_cluster=mark)) == SPEC
    return marks


@pytest.mark.parametrize(
    ("mark", "claim", "is_ours", "once_adopted"),
    [
        ("east", EAST, True, True),
        ("west", EAST, False, False),
        ("", EAST, False, True),
        ("", Claim(), False, True),
        ("east", Claim(), False, False),
        ("west", Claim("east", frozenset({"west"})), True, True),
        ("west", Claim("east", frozenset({""})), False, False),
        ("", Claim("east", frozenset({""})), True, True),
    ],
)
def test_operator_withdraws_only_what_is_its_own(mark: str, claim: Claim, is_ours: bool, once_adopted: bool) -> None:
    marks = with_mark(mark, claim)
    assert marks.is_ours(NAME) is is_ours
    marks.adopt(NAME)
    assert marks.is_ours(NAME) is once_adopted
    assert marks.other_cluster(NAME) == ("" if once_adopted else mark)


def test_adoption_ends_with_the_declaration() -> None:
    marks = with_mark("")
    marks.adopt(NAME)
    marks.note_all({})
    marks.note(NAME, SPEC)
    assert not marks.is_ours(NAME)


def test_declaration_of_an_administrator_belongs_to_no_cluster() -> None:
    marks = with_mark("west")
    marks.note(NAME, Spec(3_000, source_cluster="west"))
    assert (marks.other_cluster(NAME), marks.is_ours(NAME)) == ("", False)


def test_declaration_is_marked_only_at_a_node_that_stores_the_mark() -> None:
    assert [with_mark(mark).needs_mark(NAME) for mark in ("", "east", "west")] == [True, False, False]
    assert not with_mark("", level=MARKS_LEVEL - 1).needs_mark(NAME)
    assert not with_mark("", Claim()).needs_mark(NAME)


def test_claim_has_the_marks_of_the_annotation_and_all_unmarked_at_the_own_nodes() -> None:
    def inherited(value: str, *, runs_nodes: bool = False) -> set[str]:
        quorum = {"metadata": {"annotations": {ANNOTATION_TAKE_OVER: value}}}
        return set(claim_of("east", quorum, runs_nodes=runs_nodes).inherited)

    assert inherited("") == set()
    assert inherited("west, north,") == {"west", "north"}
    assert inherited("unmarked") == inherited("", runs_nodes=True) == {""}


def test_adoption_writes_the_declaration_and_keeps_the_lease_ready() -> None:
    seen = observed(held(), needs_mark=True)
    assert [one.spec for one in of(Declare, plan(seen))] == [seen.wanted]
    assert condition(seen, "Ready") == ("True", "LeaderElected")


def test_declaration_of_another_cluster_is_reported_and_not_replaced() -> None:
    seen = observed(held(), declared=replace(SPEC, mode="Paused"), other_cluster="west")
    assert of(Declare, plan(seen)) == []
    assert condition(seen, "Stalled") == ("True", "OtherCluster")


@pytest.mark.parametrize("mark", ["east", "west"])
async def test_election_of_another_cluster_gets_no_seal_and_no_handover(
    monkeypatch: pytest.MonkeyPatch, mark: str
) -> None:
    replica = Replica(SETTINGS, Configuration(), None)
    watcher = replica.watchers["default"] = QuorumWatcher("default", (), {}, replica, claim=lambda: EAST)
    seen = observed(held(), {"replaces": "shop/lock"})
    watcher.declared = watcher.marks.note_all({NAME: replace(seen.wanted, source_cluster=mark)})
    replica.cache.put(LEADER_LEASE, {**seen.body, "metadata": {**seen.body["metadata"], "resourceVersion": "1"}})
    replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0)
    monkeypatch.setattr(replica.lists, "is_listed", lambda _: True)
    monkeypatch.setattr(replica.writer.applier, "carry_out", AsyncMock(return_value=None))
    monkeypatch.setattr(Seals, "_run", seal := AsyncMock())
    monkeypatch.setattr(Handover, "check", hand_over := AsyncMock(return_value=None))
    with replica.writer.reconciling(QueueKey.lease("shop", "billing")) as writes:
        await replica.leases.reconcile(("shop", "billing"), writes)
    replica.queue.stop()
    await replica.seals.close()
    await replica.api.close()
    assert (seal.called, hand_over.called) == (mark == "east", mark == "east")
