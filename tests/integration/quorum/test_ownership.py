"""Tests that a node exits after a long pause and waits after a move, so that no member runs twice (R9)."""

import json

import pytest

from leaderlease.errors import DiskFailed
from leaderlease.node.storage.in_use_marker import NAME
from support import messages as said
from support.processes import Quorum, boot_ms
from support.waiting import until

pytestmark = pytest.mark.slow

SHORT = {"LEADERLEASE_DISK_TIMEOUT": "5s"}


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
