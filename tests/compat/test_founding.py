"""Bootstrapping a cluster and recovering it from disk loss with nodes of the latest release and of this version."""

from pathlib import Path

import pytest

from compat.mixed import LATEST, mixed_quorum, stop_cleanly
from leaderlease.client.blocking.client import connect
from leaderlease.node.storage.inspect import inspect
from support.releases import CURRENT, unpack


@pytest.mark.parametrize("earlier", [0, pytest.param(1, marks=pytest.mark.slow)], ids=["survivor", "blank"])
def test_mixed_version_nodes_agree_on_membership_during_disk_loss_recovery(tmp_path: Path, earlier: int) -> None:
    versions = [unpack(LATEST) if number == earlier else CURRENT for number in range(3)]
    with mixed_quorum(tmp_path, versions, options=("--auto-declare",)) as quorum:
        for node in quorum.nodes:
            stop_cleanly(node)
        quorum.nodes[1].lose_disk()
        for node in quorum.nodes:
            quorum.launch(node, "--bootstrap", "--era", "1", "--longest-grant", "0")
        quorum.wait_ready()
        with connect(quorum.endpoints) as client, client.acquire("shop/billing", "alice") as lease:
            assert lease.term == (1 << 40) + 1
    disks = [inspect(node.data) for node in quorum.nodes]
    members = {disk.identity.member for disk in disks}
    assert [{member.uuid for member in disk.configuration.members} for disk in disks] == [members] * 3
