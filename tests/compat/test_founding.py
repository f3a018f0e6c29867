"""Nodes of earlier releases found a cluster, and begin an era, together with present ones."""

from pathlib import Path

import pytest

from compat.quorums import MixedQuorum
from leaderlease.client.blocking.client import connect
from leaderlease.storage.inspect import inspect
from support.releases import CURRENT, V0_1_1, unpack

pytestmark = pytest.mark.compat


@pytest.mark.parametrize("earlier", [0, pytest.param(1, marks=pytest.mark.nightly)], ids=["survivor", "blank"])
def test_an_earlier_release_waits_until_the_present_founders_are_ready(tmp_path: Path, earlier: int) -> None:
    """It would treat a node that still has its data as blank, and would found with that identity."""
    versions = [unpack(V0_1_1) if number == earlier else CURRENT for number in range(3)]
    with MixedQuorum(tmp_path, versions, options=("--auto-declare",)) as quorum:
        for node in quorum.nodes:
            quorum.stop_node(node)
        quorum.lose(quorum.nodes[1])
        for node in quorum.nodes:
            quorum.start_node(node, "--bootstrap", "--era", "1", "--longest-grant", "0")
        quorum.wait_ready()
        with connect(quorum.endpoints) as client, client.acquire("shop/billing", "alice") as lease:
            assert lease.term == (1 << 40) + 1
    disks = [inspect(node.data) for node in quorum.nodes]
    members = {disk.identity.member for disk in disks}
    assert [{member.uuid for member in disk.configuration.members} for disk in disks] == [members] * 3
