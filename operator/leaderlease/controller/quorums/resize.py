"""Plans the next step towards the wanted number of members. Pure.

Rule 1: every member has a pod. The StatefulSet grows before members are added, and shrinks after they were removed.
Rule 2: members change two at a time, and only while all that stay are reachable, because a change cannot be undone.
Rule 3: each step follows from what the nodes report, so any replica of the operator can take the next one.
Rule 4: without a majority, missing pods are restored and nothing else is changed.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from leaderlease.controller.link.endpoints import pod_names
from leaderlease.controller.link.quorum_view import QuorumView
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.node.config import PORT_CLIENT, PORT_PEER
from leaderlease.paxos.membership import MEMBERS_MAX
from leaderlease.wire.session.members import MemberInfo, Members

STEP_MEMBERS: Final = 2
"""Members that one change adds or removes, so that their number stays odd."""
KEY_PEERS: Final = "LEADERLEASE_PEERS"
KEY_ENDPOINTS: Final = "LEADERLEASE_ENDPOINTS"


class Step(msgspec.Struct, frozen=True):
    """The next step of a resize.

    Attributes:
        pods: Replicas that the StatefulSet must have; None leaves it alone.
        add: Uuids of the learners to add now.
        remove: Uuids of the members to remove now.
        progress: A description of the step, or of what it waits for; empty if no resize is needed.
    """

    pods: int | None = None
    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    progress: str = ""


def pods_needed(stateful_set: str, members: Iterable[str]) -> int:
    """Return the lowest number of replicas at which each member that belongs to the StatefulSet has a pod."""
    names = pod_names(stateful_set, MEMBERS_MAX)
    return max((names.index(name) + 1 for name in members if name in names), default=0)


def plan_resize(wanted: int, nodes: NodeSet, report: Members, open_epoch: int) -> Step:
    """Return the next step for a quorum that has a majority.

    Args:
        wanted: ``spec.replicas`` of the LeaderQuorum.
        nodes: The StatefulSet.
        report: The current answer of a node.
        open_epoch: The latest epoch in which a node is known to have served.
    """
    if report.epoch != open_epoch:
        # Either the report is old, or the new members may still copy from the removed ones.
        return Step(progress=f"waiting for epoch {max(report.epoch, open_epoch)}")
    members = {one.name: one for one in report.nodes if one.role == "Member"}
    if foreign := sorted(members.keys() - set(pod_names(nodes.name, MEMBERS_MAX))):
        return Step(progress=f"cannot resize: {', '.join(foreign)} must be in StatefulSet {nodes.name}")
    names = pod_names(nodes.name, wanted)
    needed = pods_needed(nodes.name, members)
    missing = [name for name in names if name not in members][:STEP_MEMBERS]
    leaving = [] if missing else sorted(members.keys() - set(names))[-STEP_MEMBERS:]
    if not missing and not leaving:
        return Step(wanted)
    pods = max(wanted, needed)
    # An update waits until all pods are ready, and learners are not. So it goes first only while there are none.
    if nodes.old and (nodes.replicas <= needed or not missing):
        return Step(needed, progress="waiting until all nodes are updated")
    stopping = {pod.name for pod in nodes.pods if pod.is_terminating}
    up = [one for one in report.nodes if one.is_reachable and one.name not in stopping]
    learners = {one.name: one for one in up if one.role == "Learner"}
    absent = [name for name in sorted(members) if name not in leaving and members[name] not in up]
    absent += [name for name in missing if name not in learners]
    if absent:
        return Step(pods, progress=f"waiting for {', '.join(absent)}")
    if missing:
        return Step(pods, add=_uuids(learners, missing), progress=f"adding {', '.join(missing)}")
    return Step(pods, remove=_uuids(members, leaving), progress=f"removing {', '.join(leaving)}")


def _uuids(nodes: dict[str, MemberInfo], names: list[str]) -> tuple[str, ...]:
    return tuple(nodes[name].uuid for name in names)


def plan_restore(nodes: NodeSet, recorded: int, view: QuorumView) -> Step:
    """Return the step for a quorum without a majority (rule 4).

    Args:
        nodes: The StatefulSet.
        recorded: The replicas that the operator has set last; 0 if it never has.
        view: What the remaining nodes report.
    """
    pods = max(recorded, pods_needed(nodes.name, (one.name for one in view.members if view.is_known)))
    return Step(pods if pods > nodes.replicas else None)


def node_environment(nodes: NodeSet, count: int) -> dict[str, str]:
    """Return the variables of a node that depend on the number of pods."""
    names = pod_names(nodes.name, count)
    return {
        KEY_PEERS: ",".join(f"{name}={name}.{nodes.domain}:{PORT_PEER}" for name in names),
        KEY_ENDPOINTS: ",".join(f"{name}.{nodes.domain}:{PORT_CLIENT}" for name in names),
    }
