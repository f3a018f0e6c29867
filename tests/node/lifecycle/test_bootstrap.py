"""What a blank member does before it is one."""

import asyncio
from pathlib import Path

import pytest

from leaderlease.node.config import NodeConfig, parse_peers
from leaderlease.node.lifecycle.disk import store_configuration
from leaderlease.paxos.membership import MEMBER_KEY, first_configuration, read_configuration
from leaderlease.wire.session import Hello
from support.founders import decision_after
from support.memory import MemoryDisk, MemoryStorage
from support.nodes import CLUSTER

CONFIGURATION = first_configuration(CLUSTER, {uuid: (uuid, f"{uuid}:7401") for uuid in "abc"})


async def test_h28_a_member_begins_when_its_configuration_is_durable() -> None:
    """R8: or it would vote, lose its power, and be blank again; it is the member register and what a start reads."""
    disk = MemoryDisk("a")
    storage = MemoryStorage(disk)
    storing = asyncio.create_task(store_configuration(storage, CONFIGURATION))
    await asyncio.sleep(0)
    assert not storing.done(), "nothing is on the disk yet"
    storage.flush()
    await storing
    storage.crash()
    loaded = MemoryStorage(disk).load()
    assert loaded.configuration == CONFIGURATION
    (record,) = [record for record in loaded.records if record.key == MEMBER_KEY]
    assert record.value is not None
    assert read_configuration(record.value) == CONFIGURATION


def _blank(name: str, peers: str) -> Hello:
    """Return what a blank node says that was given these peers."""
    names = tuple(sorted(dict(parse_peers(peers))))
    return Hello("peer", 1, 1, member=f"uuid of {name}", name=name, address=f"{name}:7401", initial=names)


@pytest.mark.parametrize("theirs", ["b=h:2", "a=h:1,b=h:2,c=h:3", "b=h:2,c=h:3"])
def test_a_quorum_is_started_only_with_members_that_were_told_the_same(theirs: str) -> None:
    """Otherwise each of two lists makes a quorum of its own, and two lead under one term."""
    own = "a=h:1 b=h:2"
    config = NodeConfig(name="a", data=Path("d"), peers=parse_peers(own), cluster=CLUSTER, bootstrap=True)
    assert "its --peers differ" in decision_after(config, "a", {"b": _blank("b", theirs)}).reason
    found = decision_after(config, "a", {"b": _blank("b", "b=other:2;a=h:1")}).configuration
    assert {member.name for member in found.members} == {"a", "b"}


def test_a_cluster_is_the_same_in_capital_letters() -> None:
    """Tools write uuids in either way: the members must agree all the same."""
    peers = parse_peers("a=h:1,b=h:2")
    found = []
    for cluster in (CLUSTER.upper(), CLUSTER.lower()):
        config = NodeConfig(name="a", data=Path("d"), peers=peers, cluster=cluster, bootstrap=True)
        found.append(decision_after(config, "a", {"b": _blank("b", "a=h:1,b=h:2")}).configuration)
    assert found[0] == found[1]
