"""Tests for disks that are wiped, rolled back or cloned."""

import shutil
from pathlib import Path

import pytest

import leaderlease
from leaderlease.errors import WrongDirectory
from support import messages as said
from support.checkers.history import Kind
from support.processes import Node, Quorum
from support.waiting import until


def restart_after_copy(node: Node, quorum: Quorum, copy: Path) -> None:
    """Stop a node, copy its disk and restart it, so that the copy has an older incarnation."""
    node.stop()
    shutil.copytree(node.data, copy)
    quorum.start(node)


def test_node_with_wiped_disk_exits_instead_of_voting(own_quorum: Quorum) -> None:
    """The node detects that its quorum already exists, and must not vote under its old identity (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    term = quorum.hold("disk/emptied", "--duration", "never").wait(Kind.BELIEVE).term
    node.lose_disk()
    quorum.launch(node, "--bootstrap")
    assert node.exit_code() == WrongDirectory.exit_code
    assert said.BLANK in node.tail()
    assert "Traceback" not in node.output
    assert quorum.ask(lambda client: client.try_acquire("disk/after", "somebody"), 0)
    assert quorum.verify("disk/emptied", term)


@pytest.mark.slow
def test_restored_node_is_rejected_if_its_backup_predates_its_last_two_restarts(own_quorum: Quorum) -> None:
    """The restored disk lacks the promises made since the backup, so the peers reject the node (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    copy = quorum.folder / "copy"
    restart_after_copy(node, quorum, copy)
    node.stop()
    quorum.start(node)
    node.lose_disk()
    copy.rename(node.data)
    quorum.launch(node, "--bootstrap")
    check_refused(quorum, node)


@pytest.mark.slow
def test_restored_node_is_rejected_if_its_backup_predates_its_last_restart(own_quorum: Quorum) -> None:
    """The peers see the same restart counter as before, but with a different boot nonce (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    copy = quorum.folder / "copy"
    restart_after_copy(node, quorum, copy)
    node.lose_disk()
    copy.rename(node.data)
    quorum.launch(node, "--bootstrap")
    check_refused(quorum, node)


@pytest.mark.slow
def test_node_on_cloned_disk_is_rejected_while_original_keeps_voting(own_quorum: Quorum) -> None:
    """Two copies of one disk must never count as two votes. The clone stops before its first vote (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    restart_after_copy(node, quorum, quorum.folder / "twin")
    twin = Node(quorum.folder / "twin", node.place)
    twin.name, twin.peers = node.name, node.peers
    quorum.launch(twin, "--bootstrap")
    try:
        until("the copy learns that it must not vote", lambda: twin.knows(said.RESTORED))
        assert not twin.is_ready()
        quorum.nodes[1].kill()
        assert quorum.ask(lambda client: client.try_acquire("disk/copied", "alice"), 0), "the original still votes"
        node.kill()
        check_no_quorum(quorum)
    finally:
        twin.kill()


def check_refused(quorum: Quorum, node: Node) -> None:
    """Assert that the peers reject the node, and that the quorum is lost when one more node fails."""
    until(f"{node.name} learns that its disk must not vote", lambda: node.knows(said.RESTORED))
    assert quorum.ask(lambda client: client.try_acquire("disk/refused", "alice"), 0)
    quorum.nodes[1].kill()
    check_no_quorum(quorum)


def check_no_quorum(quorum: Quorum) -> None:
    """Wait until an acquire request fails for lack of a quorum. Only the first node is still voting."""

    async def ask(client: leaderlease.Client) -> str:
        try:
            await client.try_acquire("disk/another", "bob")
        except leaderlease.QuorumUnavailable as error:
            return str(error)
        return ""

    until("no quorum without the refused node", lambda: "1 of 3 nodes answer" in quorum.ask(ask, 0))
