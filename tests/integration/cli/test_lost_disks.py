"""After all disks are lost, nodes wait for an administrator regardless of their flags."""

import shutil
from pathlib import Path

import pytest

from support import messages as said
from support.commands import Cli
from support.messages import DISKS_LOST
from support.processes import Node, Quorum
from support.waiting import until


def _get(node: Node, path: str) -> tuple[int, str]:
    status, body = node.get(path, 5)
    return status, body.decode() if status else ""


def test_quorum_does_not_bootstrap_again_automatically_after_losing_all_disks(cli: Cli, tmp_path: Path) -> None:
    """A second bootstrap would restart terms at 1 while a partitioned holder might still be running."""
    known = tmp_path / "known"
    quorum = Quorum(tmp_path / "data", options=("--known-clusters", str(known), "--bootstrap-timeout", "2"))
    with quorum:
        cluster = known.read_text().split()
        assert len(set(cluster)) == 1, "each node has added its cluster, at most once"
        for node in quorum.nodes:
            node.kill()
            shutil.rmtree(node.data)
        quorum.launch_all()
        everybody = "node-0, node-1, node-2 of its 3 members"
        for node in quorum.nodes:
            until(f"{node.name} knows that all are blank", lambda node=node: everybody in _get(node, "/readyz")[1])
            status, text = _get(node, "/readyz?verbose")
            assert status == 503
            assert DISKS_LOST in text
            assert cluster[0] in text
            assert node.get("/livez")[0] == 200, "a restart would not help"
            assert node.get("/v1/quorum")[0] == 503
        ran = cli("status", "--endpoints", quorum.endpoints[0])
        assert ran.code == 69
        assert DISKS_LOST in ran.out + ran.err
        known.unlink()
        quorum.wait_ready()
        assert known.read_text().split() == cluster[:1] * len(known.read_text().split()), "cluster not recorded"


@pytest.mark.slow
def test_node_that_lost_its_disk_cannot_rejoin_without_the_join_flag(cli: Cli, tmp_path: Path) -> None:
    """A node with an empty disk must not assume that the cluster is lost, because its peers may still have data."""
    known = tmp_path / "known"
    with Quorum(tmp_path / "data", options=("--known-clusters", str(known))) as quorum:
        for node in quorum.nodes:
            node.kill()
        blank, whole = quorum.nodes[:2]
        shutil.rmtree(blank.data)
        quorum.launch(blank)
        until("it waits", lambda: "node-0 of its 3 members" in _get(blank, "/readyz")[1])
        quorum.launch(whole)
        until("it hears one member", lambda: "node-1 (" in (text := _get(blank, "/readyz")[1]) and "voting" in text)
        assert "needs --join" in _get(blank, "/readyz")[1]
        quorum.launch(quorum.nodes[2])
        assert blank.process.wait(30) == 78
        assert said.BLANK in blank.tail(1)
