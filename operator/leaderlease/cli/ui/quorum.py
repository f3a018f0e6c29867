"""Turns the answers of the nodes into the rows of the view "Quorum"."""

import msgspec

from leaderlease.diagnosis.members import MemberRow
from leaderlease.paxos.ballot import shown_counter
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.session.members import MemberInfo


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

    name: str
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
    round_trip_ms: float | None
    leases_held: int
    sessions: int
    peers: dict[str, Peer]


class NodeRow(msgspec.Struct, frozen=True):
    """A member, or an endpoint that is not known to be one. Unknown texts are empty."""

    name: str
    member: str
    endpoint: str
    state: str
    reason: str
    figures: Figures | None


class LearnerRow(msgspec.Struct, frozen=True):
    """A node that copies the registers in order to become a member. The percentage is None until it has begun."""

    name: str
    address: str
    is_reachable: bool
    percent: int | None


def describe_node(row: MemberRow) -> NodeRow:
    """Return the row of a member or an endpoint."""
    answer = row.answer
    reason = row.reason or ("" if answer.endpoint else "other members reach it; no endpoint of this page does")
    figures = _figures(answer.status, answer.round_trip_ms) if answer.status is not None else None
    return NodeRow(row.label, row.member, answer.endpoint, row.state, reason, figures)


def describe_learner(info: MemberInfo) -> LearnerRow:
    """Return the row of a node that waits to become a member."""
    percent = 100 * info.copied // info.registers if info.registers else None
    return LearnerRow(info.name, info.address, info.is_reachable, percent)


def _figures(status: NodeStatus, round_trip_ms: float | None) -> Figures:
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
        peers={member: Peer(name, is_up, ms if ms >= 0 else None) for name, member, is_up, ms in status.peers},
    )
