"""Tests for disks that fill up, fail or stall."""

import pytest

import leaderlease
from leaderlease.errors import DiskFailed
from support import messages as said
from support.breaking import FSYNC, Tracer, fill, tmpfs
from support.checkers.history import Kind
from support.checkers.terms import check_durability
from support.processes import Node, Quorum
from support.stored import until_stored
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


def check_gone(quorum: Quorum, node: Node) -> None:
    """Assert that the node exited because a write failed, and that the others still grant leases."""
    assert node.exit_code() == DiskFailed.exit_code
    assert f"{node.data}: {said.WRITE_FAILED}" in node.tail()
    assert "Traceback" not in node.log.read_text()
    assert quorum.ask(lambda client: client.try_acquire("disk/after", "somebody"), 0)


def check_nothing_lost(quorum: Quorum) -> None:
    """Kill all nodes and check that every granted term is durable on their disks."""
    for node in quorum.nodes:
        node.kill()
    check_durability(quorum.history(), [node.terms() for node in quorum.nodes])


def test_node_exits_when_its_disk_is_full(own_quorum: Quorum) -> None:
    """The exit code is 74. The holder keeps its lease, and the node can restart once space is freed."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    disk = quorum.folder / "small"
    with tmpfs(disk, "4m"):
        node.data = disk / "data"
        quorum.start()
        holder = quorum.hold("disk/full")
        term = holder.wait(Kind.BELIEVE).term
        filler = fill(disk)
        write_until_it_ends(quorum, node)
        check_gone(quorum, node)
        holder.check_kept()
        filler.unlink()
        quorum.start(node)
        assert quorum.verify("disk/full", term)
        check_nothing_lost(quorum)


@pytest.mark.slow
def test_node_exits_when_fsync_fails(own_quorum: Quorum) -> None:
    """The node exits on the first EIO and does not retry the fsync."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    quorum.start()
    holder = quorum.hold("disk/fsync")
    term = holder.wait(Kind.BELIEVE).term
    tracer = Tracer(node, FSYNC, "error=EIO", quorum.folder / "strace.log")
    try:
        write_until_it_ends(quorum, node)
        check_gone(quorum, node)
        assert tracer.count == 1
    finally:
        tracer.detach()
    holder.check_kept()
    quorum.start(node)
    assert quorum.verify("disk/fsync", term)
    check_nothing_lost(quorum)


@pytest.mark.slow
def test_holder_keeps_lease_when_all_disks_stall(own_quorum: Quorum) -> None:
    """A renewal arrives while no fsync returns, because renewals do not write to disk (R2)."""
    quorum = own_quorum
    quorum.start()
    holder = quorum.hold("disk/stalled")
    term = holder.wait(Kind.BELIEVE).term
    until_stored(quorum.nodes, "disk/stalled", term)

    def are_stalled() -> bool:
        return all(b"[!] disk" in node.get("/readyz?verbose")[1] for node in quorum.nodes)

    tracers = [
        Tracer(node, FSYNC, "delay_enter=60000000", quorum.folder / f"{node.name}.strace") for node in quorum.nodes
    ]
    try:
        newcomer = quorum.hold("disk/another", at=1)
        until("every disk stalls", are_stalled)
        holder.check_kept()
        assert are_stalled()
    finally:
        for tracer in tracers:
            tracer.detach()
    newcomer.wait(Kind.BELIEVE)
    assert quorum.verify("disk/stalled", term)
    check_nothing_lost(quorum)
