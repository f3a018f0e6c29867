"""Builds the node status used by ``leaderlease status``, ``/v1/quorum`` and the metrics."""

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.grants.declarations import Declarations
from leaderlease.wire.session import NodeStatus


def node_status(
    driver: Driver,
    declarations: Declarations,
    *,
    name: str,
    version: str,
    sessions: int,
    unready: int,
    learners: int,
    locks_wait: bool,
) -> NodeStatus:
    """Return this node's status, including its view of its peers' health."""
    driver.stats.committed(driver.storage.fsync_seconds())
    identity = driver.storage.identity
    quorum = driver.quorum
    healthy = driver.connected & quorum.members
    others = [m for m in driver.configuration.members if m.uuid != driver.member]
    peers = tuple((m.name, m.uuid, m.uuid in healthy, driver.round_trip_ms.get(m.uuid, -1.0)) for m in others)
    return NodeStatus(
        request=0,
        name=name,
        member=driver.member,
        cluster=identity.cluster,
        incarnation=identity.boot.incarnation,
        epoch=driver.epoch,
        version=version,
        ballot_highest=max(driver.proposer.counter, driver.acceptor.counter_max),
        fsync_p99_ms=driver.stats.fsync_p99_ms(),
        leases_held=driver.acceptor.count_held(driver.ports.now_ms()),
        sessions=sessions,
        members_total=len(quorum.members),
        members_healthy=len(healthy),
        can_lose=quorum.can_lose(healthy),
        is_quorum_available=quorum.is_met(healthy),
        peers=peers,
        unready=unready,
        learners=learners,
        era=driver.configuration.era,
        locks_wait=locks_wait,
        carried=len(declarations.carried),
        longest_grant_ms=declarations.longest_grant_ms,
        is_disk_stalled=driver.is_disk_stalled(),
    )
