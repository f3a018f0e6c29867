"""Tests that a node exits after a disk hang or a long pause, so that no member runs in two processes (R9)."""

import json

from leaderlease.errors import DiskFailed
from leaderlease.storage.opening import NAME
from support import messages as said
from support.breaking import FSYNC, Tracer
from support.checkers.history import Kind
from support.processes import Quorum, boot_ms
from support.waiting import until

SHORT = {"LEADERLEASE_DISK_TIMEOUT": "5s"}


def test_node_exits_when_its_disk_hangs(own_quorum: Quorum) -> None:
    """The volume may already be in use elsewhere. The node detects the hang even if no client causes a write."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    node.environment = SHORT
    quorum.start()
    holder = quorum.hold("disk/hangs", "--duration", "3s")
    term = holder.wait(Kind.BELIEVE).term
    tracer = Tracer(node, FSYNC, "delay_enter=60000000", quorum.folder / "strace.log")
    try:
        until("the node leaves", lambda: node.knows("leaderlease: ") and node.get("/livez")[0] == 0)
        assert said.NO_PROOF in node.tail()
    finally:
        tracer.detach()
    # The process cannot exit while one of its threads is blocked on the disk.
    assert node.exit_code() == DiskFailed.exit_code
    holder.wait(Kind.RENEWED, boot_ms())
    assert Kind.UNBELIEVE not in holder.kinds()
    quorum.start(node)
    assert quorum.verify("disk/hangs", term)


def test_node_exits_after_being_paused_longer_than_disk_timeout(own_quorum: Quorum) -> None:
    """During the pause, the same member may have been restarted on another machine."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    node.environment = SHORT
    quorum.start()
    node.pause()
    stopped_ms = boot_ms()
    until("more time than a proof lasts", lambda: boot_ms() > stopped_ms + 5_500)
    node.go_on()
    assert node.exit_code() == DiskFailed.exit_code
    assert said.NO_PROOF in node.tail()


def test_node_delays_startup_if_volume_was_in_use_on_another_machine(own_quorum: Quorum) -> None:
    """The old process may acknowledge renewals for a few more seconds. No delay is needed after a clean shutdown."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    node.environment = SHORT
    quorum.start()
    node.kill()
    mark = node.data / NAME
    mark.write_text(json.dumps({**json.loads(mark.read_text()), "kernel": "of another machine"}))
    quorum.launch(node)
    until("it says what it waits for", lambda: b"another machine" in (node.get("/readyz")[1] or b""))
    until("it serves after that", node.is_ready)
    assert json.loads(mark.read_text())["kernel"] != "of another machine"
    assert node.stop() == 0
    assert not mark.exists()
