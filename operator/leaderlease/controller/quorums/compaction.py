"""Decides when the operator compacts its own quorum. Performs no I/O."""

from typing import Final

from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.wire.session.members import Members

PAUSE_S: Final = 600.0
"""Minimum interval between compaction attempts, each of which briefly pauses the quorum."""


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
    return 0 < threshold <= report.vacant and is_healthy and is_updated and since_last_s >= PAUSE_S
