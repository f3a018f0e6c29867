"""Simulated clusters whose nodes keep few or no vacant leases in memory."""

import pytest

from leaderlease.node.engine.core.vacant import SWEEP_MAX_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.register import LEASE, Record, lease_name
from leaderlease.wire.session import Granted
from support.core import ALICE, BOB
from support.nodes import NAME, Cluster, holding

PAGE = 4
"""The number of records in one read, so that a few leases fill several pages."""


def keep_in_memory(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    """Make nodes keep ``count`` unused vacant leases in memory."""
    monkeypatch.setattr("leaderlease.paxos.unloaded.VACANT_KEPT", count)
    monkeypatch.setattr("leaderlease.node.engine.core.vacant.PAGE_RECORDS", PAGE)


def names(count: int) -> list[str]:
    """Return the names of ``count`` leases, sorted."""
    return [f"jobs/{number:05}" for number in range(count)]


def released_record(name: str, term: int = 1) -> Record:
    """Return the record of a lease that Alice has released."""
    ballot = Ballot(term, "1", 1)
    return Record(LEASE + name, ballot, ballot, Value(term, ALICE), released=True)


def filled(count: int, at: str = "123") -> Cluster:
    """Return a cluster that has started with ``count`` released leases on the disks of the members ``at``."""
    cluster = Cluster()
    for member in at:
        cluster[member].disk.records |= {LEASE + name: released_record(name) for name in names(count)}
    for member in "123":
        cluster.restart(member)
    cluster.run(10)
    return cluster


def release(cluster: Cluster, name: str = NAME, who: Holder = ALICE, member: int = 1) -> None:
    """Acquire and release a lease."""
    holding(cluster, member, who=who, name=name).release(who, name=name)
    cluster.run(10)


def sweep(cluster: Cluster) -> None:
    """Run until every node has looked for leases to unload."""
    cluster.run(SWEEP_MAX_MS + 100)


def in_memory(cluster: Cluster, member: int | str) -> list[str]:
    """Return the names of the leases that a node has in memory."""
    return sorted(lease_name(key) for key in cluster[member].driver.acceptor.registers if key.startswith(LEASE))


def on_disk(cluster: Cluster, member: int | str) -> dict[str, int]:
    """Return the terms of the leases that a node has on disk, by name."""
    records = cluster[member].disk.records.items()
    return {lease_name(key): one.value.term for key, one in records if key.startswith(LEASE) and one.value}


def next_term(cluster: Cluster, name: str = NAME, member: int | str = 2) -> int | None:
    """Return the term that Bob is granted at once, or None if he is refused."""
    bob = cluster[member].client("bob")
    bob.acquire(BOB, is_waiting=False, name=name)
    cluster.run(100)
    return next((granted.term for granted in bob.got(Granted)), None)
