"""Tests for moving a quorum node off a shared host, and for finding eligible target hosts."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import Learner, QuorumView
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.quorums.nodes import NodePod, NodeSet
from leaderlease.controller.quorums.placement import hosts_for
from leaderlease.controller.quorums.rebalance import MoveAttempts, is_calm, plan_move, still_failed

NOW_S = 1_000.0
HEALTHY = QuorumView(is_known=True, healthy=3, total=3, is_available=True)


def on(hosts: str, **changes: Any) -> NodeSet:
    """Return one quorum node per letter in ``hosts``. Keyword arguments override fields of the first pod."""
    first, *others = (NodePod(f"n-{i}", str(i), host, "r", True, 1.0, False, False) for i, host in enumerate(hosts))
    return NodeSet("n", len(hosts), "r", 0, 5, (replace(first, **changes), *others))


def anywhere(hosts: str) -> dict[str, frozenset[str]]:
    """Return a mapping that allows every pod to run on any of these hosts."""
    return {f"n-{i}": frozenset(hosts) for i in range(5)}


@pytest.mark.parametrize(
    ("placed", "reach", "expected"),
    [
        ("aab", anywhere("abc"), "n-1"),
        ("aaa", anywhere("ab"), "n-2"),
        ("aabbb", anywhere("abc"), "n-4"),
        ("aab", {**anywhere("abc"), "n-1": frozenset("a")}, "n-0"),
        ("aaa", anywhere("a"), ""),
        ("aab", anywhere("ab"), ""),
        ("aabbc", anywhere("abc"), ""),
        ("aab", {"n-0": frozenset("a"), "n-1": frozenset("a"), "n-2": frozenset("abc")}, ""),
    ],
    ids=[
        *("after a drain", "a second host", "the fullest host first", "one volume is bound"),
        *("one host", "two hosts", "five nodes on three hosts", "both volumes are bound"),
    ],
)
def test_node_is_moved_only_if_it_improves_spread_across_hosts(
    placed: str, reach: dict[str, frozenset[str]], expected: str
) -> None:
    pod = plan_move(on(placed), reach, MoveAttempts(), NOW_S).pod
    assert (pod.name if pod else "") == expected


@pytest.mark.parametrize(
    ("nodes", "view"),
    [
        (on("aab", ready_s=0.0), HEALTHY),
        (on("aab", ready_s=NOW_S - 1), HEALTHY),
        (on("aab", is_terminating=True), HEALTHY),
        (on("aab", revision="old"), HEALTHY),
        (on("aabcd"), HEALTHY),
        (on("aab"), replace(HEALTHY, healthy=2)),
        (on("aab"), replace(HEALTHY, learners=(Learner("n-3", "u", 0),))),
    ],
    ids=["unready", "just ready", "terminating", "a canary", "a resize", "a member is down", "a learner"],
)
def test_rebalancing_waits_until_quorum_is_healthy_and_stable(nodes: NodeSet, view: QuorumView) -> None:
    assert is_calm(on("aab"), HEALTHY, NOW_S)
    assert not is_calm(nodes, view, NOW_S)


def test_rebalancing_stops_after_several_ineffective_moves() -> None:
    attempts, moves = MoveAttempts(), []
    for now_s in range(0, 10_000, 10):
        move = plan_move(on("aab"), anywhere("abc"), still_failed(attempts, on("aab")), now_s)
        if move.pod is not None:
            attempts = move.attempts
            moves.append((now_s, move.pod.name))
    assert moves == [(0, "n-1"), (30, "n-0"), (150, "n-1")]
    assert "has stopped" in move.note
    assert plan_move(on("aab"), anywhere("abcd"), attempts, 10_000).pod is not None
    assert plan_move(on("aab"), anywhere("abc"), still_failed(attempts, on("abc")), 10_000).pod is not None


def host(ready: str = "True", **spec: Any) -> Json:
    """Return a Kubernetes node."""
    metadata = {"name": "h", "labels": {"zone": "a", "cores": "4"}}
    return {"metadata": metadata, "spec": spec, "status": {"conditions": [{"type": "Ready", "status": ready}]}}


TAINTED = host(taints=[{"key": "pool", "value": "gpu", "effect": "NoSchedule"}])


@pytest.mark.parametrize(
    ("pod", "found", "is_accepted"),
    [
        ({}, host(), True),
        ({}, host("Unknown"), False),
        ({}, host(unschedulable=True), False),
        ({}, host(taints=[{"key": "pool", "effect": "PreferNoSchedule"}]), True),
        ({}, TAINTED, False),
        ({"tolerations": [{"operator": "Exists"}]}, TAINTED, True),
        ({"tolerations": [{"key": "pool", "value": "gpu"}]}, TAINTED, True),
        ({"tolerations": [{"key": "pool", "value": "cpu"}]}, TAINTED, False),
        ({"tolerations": [{"key": "other", "operator": "Exists"}]}, TAINTED, False),
        ({"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}, TAINTED, False),
        ({"nodeSelector": {"zone": "a"}}, host(), True),
        ({"nodeSelector": {"zone": "b"}}, host(), False),
    ],
)
def test_host_eligibility_respects_readiness_taints_and_node_selector(
    pod: Json, found: Json, is_accepted: bool
) -> None:
    assert bool(hosts_for(pod, [], [found])) == is_accepted


@pytest.mark.parametrize(
    ("kind", "requirement", "is_accepted"),
    [
        ("matchExpressions", "zone In a b", True),
        ("matchExpressions", "zone In b", False),
        ("matchExpressions", "zone NotIn a", False),
        ("matchExpressions", "rack NotIn a", True),
        ("matchExpressions", "rack Exists", False),
        ("matchExpressions", "rack DoesNotExist", True),
        ("matchExpressions", "cores Gt 3", True),
        ("matchExpressions", "cores Lt 3", False),
        ("matchExpressions", "zone Gt 3", False),
        ("matchFields", "metadata.name In h", True),
        ("matchFields", "metadata.name In other", False),
    ],
)
def test_host_must_match_the_affinity_of_pod_and_volume(kind: str, requirement: str, is_accepted: bool) -> None:
    key, operator, *values = requirement.split()
    selector = {"nodeSelectorTerms": [{}, {kind: [{"key": key, "operator": operator, "values": values}]}]}
    pod = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": selector}}}
    assert bool(hosts_for(pod, [], [host()])) == is_accepted
    assert bool(hosts_for({}, [{"spec": {"nodeAffinity": {"required": selector}}}], [host()])) == is_accepted
