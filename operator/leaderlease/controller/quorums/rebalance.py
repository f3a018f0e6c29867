"""Decides which node leaves a shared host. The operator evicts its pod, and the scheduler chooses the new host. Pure.

Rule 1: a node moves only while all members are healthy and steady, and nothing else is in progress.
Rule 2: a node moves only if it can reach a host that has at least two nodes fewer than its own.
Rule 3: the scheduler may choose a shared host again. So attempts pause, and end, until one has helped or another host
        has become free.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Final

import msgspec

from leaderlease.controller.link.quorum_view import QuorumView
from leaderlease.controller.quorums.nodes import NodePod, NodeSet

PAUSES_S: Final = (30.0, 120.0, 480.0)
"""The pause after each attempt. After the last one, the operator stops."""


class Attempts(msgspec.Struct, frozen=True):
    """The moves that have not helped so far.

    Attributes:
        at_s: When the last one began, in Unix seconds.
        pairs: Pairs of nodes that shared a host before it.
        hosts: The free hosts at which they aimed.
    """

    count: int = 0
    at_s: float = -math.inf
    pairs: int = 0
    hosts: frozenset[str] = frozenset()


class Move(msgspec.Struct, frozen=True):
    """The next step of a rebalance.

    Attributes:
        note: What the operator does, or what an administrator can do.
        pod: The pod to evict now; None if no pod may move.
        attempts: The attempts including this one, if there is a pod.
    """

    note: str
    pod: NodePod | None = None
    attempts: Attempts = Attempts()


def shared_pairs(nodes: NodeSet) -> int:
    """Count the pairs of nodes that share a host. Every useful move lowers this number."""
    return sum(math.comb(count, 2) for count in Counter(pod.host for pod in nodes.pods if pod.host).values())


def is_calm(nodes: NodeSet, view: QuorumView, now_s: float) -> bool:
    """Return whether a node may move (rule 1). An outdated pod would return with the new template, even in a canary."""
    return (
        view.is_available
        and not view.learners
        and view.healthy == view.total == nodes.replicas == len(nodes.pods)
        and all(pod.revision == nodes.revision and not pod.is_terminating for pod in nodes.pods)
        and all(0 < pod.ready_s <= now_s - nodes.steady_s for pod in nodes.pods)
    )


def still_failed(attempts: Attempts, nodes: NodeSet) -> Attempts:
    """Forget the attempts if the nodes of a calm quorum are spread better than before the last one (rule 3)."""
    return Attempts(at_s=attempts.at_s) if shared_pairs(nodes) < attempts.pairs else attempts


def plan_move(nodes: NodeSet, reach: Mapping[str, frozenset[str]], attempts: Attempts, now_s: float) -> Move:
    """Return the next step for a calm quorum whose nodes share a host.

    Args:
        nodes: All pods.
        reach: Pod name -> the hosts on which it can run with its volume.
        attempts: The earlier moves.
        now_s: Unix seconds.
    """
    counts = Counter(pod.host for pod in nodes.pods)
    free = {
        pod: frozenset(host for host in reach.get(pod.name, ()) if counts[host] + 2 <= counts[pod.host])
        for pod in nodes.pods
    }
    movable = sorted((pod for pod in nodes.pods if free[pod]), key=lambda pod: (-counts[pod.host], -pod.ordinal))
    if not movable:
        return Move("no free host accepts one of them with its volume")
    hosts = frozenset().union(*free.values())
    count = attempts.count if hosts <= attempts.hosts else 0
    if count >= len(PAUSES_S):
        return Move(f"the operator has stopped after {count} moves, because the scheduler chose no free host")
    note = "the operator moves one of them to a free host"
    if now_s < attempts.at_s + PAUSES_S[max(0, count - 1)]:
        return Move(note)
    after = Attempts(count=count + 1, at_s=now_s, pairs=shared_pairs(nodes), hosts=attempts.hosts | hosts)
    return Move(note, movable[count % len(movable)], after)
