"""Performs disaster recovery on a ``support.nodes`` cluster, using the data on the surviving disks."""

from typing import Any

from leaderlease.node.lifecycle.carried import carry, first_records, merge
from leaderlease.paxos.membership import MEMBER_KEY, configuration_value, first_configuration
from leaderlease.paxos.register import Record
from leaderlease.wire import session as wire
from support.memory import MemoryDisk
from support.nodes import CLUSTER, Cluster, Node


def recover(cluster: Cluster, survivors: str = "1", *, without_records: str = "") -> None:
    """Stop all nodes, and bootstrap the recovered cluster on new disks with the next era number.

    Args:
        survivors: The members whose disks have survived.
        without_records: The founding members that store only the configuration, as on the disk of an old release.
    """
    era, names = cluster.configuration.era, list(cluster.nodes)
    for name in names:
        cluster.crash(name)
    carried = merge(carry(cluster[name].disk.records.values(), era) for name in survivors)
    cluster.configuration = first_configuration(CLUSTER, {name: (name, f"{name}:7401") for name in names}, era + 1)
    ballot, value = configuration_value(cluster.configuration)
    cluster.nodes = {}
    for name in names:
        disk = MemoryDisk(name)
        records = [] if name in without_records else first_records(carried, cluster.configuration)
        disk.records.update({record.key: record for record in (Record(MEMBER_KEY, ballot, ballot, value), *records)})
        cluster.nodes[name] = Node(cluster, disk)
    for name in names:
        cluster._connect(name)
    cluster.run()


def confirm(cluster: Cluster, member: int = 1, era: int = 1, run_ms: int = 100) -> list[Any]:
    """Send a ``confirm-locks`` request for the given era to a node, and return the node's responses."""
    client = cluster[member].client()
    client.tell(wire.ConfirmLocksRequest(1, era))
    cluster.run(run_ms)
    return client.inbox
