"""Tests for real nodes during disk stalls, and for restarts with a new boot ID after a power loss."""

import re
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

import leaderlease
from support.breaking import FSYNC, Tracer
from support.checkers.history import Kind
from support.processes import Node, Quorum, boot_ms
from support.program import Program
from support.waiting import PATIENCE_S, until


def _status(quorum: Quorum) -> str:
    command = [sys.executable, "-m", "leaderlease", "status", "--endpoints", quorum.endpoints()]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def _stalled_s(node: Node) -> float:
    found = re.search(rb"^leaderlease_disk_stall_seconds_total (\S+)", node.get("/metrics")[1] or b"", re.MULTILINE)
    return float(found[1]) if found else 0.0


@pytest.mark.parametrize("stall_s", [6, pytest.param(20, marks=pytest.mark.slow)])
def test_two_remaining_nodes_keep_renewing_leases_while_their_disks_stall(own_quorum: Quorum, stall_s: int) -> None:
    quorum, left = own_quorum, own_quorum.nodes[:2]
    quorum.start()
    holder = quorum.hold("disk/stall", "--duration", "3s")
    holder.wait(Kind.BELIEVE)
    quorum.nodes[2].kill()
    delay = f"delay_enter={stall_s * 1_000_000}:when=1"
    tracers = [Tracer(node, FSYNC, delay, quorum.folder / f"{node.name}.calls") for node in left]
    try:
        newcomer = quorum.hold("disk/another", at=1)
        for node in left:
            until("the stall is reported", lambda node=node: b"[!] disk" in (node.get("/readyz?verbose")[1] or b""))
            assert node.get("/readyz?verbose")[0] == node.get("/livez")[0] == 200
        for node in left:
            until("the stall ends", lambda node=node: node.knows("the disk is responding again"), stall_s + PATIENCE_S)
    finally:
        for tracer in tracers:
            tracer.detach()
    holder.wait(Kind.RENEWED, boot_ms())
    newcomer.wait(Kind.BELIEVE)
    assert Kind.UNBELIEVE not in holder.kinds()
    assert all(_stalled_s(node) >= stall_s for node in left)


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


@pytest.mark.slow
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
        quorum.launch(node)
    for node in quorum.nodes:
        until("the log names the wait", lambda node=node: node.knows(f"waiting {wait_s:g} s"))
    assert f"waiting {wait_s:g} s" in _status(quorum)

    def are_ready() -> bool:
        assert all(node.get("/livez")[0] == 200 for node in quorum.nodes)
        return any(node.is_ready() for node in quorum.nodes)

    until("a node is ready", are_ready, wait_s + PATIENCE_S)
    took_s = (boot_ms() - began_ms) / 1_000
    print(f"ready {took_s:.1f} s after the restart")
    assert took_s > wait_s
    quorum.wait_ready()
    assert quorum.verify("disk/lock", term)
