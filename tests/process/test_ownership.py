"""One process per member: a node whose disk takes no write any more, or that was stopped, is silent and leaves (R9)."""

import json

from leaderlease.errors import DiskFailed
from leaderlease.storage.opening import NAME
from support import messages as said
from support.breaking import FSYNC, Tracer
from support.checkers.history import Kind
from support.processes import Quorum, boot_ms
from support.waiting import until

SHORT = {"LEADERLEASE_DISK_TIMEOUT": "5s"}


def test_a_disk_that_hangs_ends_its_node(own_quorum: Quorum) -> None:
    """Its volume may be in use elsewhere by now. Nobody has to ask it for a write, and the others keep the lease."""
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
    # A process is not gone before each of its threads is, and the kernel keeps the one that waits for the disk.
    assert node.exit_code() == DiskFailed.exit_code
    holder.wait(Kind.RENEWED, boot_ms())
    assert Kind.UNBELIEVE not in holder.kinds()
    quorum.start(node)
    assert quorum.verify("disk/hangs", term)


def test_a_node_that_was_stopped_for_long_says_nothing_more(own_quorum: Quorum) -> None:
    """While it was stopped its member may have begun another life on another machine."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    node.environment = SHORT
    quorum.start()
    node.pause()
    stopped_ms = boot_ms()
    until("more time than a proof lasts", lambda: boot_ms() > stopped_ms + 5_500)
    node.go_on()
    assert node.exit_code() == DiskFailed.exit_code
    assert said.NO_PROOF in node.tail()


def test_a_volume_that_came_from_another_machine_is_waited_for(own_quorum: Quorum) -> None:
    """The process there may acknowledge renewals for some seconds more. An orderly end leaves nothing to wait for."""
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
