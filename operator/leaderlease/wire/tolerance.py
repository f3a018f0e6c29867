"""Decides how many more failures a quorum tolerates. Nodes, ``status``, the page and the operator share this rule.

- The tolerance is that of the weakest node that has a majority. A node that reaches every member does not show that two
  others depend on it, because the link between them is broken.
- A member with a stalled disk still renews leases, so it counts for the majority. It grants none and will exit, so it
  does not count for the tolerance.
- A link is broken if one of its ends does not reach the other, although that one is known to run.
"""

from collections.abc import Iterable, Mapping, Set

import msgspec

from leaderlease.paxos.majority import majority
from leaderlease.wire.session import NodeStatus


class Tolerance(msgspec.Struct, frozen=True):
    """The health of a quorum. Members are given by name.

    Attributes:
        healthy: The members that the weakest node with a majority can use. Without such a node, the most members that
            any node reaches.
        can_lose: The further failures that the quorum tolerates. Negative if no node has a majority.
        unusable: For each node with a majority, the members that it cannot use.
        down: The members that no node reaches.
        broken_links: The two ends of each link that is broken in one or both directions.
    """

    total: int = 0
    healthy: int = 0
    can_lose: int = -1
    unusable: frozenset[frozenset[str]] = frozenset()
    down: tuple[str, ...] = ()
    stalled: tuple[str, ...] = ()
    broken_links: tuple[tuple[str, str], ...] = ()


def judge(total: int, missed: Mapping[str, Set[str]], stalled: Set[str]) -> Tolerance:
    """Return the tolerance of a quorum of ``total`` members.

    Args:
        missed: For each node that has reported, and at least one, the members that it does not reach.
        stalled: The members whose disk is stalled.
    """
    need = majority(total)
    reports = [frozenset(names) for names in missed.values()]
    down = frozenset.intersection(*reports)
    unusable = frozenset(names | stalled for names in reports if total - len(names) >= need)
    healthy = total - (max(map(len, unusable)) if unusable else min(map(len, reports)))
    links = {(min(one, other), max(one, other)) for one, names in missed.items() for other in names - down}
    return Tolerance(
        total=total,
        healthy=healthy,
        can_lose=max(0, healthy - need) if unusable else healthy - need,
        unusable=unusable,
        down=tuple(sorted(down)),
        stalled=tuple(sorted(stalled)),
        broken_links=tuple(sorted(links)),
    )


def tolerance_of(statuses: Iterable[NodeStatus]) -> Tolerance:
    """Return the tolerance of a quorum from the answers of some of its nodes.

    During a change of members, the answers describe different quorums. The latest one that has a majority counts.
    """
    answers = list(statuses)
    if not answers:
        return Tolerance()
    latest = max(answers, key=lambda one: (one.is_quorum_available, one.epoch))
    answers = [one for one in answers if (one.cluster, one.epoch) == (latest.cluster, latest.epoch)]
    found = judge(
        latest.members_total,
        missed={one.name: {name for name, _, is_reachable, _ in one.peers if not is_reachable} for one in answers},
        stalled={one.name for one in answers if one.is_disk_stalled},
    )
    # A node's own figure also covers what it has heard from peers that have not answered here.
    heard = min((one.can_lose for one in answers if one.is_quorum_available), default=found.can_lose)
    if heard < found.can_lose:
        return msgspec.structs.replace(found, healthy=majority(found.total) + heard, can_lose=heard)
    return found


def outlook(healthy: int, total: int) -> str:
    """Return a clause that says what a quorum tolerates while a majority is connected."""
    spare = healthy - majority(total)
    if spare < 0:
        return "leases are renewed, but none is granted until a stalled disk answers again"
    failures = {0: "no more failures", 1: "1 more failure"}.get(spare, f"{spare} more failures")
    return f"the quorum tolerates {failures}"


def warnings_of(tolerance: Tolerance) -> list[str]:
    """Return a warning for each stalled disk and broken link. Every node words them alike, so copies can be dropped."""
    disks = (
        f"the disk of {name} is stalled: that node grants no lease, and exits if the stall lasts"
        for name in tolerance.stalled
    )
    return [*disks, *map(link_warning, tolerance.broken_links)]


def link_warning(link: tuple[str, str]) -> str:
    """Return the warning about a broken link."""
    return f"the link between {link[0]} and {link[1]} is broken: check the network between them, and their --peers"
