"""The record that keeps a forgotten ``--bootstrap`` from starting a quorum twice, with real nodes (F4)."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from leaderlease.node.storage.inspect import inspect
from support.messages import BOOTSTRAP_LEFT, DISKS_LOST
from support.processes import Node, Quorum, succeed
from support.refusals import names
from support.waiting import until


@pytest.fixture
def unwritable(tmp_path: Path) -> Path:
    """A directory that not even root can create."""
    (tmp_path / "file").touch()
    return tmp_path / "file" / "below"


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Quorum]:
    """A quorum of one node, which has not been started."""
    with closing(Quorum(tmp_path, 1, is_on_hosts=True)) as quorum:
        yield quorum


def until_refused(node: Node) -> str:
    """Wait until a blank node says that its cluster has run before, and return that line."""
    until("the node has decided", lambda: node.knows(DISKS_LOST) or node.is_ready())
    assert not node.is_ready()
    node.kill()
    assert inspect(node.data).configuration is None
    return next(line for line in node.output.splitlines() if DISKS_LOST in line)


def test_f4_forgotten_bootstrap_does_not_start_the_quorum_again_on_an_empty_disk(alone: Quorum) -> None:
    (node,) = alone.nodes
    alone.start()
    node.lose_disk()
    alone.launch(node, "--bootstrap")
    names(until_refused(node), str(node.state), "--cluster", "quorum recover")


@pytest.mark.slow
def test_nodes_of_one_user_share_the_record_through_a_first_start_a_loss_and_a_recovery(tmp_path: Path) -> None:
    with closing(Quorum(tmp_path, is_on_hosts=True)) as quorum:
        for node in quorum.nodes:
            node.state = tmp_path / "shared"
        quorum.start()
        for node in quorum.nodes:
            node.lose_disk()
        for node in quorum.nodes:
            quorum.launch(node, "--bootstrap")
        # A node says that the disks are lost only while it reaches another blank one, so none may be killed before.
        until("all nodes have decided", lambda: all(node.knows(DISKS_LOST) or node.is_ready() for node in quorum.nodes))
        for node in quorum.nodes:
            until_refused(node)
        for node in quorum.nodes:
            quorum.launch(node, "--bootstrap", "--era", "1", "--longest-grant", "0")
        quorum.wait_ready()


@pytest.mark.slow
@pytest.mark.parametrize("place", ["default", "named", "inside the data"])
def test_node_that_cannot_keep_the_record_exits_without_founding(alone: Quorum, unwritable: Path, place: str) -> None:
    (node,) = alone.nodes
    path = node.data / "known" if place == "inside the data" else unwritable
    if place == "default":
        node.state = path
    else:
        node.settings["known-clusters"] = str(path)
    alone.launch(node, "--bootstrap")
    assert node.exit_code() == 2
    names(node.tail(1), "--known-clusters", str(path))
    assert inspect(node.data).configuration is None


@pytest.mark.slow
def test_member_restarts_and_warns_without_a_record_and_writes_it_when_it_can(alone: Quorum, unwritable: Path) -> None:
    """This is a node of an earlier release: first with its old unit, and then with the new one."""
    (node,) = alone.nodes
    alone.start()
    node.stop()
    shutil.rmtree(writable := node.state)

    node.state = unwritable
    alone.start()
    names(node.output, BOOTSTRAP_LEFT, str(unwritable), "StateDirectory=")
    names(succeed("leaderlease status", [node]).out, BOOTSTRAP_LEFT, "StateDirectory=")
    node.stop()

    node.state = writable
    alone.start()
    node.lose_disk()
    alone.launch(node, "--bootstrap")
    until_refused(node)
