"""Pure functions that choose which quorum node to move when several nodes run on the same host.

The operator evicts the node's pod, and the scheduler chooses the new host.

- A node is moved only while all members are healthy and stable, and no other operation is in progress.
- A node is moved only if it can run on a host that has at least two fewer nodes than its current host.
- The scheduler may choose a shared host again, so the operator backs off between attempts and eventually stops. The
  attempt count is reset when a move improves the spread or another host becomes free.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Final

import msgspec

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.quorums.nodes import NodePod, NodeSet

PAUSES_S: Final = (30.0, 120.0, 480.0)
"""The delay after each attempt to move a node. The operator gives up after one attempt per entry."""


class MoveAttempts(msgspec.Struct, frozen=True):
    """The history of pod moves that failed to spread the quorum's nodes more evenly across hosts.

    Attributes:
        at_s: When the last move began, in Unix seconds.
        pairs: The number of node pairs that shared a host before the last move.
        hosts: The free hosts that the moves targeted.
    """

    count: int = 0
    at_s: float = -math.inf
    pairs: int = 0
    hosts: frozenset[str] = frozenset()


class Move(msgspec.Struct, frozen=True):
    """The next step in spreading the nodes across hosts.

    Attributes:
        note: A status message that describes what the operator is doing or what an administrator can do.
        pod: The pod to evict now, or None if no pod may be moved.
        attempts: The attempt history including this move. Only meaningful if ``pod`` is set.
    """

    note: str
    pod: NodePod | None = None
    attempts: MoveAttempts = MoveAttempts()


def shared_pairs(nodes: NodeSet) -> int:
    """Count the pairs of quorum nodes that run on the same host. Rebalancing aims to reduce this count."""
    return sum(math.comb(count, 2) for count in Counter(pod.host for pod in nodes.pods if pod.host).values())


def is_calm(nodes: NodeSet, view: QuorumView, now_s: float) -> bool:
    """Return whether the quorum is stable enough to move a node to another host.

    All pods must be up to date, because evicting an outdated pod would recreate it from the new template, even during a
    canary rollout.
    """
    return (
        view.is_available
        and not view.learners
        and view.healthy == view.total == nodes.replicas == len(nodes.pods)
        and all(pod.revision == nodes.revision and not pod.is_terminating for pod in nodes.pods)
        and all(0 < pod.ready_s <= now_s - nodes.steady_s for pod in nodes.pods)
    )


def still_failed(attempts: MoveAttempts, nodes: NodeSet) -> MoveAttempts:
    """Return ``attempts``, with its failure count reset if the last move spread the nodes more evenly."""
    return MoveAttempts(at_s=attempts.at_s) if shared_pairs(nodes) < attempts.pairs else attempts


def plan_move(nodes: NodeSet, reach: Mapping[str, frozenset[str]], attempts: MoveAttempts, now_s: float) -> Move:
    """Return the next rebalancing step for a stable quorum whose nodes share a host.

    Args:
        nodes: The StatefulSet and its pods.
        reach: Maps each pod name to the hosts on which the pod can run with its volume.
        attempts: The previous unsuccessful moves.
        now_s: The current Unix time.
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
    after = MoveAttempts(count=count + 1, at_s=now_s, pairs=shared_pairs(nodes), hosts=attempts.hosts | hosts)
    return Move(note, movable[count % len(movable)], after)
