"""Finds a lease that is too short for the network between the nodes."""

import math
from typing import Final

from leaderlease.base.parsing.times import format_duration
from leaderlease.diagnosis.facts import Facts
from leaderlease.paxos.majority import majority, majority_trip_ms
from leaderlease.wire.session import NodeStatus

TRIPS_PER_LEASE: Final = 10
"""A lease must last for this many round trips, or its holder may not renew it in time."""


def network_notes(facts: Facts) -> list[str]:
    """Return a note if the lease is too short even at the node that is nearest to a majority."""
    duration_ms = facts.spec.duration_ms if facts.spec is not None else None
    trips_ms = (_majority_trip_ms(node.status) for node in facts.nodes if node.status is not None)
    trip_ms = min((one for one in trips_ms if one is not None), default=0)
    if not duration_ms or duration_ms >= TRIPS_PER_LEASE * trip_ms:
        return []
    least_ms = 1_000 * math.ceil(TRIPS_PER_LEASE * trip_ms / 1_000)
    note = (
        f"the duration of {format_duration(duration_ms)} is too short for the network: a majority of the nodes takes "
        f"{format_duration(round(trip_ms))} to answer, so holders may lose the lease, or never get it. If that time is "
        f"usual, set a duration of at least {format_duration(least_ms)}"
    )
    return [note]


def _majority_trip_ms(status: NodeStatus) -> float | None:
    """Return the round trip from a node to its nearest majority, or None if it has not measured one."""
    trips_ms = [trip_ms for _, _, is_up, trip_ms in status.peers if is_up and trip_ms >= 0]
    need = majority(status.members_total)
    return majority_trip_ms(trips_ms, need) if 1 + len(trips_ms) >= need else None
