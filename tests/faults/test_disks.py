"""Tests for disks that fill up, fail, are wiped or are rolled back."""

import shutil
from pathlib import Path

import leaderlease
from leaderlease.errors import DiskFailed, WrongDirectory
from support import messages as said
from support.breaking import FSYNC, Tracer, fill, tmpfs
from support.checkers.history import Kind
from support.checkers.terms import check_durability
from support.processes import Node, Quorum, boot_ms
from support.waiting import until


def write_until_it_ends(quorum: Quorum, node: Node) -> None:
    """Acquire and release a lease until the node with the broken disk exits. Each grant writes to every disk."""

    async def one_more(client: leaderlease.Client) -> None:
        lease = await client.acquire("disk/busy", "writer", duration="1s")
        await lease.release()

    def has_ended() -> bool:
        quorum.ask(one_more, 1, 0)
        return not node.is_running

    until(f"{node.name} leaves", has_ended)


def check_gone(quorum: Quorum, node: Node, code: int, *texts: str) -> None:
    """Assert that the node exited with the given code and messages, and that the others still grant leases."""
    assert node.exit_code() == code
    tail = node.tail()
    assert all(text in tail for text in texts), tail
    assert "Traceback" not in node.log.read_text()
    assert quorum.ask(lambda client: client.try_acquire("disk/after", "somebody"), 0)


def check_nothing_lost(quorum: Quorum) -> None:
    """Kill all nodes and check that every granted term is durable on their disks."""
    for node in quorum.nodes:
        node.kill()
    check_durability(quorum.history(), [node.terms() for node in quorum.nodes])


def restart_after_copy(node: Node, quorum: Quorum, copy: Path) -> None:
    """Stop a node, copy its disk and restart it, so that the copy has an older incarnation."""
    node.stop()
    shutil.copytree(node.data, copy)
    quorum.start(node)


def test_node_exits_when_its_disk_is_full(own_quorum: Quorum) -> None:
    """The exit code is 74. The holder keeps its lease, and the node can restart once space is freed."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    disk = quorum.folder / "small"
    with tmpfs(disk, "4m"):
        node.data = disk / "data"
        quorum.start()
        holder = quorum.hold("disk/full", "--duration", "3s")
        term = holder.wait(Kind.BELIEVE).term
        full_ms = boot_ms()
        filler = fill(disk)
        write_until_it_ends(quorum, node)
        check_gone(quorum, node, DiskFailed.exit_code, f"{node.data}: {said.WRITE_FAILED}")
        holder.wait(Kind.RENEWED, full_ms + 1000)
        assert Kind.UNBELIEVE not in holder.kinds()
        filler.unlink()
        quorum.start(node)
        assert quorum.verify("disk/full", term)
        check_nothing_lost(quorum)


def test_node_exits_when_fsync_fails(own_quorum: Quorum) -> None:
    """The node exits on the first EIO and does not retry the fsync."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    holder = quorum.hold("disk/fsync", "--duration", "3s")
    term = holder.wait(Kind.BELIEVE).term
    tracer = Tracer(node, FSYNC, "error=EIO", quorum.folder / "strace.log")
    try:
        failed_ms = boot_ms()
        write_until_it_ends(quorum, node)
        check_gone(quorum, node, DiskFailed.exit_code, f"{node.data}: {said.WRITE_FAILED}")
        assert tracer.count == 1
    finally:
        tracer.detach()
    holder.wait(Kind.RENEWED, failed_ms + 1000)
    assert Kind.UNBELIEVE not in holder.kinds()
    quorum.start(node)
    assert quorum.verify("disk/fsync", term)
    check_nothing_lost(quorum)


def test_holder_keeps_lease_when_all_disks_stall(own_quorum: Quorum) -> None:
    """Every fsync takes three seconds, but renewals do not write to disk (R2)."""
    quorum = own_quorum
    quorum.start()
    holder = quorum.hold("disk/stalled", "--duration", "3s")
    term = holder.wait(Kind.BELIEVE).term
    tracers = [
        Tracer(node, FSYNC, "delay_enter=3000000", quorum.folder / f"{node.name}.strace") for node in quorum.nodes
    ]
    try:
        newcomer = quorum.hold("disk/another", at=1)
        until("every disk is written to", lambda: all(tracer.count for tracer in tracers))
        holder.wait(Kind.RENEWED, boot_ms() + 6000)
    finally:
        for tracer in tracers:
            tracer.detach()
    assert Kind.UNBELIEVE not in holder.kinds()
    newcomer.wait(Kind.BELIEVE)
    assert quorum.verify("disk/stalled", term)
    check_nothing_lost(quorum)


def test_node_with_wiped_disk_exits_instead_of_voting(own_quorum: Quorum) -> None:
    """The node detects that its quorum already exists, and must not vote under its old identity (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    term = quorum.hold("disk/emptied", "--duration", "never").wait(Kind.BELIEVE).term
    node.kill()
    shutil.rmtree(node.data)
    quorum.launch(node)
    check_gone(quorum, node, WrongDirectory.exit_code, said.BLANK)
    assert quorum.verify("disk/emptied", term)


def test_restored_node_is_rejected_if_its_backup_predates_its_last_two_restarts(own_quorum: Quorum) -> None:
    """The restored disk lacks the promises made since the backup, so the peers reject the node (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    copy = quorum.folder / "copy"
    restart_after_copy(node, quorum, copy)
    node.stop()
    quorum.start(node)
    node.kill()
    shutil.rmtree(node.data)
    copy.rename(node.data)
    quorum.launch(node)
    check_refused(quorum, node)


def test_restored_node_is_rejected_if_its_backup_predates_its_last_restart(own_quorum: Quorum) -> None:
    """The peers see the same restart counter as before, but with a different boot nonce (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    copy = quorum.folder / "copy"
    restart_after_copy(node, quorum, copy)
    node.kill()
    shutil.rmtree(node.data)
    copy.rename(node.data)
    quorum.launch(node)
    check_refused(quorum, node)


def test_node_on_cloned_disk_is_rejected_while_original_keeps_voting(own_quorum: Quorum) -> None:
    """Two copies of one disk must never count as two votes. The clone stops before its first vote (H24)."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    restart_after_copy(node, quorum, quorum.folder / "twin")
    twin = Node(node.name, quorum.folder / "twin", node.place, tuple(_other_ports(quorum)))
    twin.launch(quorum.command(twin))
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


def _other_ports(quorum: Quorum) -> list[int]:
    spare = Quorum(quorum.folder / "spare", quorum.places[:1])
    return [spare.nodes[0].client_port, spare.nodes[0].peer_port, spare.nodes[0].http_port]
