"""Turns the answers of the nodes into the rows of the view "Quorum"."""

from collections.abc import Sequence

import msgspec

from leaderlease.diagnosis import node_states
from leaderlease.paxos.ballot import shown_counter
from leaderlease.ui.probe import Probe
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.session.members import MemberInfo
from leaderlease.wire.standing import name_at


class Health(msgspec.Struct, frozen=True):
    """The verdict of ``leaderlease status`` about the whole quorum."""

    members_total: int
    members_healthy: int
    can_lose: int
    is_available: bool
    summary: str
    warnings: list[str]


class Peer(msgspec.Struct, frozen=True):
    """Another member, as one node sees it. The round trip is None if it is unknown."""

    is_reachable: bool
    round_trip_ms: float | None


class Figures(msgspec.Struct, frozen=True):
    """What a node that answers reports about itself.

    Attributes:
        ballot: Text, because a ballot can be too large for a number in JavaScript.
        peers: The other members by their UUID.
    """

    cluster: str
    version: str
    era: int
    epoch: int
    ballot: str
    fsync_p99_ms: float
    round_trip_ms: float
    leases_held: int
    sessions: int
    peers: dict[str, Peer]


class Node(msgspec.Struct):
    """A member, or an endpoint that is not known to be one. Unknown texts are empty."""

    name: str
    member: str
    endpoint: str
    state: str
    reason: str
    figures: Figures | None = None


class Learner(msgspec.Struct, frozen=True):
    """A node that copies the registers in order to become a member. The percentage is None until it has begun."""

    name: str
    address: str
    is_reachable: bool
    percent: int | None


def describe_nodes(probes: Sequence[Probe]) -> list[Node]:
    """Return a row for each endpoint, and for each member that only other nodes report."""
    nodes = [_describe(probe) for probe in probes]
    statuses = [status for probe in probes if (status := probe.status) is not None]
    epoch = max((status.epoch for status in statuses), default=0)
    peers = [peer for status in statuses if status.epoch == epoch for peer in status.peers]
    listed = {node.member for node in nodes}
    missing = {member: name for name, member, _, _ in peers if member not in listed}
    reached = {member for _, member, is_reachable, _ in peers if is_reachable}
    unnamed = [node for node in nodes if not node.name]
    standings = [probe.standing for probe in probes]
    for member, name in missing.items():
        same = [node for node in unnamed if name_at(node.endpoint, standings) == name]
        if same := same or (unnamed if len(unnamed) == len(missing) == 1 else []):
            same[0].name, same[0].member = name, member
        else:
            nodes.append(Node(name, member, "", node_states.UNREACHABLE, "the other members do not reach it"))
    for node in nodes:
        if node.state == node_states.UNREACHABLE and node.member in reached:
            why = f", but this page does not: {node.reason}" if node.endpoint else "; no endpoint of this page does"
            node.state, node.reason = node_states.SEEN_BY_PEERS, f"other members reach it{why}"
    return sorted(nodes, key=lambda node: (not node.name, len(node.name), node.name))


def describe_learner(info: MemberInfo) -> Learner:
    """Return the row of a node that waits to become a member."""
    percent = 100 * info.copied // info.registers if info.registers else None
    return Learner(info.name, info.address, info.is_reachable, percent)


def _describe(probe: Probe) -> Node:
    status, standing = probe.status, probe.standing
    reason = standing.reason if standing is not None else probe.failure
    if status is not None:
        state = node_states.serving(is_disk_stalled=status.is_disk_stalled)
        return Node(status.name, status.member, probe.endpoint, state, reason, _figures(status, probe.round_trip_ms))
    if standing is not None:
        state = node_states.not_serving(standing.state)
        return Node(standing.name, standing.member, probe.endpoint, state, reason)
    name, member = (probe.last.name, probe.last.member) if probe.last is not None else ("", "")
    return Node(name, member, probe.endpoint, node_states.UNREACHABLE, reason)


def _figures(status: NodeStatus, round_trip_ms: float) -> Figures:
    return Figures(
        cluster=status.cluster,
        version=status.version,
        era=status.era,
        epoch=status.epoch,
        ballot=shown_counter(status.ballot_highest),
        fsync_p99_ms=status.fsync_p99_ms,
        round_trip_ms=round_trip_ms,
        leases_held=status.leases_held,
        sessions=status.sessions,
        peers={member: Peer(is_up, ms if ms >= 0 else None) for _, member, is_up, ms in status.peers},
    )
