"""A real sidecar whose reads of files are blocked by strace."""

import os
import shutil
from pathlib import Path

import pytest

import leaderlease.blocking
from leaderlease.base.parsing.times import parse_duration
from leaderlease.conventions.sidecar import FILE_TERMINATING
from support.prerequisites import require
from support.processes import DURATION, Quorum, boot_ms
from support.program import Program, free_ports
from support.sidecars import Sidecars
from support.waiting import until


@pytest.mark.slow
def test_sidecar_keeps_renewing_the_lease_while_file_reads_hang(
    sidecars: Sidecars, nodes: Quorum, tmp_path: Path
) -> None:
    require(os.geteuid() == 0 and shutil.which("strace"), "not root, or no strace")
    (port,), lock = free_ports(1), tmp_path / "app.lock"
    options = ("--lock-file", str(lock), "--app-port", str(port), "--drain", f"tcp://127.0.0.1:{port}")
    sidecar = sidecars.start("pod-a", "polls", "--duration", DURATION, *options)
    sidecar.until_file(is_leader=True)
    until("the record is written", lambda: list(sidecar.state.glob("*.nonce")))
    pid, calls = sidecar.process.pid, tmp_path / "calls"
    paths = (lock, sidecar.state / FILE_TERMINATING, "/proc/net/tcp", f"/proc/{pid}/task")
    tracer = Program("strace", tmp_path / "strace")
    words = ["strace", "-f", "-o", str(calls), "-e", "inject=all:delay_enter=600s", "-p", str(pid)]
    tracer.launch([*words, *(f"--trace-path={path}" for path in paths)])
    try:
        until("all hang", lambda: calls.exists() and all(str(path) in calls.read_text() for path in paths))
        expiry_ms = boot_ms() + (parse_duration(DURATION) or 0)
        until("the lease would have expired without renewals", lambda: boot_ms() > expiry_ms)
        with leaderlease.blocking.connect(nodes.endpoints) as client:
            assert client.verify("test/polls", 1)
        assert sidecar.document()["token"] == 1
    finally:
        tracer.kill()
