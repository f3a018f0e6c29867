"""Tests for real nodes during disk stalls, and for restarts with a new boot ID after a power loss."""

import re
import uuid
from pathlib import Path

import pytest

import leaderlease
from leaderlease.errors import DiskFailed
from support import messages as said
from support.breaking import FSYNC, Tracer
from support.checkers.history import Kind
from support.processes import PROBE_TIMEOUT_S, Node, Quorum, boot_ms, type_in
from support.program import Program
from support.stored import until_stored
from support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.slow

STALL_S = 20
"""Longer than the holder's lease, and shorter than the disk timeout."""


def _stalled_s(node: Node) -> float:
    found = re.search(rb"^leaderlease_disk_stall_seconds_total (\S+)", node.get("/metrics")[1] or b"", re.MULTILINE)
    return float(found[1]) if found else 0.0


def test_two_remaining_nodes_keep_renewing_leases_while_their_disks_stall(own_quorum: Quorum) -> None:
    quorum, left = own_quorum, own_quorum.nodes[:2]
    quorum.start()
    holder = quorum.hold("disk/stall")
    until_stored(left, "disk/stall", holder.wait(Kind.BELIEVE).term)
    quorum.nodes[2].kill()
    delay = f"delay_enter={STALL_S * 1_000_000}:when=1"
    tracers = [Tracer(node, FSYNC, delay, quorum.folder / f"{node.name}.calls") for node in left]
    try:
        newcomer = quorum.hold("disk/another", at=1)
        for node in left:
            until("the stall is reported", lambda node=node: b"[!] disk" in (node.get("/readyz?verbose")[1] or b""))
            assert node.get("/readyz?verbose")[0] == node.get("/livez")[0] == 200
        for node in left:
            until("the stall ends", lambda node=node: node.knows("the disk is responding again"), STALL_S + PATIENCE_S)
    finally:
        for tracer in tracers:
            tracer.detach()
    holder.check_kept()
    newcomer.wait(Kind.BELIEVE)
    assert all(_stalled_s(node) >= STALL_S for node in left)


def test_node_exits_when_its_disk_hangs(own_quorum: Quorum) -> None:
    """The volume may already be in use elsewhere. The node detects the hang even if no client causes a write."""
    quorum, node = own_quorum, own_quorum.nodes[2]
    node.environment = {"LEADERLEASE_DISK_TIMEOUT": "5s"}
    quorum.start()
    holder = quorum.hold("disk/hangs")
    term = holder.wait(Kind.BELIEVE).term
    tracer = Tracer(node, FSYNC, "delay_enter=60000000", quorum.folder / "strace.log")
    try:
        until("the node leaves", lambda: node.knows("leaderlease: ") and node.get("/livez", PROBE_TIMEOUT_S)[0] == 0)
        assert said.NO_PROOF in node.tail()
    finally:
        tracer.detach()
    # The process cannot exit while one of its threads is blocked on the disk.
    assert node.exit_code() == DiskFailed.exit_code
    holder.check_kept()
    quorum.start(node)
    assert quorum.verify("disk/hangs", term)


def test_event_loop_of_running_node_performs_no_file_io(own_quorum: Quorum) -> None:
    """Lazy imports count as file I/O, because the program itself may be installed on a stalled disk."""
    quorum, node, calls = own_quorum, own_quorum.nodes[0], own_quorum.folder / "calls"
    quorum.start()
    assert node.process is not None

    async def work(client: leaderlease.Client) -> None:
        await client.declare("disk/work", duration="3s")
        await (await client.acquire("disk/work", "alice")).release()
        await client.status()
        await client.quorum.compact()

    tracer = Program("strace", quorum.folder / "strace.log")
    traced = "trace=%file,fsync,fdatasync,pread64,pwrite64,fstatfs"
    tracer.launch(["strace", "-qq", "-o", str(calls), "-e", traced, "-p", str(node.process.pid)])
    try:
        status = Path(f"/proc/{node.process.pid}/status")
        until("strace is attached", lambda: "TracerPid:\t0\n" not in status.read_text())
        quorum.ask(work, 0)
        for path in ("/livez", "/readyz?verbose", "/metrics", "/v1/quorum", "/v1/members", "/v1/leases"):
            until(f"{path} answers", lambda path=path: node.get(path)[0] == 200)
        quorum.nodes[2].kill()
        quorum.start(quorum.nodes[2])
    finally:
        tracer.stop()
    assert calls.read_text() == ""


def _rebooted(folder: Path) -> tuple[str, ...]:
    """Return a command prefix that fakes a new boot ID in a private mount namespace."""
    (boot_id := folder / "boot_id").write_text(f"{uuid.uuid4()}\n")
    script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
    return ("unshare", "--mount", "sh", "-c", script, str(boot_id))


@pytest.mark.parametrize(("options", "wait_s"), [((), 50.5), (("--disk-timeout", "5s"), 10.5)])
def test_nodes_pass_liveness_checks_while_waiting_to_start_after_a_power_loss(
    own_quorum: Quorum, options: tuple[str, ...], wait_s: float
) -> None:
    """The startup delay depends on the previous disk timeout and does not count toward ``--bootstrap-timeout``."""
    quorum = own_quorum
    quorum.options = options
    quorum.start()
    term = quorum.hold("disk/lock", "--duration", "never").wait(Kind.BELIEVE).term
    quorum.close()
    quorum.options, wrapper = ("--disk-timeout", "8s", "--bootstrap-timeout", "5s"), _rebooted(quorum.folder)
    began_ms = boot_ms()
    for node in quorum.nodes:
        node.wrapper = wrapper
        quorum.launch(node, "--bootstrap")
    for node in quorum.nodes:
        until("the log names the wait", lambda node=node: node.knows(f"waiting {wait_s:g} s"))
    assert f"waiting {wait_s:g} s" in type_in("leaderlease status", quorum.nodes).out

    def are_ready() -> bool:
        assert all(node.get("/livez")[0] == 200 for node in quorum.nodes)
        return any(node.is_ready() for node in quorum.nodes)

    until("a node is ready", are_ready, wait_s + PATIENCE_S)
    took_s = (boot_ms() - began_ms) / 1_000
    print(f"ready {took_s:.1f} s after the restart")
    assert took_s > wait_s
    quorum.wait_ready()
    assert quorum.verify("disk/lock", term)
