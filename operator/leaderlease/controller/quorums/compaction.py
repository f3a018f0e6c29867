"""Decides when the operator compacts its own quorum. Pure."""

from typing import Final

from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.wire.session.members import Members

PAUSE_S: Final = 600.0
"""Minimum time between two attempts, because each one briefly pauses the quorum."""


def is_compaction_due(threshold: int, report: Members, nodes: NodeSet, since_last_s: float) -> bool:
    """Return whether to compact now: enough leases are vacant, all members are up, and nothing else is in progress.

    Args:
        threshold: Number of vacant leases; 0 never compacts.
        report: The current answer of a node.
        nodes: The StatefulSet.
        since_last_s: Time since the last attempt.
    """
    is_healthy = all(one.role == "Member" and one.is_reachable for one in report.nodes)
    is_updated = all(pod.revision == nodes.revision and not pod.is_terminating for pod in nodes.pods)
    return 0 < threshold <= report.vacant and is_healthy and is_updated and since_last_s >= PAUSE_S
