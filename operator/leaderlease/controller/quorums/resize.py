"""Plans the next step in resizing a quorum, and decides when to compact it. Performs no I/O.

- Every member has a pod. The StatefulSet grows before members are added, and shrinks after they are removed.
- Members are added or removed two at a time. A change cannot be undone, so all remaining members must be reachable.
- Each step is derived from the state that the nodes report, so any operator replica can continue a resize.
- Without a majority, missing pods are restored and nothing else is changed.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from leaderlease.controller.connections.quorum_view import QuorumView, pod_names
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.node.config import PORT_CLIENT, PORT_PEER
from leaderlease.paxos.membership import MEMBERS_MAX
from leaderlease.wire.session.members import MemberInfo, Members
from leaderlease.wire.tolerance import Tolerance

STEP_MEMBERS: Final = 2
"""The number of members added or removed in each step. Steps of two keep the member count odd."""
KEY_PEERS: Final = "LEADERLEASE_PEERS"
KEY_ENDPOINTS: Final = "LEADERLEASE_ENDPOINTS"
COMPACTION_PAUSE_S: Final = 600.0
"""Minimum interval between compaction attempts, each of which briefly pauses the quorum."""
_UNKNOWN: Final = Tolerance()


class ResizeStep(msgspec.Struct, frozen=True):
    """The next step in resizing a quorum.

    Attributes:
        pods: The replica count to set on the StatefulSet. If None, the count is not changed.
        add: The UUIDs of the learners to add now.
        remove: The UUIDs of the members to remove now.
        progress: A description of the step or of what it is waiting for. Empty if no resize is needed.
    """

    pods: int | None = None
    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    progress: str = ""


def pods_needed(stateful_set: str, members: Iterable[str]) -> int:
    """Return the smallest replica count at which the StatefulSet runs a pod for each of its quorum members."""
    names = pod_names(stateful_set, MEMBERS_MAX)
    return max((names.index(name) + 1 for name in members if name in names), default=0)


def plan_resize(
    wanted: int, nodes: NodeSet, report: Members, open_epoch: int, tolerance: Tolerance = _UNKNOWN
) -> ResizeStep:
    """Return the next resize step for a quorum that has a majority.

    Args:
        wanted: The LeaderQuorum's ``spec.replicas``.
        nodes: The StatefulSet and its pods.
        report: The current membership, as reported by one node.
        open_epoch: The latest epoch in which a node is known to have served requests.
        tolerance: The stalled disks and broken links, which ``report`` does not show.
    """
    if report.epoch != open_epoch:
        # Either the report is old, or the new members may still copy from the removed ones.
        return ResizeStep(progress=f"waiting for epoch {max(report.epoch, open_epoch)}")
    members = {one.name: one for one in report.nodes if one.role == "Member"}
    if foreign := sorted(members.keys() - set(pod_names(nodes.name, MEMBERS_MAX))):
        return ResizeStep(
            progress=f"cannot resize: some members are not pods of StatefulSet {nodes.name}: {', '.join(foreign)}"
        )
    names = pod_names(nodes.name, wanted)
    needed = pods_needed(nodes.name, members)
    missing = [name for name in names if name not in members][:STEP_MEMBERS]
    leaving = [] if missing else sorted(members.keys() - set(names))[-STEP_MEMBERS:]
    if not missing and not leaving:
        return ResizeStep(wanted)
    pods = max(wanted, needed)
    # An update waits until all pods are ready, and learners never are. So it takes precedence over a resize only while
    # there are no learners.
    if nodes.old and (nodes.replicas <= needed or not missing):
        return ResizeStep(needed, progress="waiting until all nodes are updated")
    stopping = {pod.name for pod in nodes.pods if pod.is_terminating}
    up = [one for one in report.nodes if one.is_reachable and one.name not in stopping]
    learners = {one.name: one for one in up if one.role == "Learner"}
    absent = [name for name in sorted(members) if name not in leaving and members[name] not in up]
    absent += [name for name in missing if name not in learners]
    if absent:
        return ResizeStep(pods, progress=f"waiting for {', '.join(absent)}")
    if missing:
        return ResizeStep(pods, add=_uuids(learners, missing), progress=f"adding {', '.join(missing)}")
    # The smaller quorum would begin with a failure, and have fewer members to make up for it.
    troubles = [f"the disk of {name}" for name in tolerance.stalled if name not in leaving]
    troubles += [f"the link between {a} and {b}" for a, b in tolerance.broken_links if not {a, b} & set(leaving)]
    if troubles:
        return ResizeStep(pods, progress=f"waiting for {', '.join(troubles)}")
    return ResizeStep(pods, remove=_uuids(members, leaving), progress=f"removing {', '.join(leaving)}")


def _uuids(nodes: dict[str, MemberInfo], names: list[str]) -> tuple[str, ...]:
    return tuple(nodes[name].uuid for name in names)


def plan_restore(nodes: NodeSet, recorded: int, view: QuorumView) -> ResizeStep:
    """Return the step that restores the missing pods of a quorum that has no majority.

    Args:
        nodes: The StatefulSet and its pods.
        recorded: The replica count that the operator last set, or 0 if it has never set one.
        view: The quorum state reported by the remaining nodes.
    """
    pods = max(recorded, pods_needed(nodes.name, (one.name for one in view.members if view.is_known)))
    return ResizeStep(pods if pods > nodes.replicas else None)


def node_environment(nodes: NodeSet, count: int) -> dict[str, str]:
    """Return the environment variables that list the peers and client endpoints for a quorum of ``count`` pods."""
    names = pod_names(nodes.name, count)
    return {
        KEY_PEERS: ",".join(f"{name}={name}.{nodes.domain}:{PORT_PEER}" for name in names),
        KEY_ENDPOINTS: ",".join(f"{name}.{nodes.domain}:{PORT_CLIENT}" for name in names),
    }


def is_compaction_due(threshold: int, report: Members, nodes: NodeSet, since_last_s: float) -> bool:
    """Return whether the quorum should be compacted now.

    Compaction requires that enough leases are vacant, all members are reachable, and no rollout or membership change is
    in progress.

    Args:
        threshold: The number of vacant leases that triggers compaction. If 0, compaction is disabled.
        report: The current membership report from a node.
        nodes: The state of the nodes' StatefulSet.
        since_last_s: The time in seconds since the last compaction attempt.
    """
    is_healthy = all(one.role == "Member" and one.is_reachable for one in report.nodes)
    is_updated = all(pod.revision == nodes.revision and not pod.is_terminating for pod in nodes.pods)
    return 0 < threshold <= report.vacant and is_healthy and is_updated and since_last_s >= COMPACTION_PAUSE_S
