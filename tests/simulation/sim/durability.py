"""Helpers for inspecting the durable state on the disks of a simulated quorum."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from leaderlease.paxos.register import LEASE
from simulation.sim.disk import Rows

if TYPE_CHECKING:
    from simulation.sim.world import World


def _term(world: World, disk: Rows, lease: str) -> int:
    """Return the lease's term on this disk, or the cluster's minimum term if that is higher."""
    record = disk.records.get(LEASE + lease)
    return max(world.roster.latest.floor, record.value.term if record is not None and record.value is not None else 0)


def durable_terms(world: World) -> list[dict[str, int]]:
    """Return each member's durable terms, by lease."""
    disks = [disk for disk in world.honest_disks() if world.roster.latest.member(disk.member) is not None]
    return [{lease: _term(world, disk, lease) for lease in world.leases} for disk in disks]


def unknown_boots(world: World) -> Iterator[tuple[str, str]]:
    """Yield (node, peer) for each node that is connected to a peer but has not stored the peer's incarnation."""
    living = {node.member: node for node in world.nodes.values() if not node.process.is_dead}
    for node in living.values():
        if node.storage.queued:
            continue
        for uuid, link in node.peers.links.items():
            peer = living.get(uuid)
            end = link.connection._transport if link.connection is not None else None
            # A link may be up with a process that has lost power a moment ago.
            if peer is None or not link.is_up or end is None or end.other.process is not peer.process:
                continue
            if node.disk.peers.get(uuid) != peer.storage.identity.boot:
                yield node.name, peer.name


def lost_by_majority(world: World, lease: str, term: int) -> int | None:
    """Return None if a majority of disks store ``term`` or a later term, and otherwise the number of disks that do."""
    having = {disk.member for disk in world.roster.disks() if _term(world, disk, lease) >= term}
    return None if world.roster.deciding().quorum().is_met(having) else len(having)
