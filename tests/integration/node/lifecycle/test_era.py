"""Tests for recovering a cluster by starting a new era after a majority of its disks has been lost."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from leaderlease.client.blocking.client import connect
from leaderlease.errors import ConfigError
from leaderlease.node.config import NodeConfig, check_config, parse_peers
from leaderlease.node.lifecycle.decision import Wait
from support.durations import SHORT_LEASE
from support.founders import decision_after, ready_founder
from support.nodes import CLUSTER
from support.processes import Quorum

LEASE = "shop/billing"
ERA_1 = 1 << 40


def test_terms_keep_increasing_after_recovery_from_two_lost_disks(tmp_path: Path) -> None:
    """A term granted before the recovery fails verification.

    Restarting with the same ``--era`` does not trigger a second recovery.
    """
    with (
        Quorum(tmp_path) as quorum,
        connect(quorum.endpoints) as client,
        client.acquire(LEASE, "alice", duration=SHORT_LEASE) as lease,
    ):
        before = lease.term
    for node in quorum.nodes[:2]:
        shutil.rmtree(node.data)
    quorum.options = ("--era", "1", "--longest-grant", "1s")
    for _ in range(2):
        with (
            quorum,
            connect(quorum.endpoints) as client,
            client.acquire(LEASE, "bob", duration=SHORT_LEASE) as lease,
        ):
            assert lease.term > ERA_1 > before
            assert client.verify(LEASE, lease.term)
            assert not client.verify(LEASE, before)
    assert [path.name for path in quorum.nodes[2].data.glob("before*")] == ["before-era-1"]
    assert lease.term == ERA_1 + 2


def test_bootstrap_requires_same_era_option_on_all_nodes() -> None:
    """Nodes with different ``--era`` values would compute different cluster configurations."""
    peers = parse_peers("a=h:1,b=h:2")
    config = NodeConfig(name="a", data=Path("d"), peers=peers, cluster=CLUSTER, era=1, bootstrap=True)
    same = replace(config, name="b")
    assert isinstance(decision_after(config, "1", {"b": ready_founder(replace(same, era=2), "2")}), Wait)
    found = decision_after(config, "1", {"b": ready_founder(same, "2")}).configuration
    assert (found.era, found.cluster != CLUSTER) == (1, True)


def test_era_flag_requires_cluster_flag() -> None:
    """Without --cluster, the node cannot determine which cluster it is recovering."""
    with pytest.raises(ConfigError, match="--cluster"):
        check_config(NodeConfig(name="a", data=Path("d"), peers=parse_peers("a=h:1"), era=1))
