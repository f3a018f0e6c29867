"""Programs exit without waiting for unresponsive DNS servers."""

import subprocess
import sys
from pathlib import Path

import pytest

from support.processes import Quorum
from support.program import STOP_S
from support.sidecars import Sidecar

SILENT = "nodes.silent:7400"
RESOLVER = """
import socket
import threading

known = socket.getaddrinfo


def getaddrinfo(host, *more, **others):
    if host == "nodes.silent" and others.get("flags") != socket.AI_NUMERICHOST:
        threading.Event().wait()
    return known(host, *more, **others)


socket.getaddrinfo = getaddrinfo
"""
SHORT_WAIT = """
from leaderlease.base.net import dns

dns.LOOKUP_MAX_S /= 10
"""
ASYNC = f"""
import asyncio
import leaderlease

async def main():
    async with leaderlease.connect({SILENT!r}):
        pass

asyncio.run(main())
"""
BLOCKING = f"""
from leaderlease import blocking

with blocking.connect({SILENT!r}):
    pass
"""


@pytest.fixture
def silence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give subprocesses a resolver that hangs for one host name."""
    (tmp_path / "sitecustomize.py").write_text(RESOLVER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))


@pytest.mark.slow
@pytest.mark.usefixtures("silence")
@pytest.mark.parametrize("program", [ASYNC, BLOCKING], ids=["async", "blocking"])
def test_program_exits_with_connection_error_while_dns_lookup_hangs(program: str) -> None:
    done = subprocess.run([sys.executable, "-c", SHORT_WAIT + program], capture_output=True, text=True, timeout=STOP_S)
    assert "ConnectionFailed" in done.stderr
    assert "nodes.silent" in done.stderr


@pytest.mark.slow
@pytest.mark.usefixtures("silence")
def test_run_exits_when_command_finishes_even_if_dns_lookup_hangs(tmp_path: Path) -> None:
    """The lookup of the first endpoint hangs, but the second endpoint is reachable."""
    with Quorum(tmp_path / "quorum", 1) as quorum:
        endpoints = ",".join([SILENT, *quorum.endpoints])
        command = [sys.executable, "-m", "leaderlease", "run", "--lease", "shop/job", "--endpoints", endpoints]
        done = subprocess.run([*command, "--", "true"], capture_output=True, text=True, timeout=2 * STOP_S)
    assert done.returncode == 0, done.stderr


@pytest.mark.usefixtures("silence")
def test_sidecar_shuts_down_cleanly_while_dns_lookup_hangs(tmp_path: Path) -> None:
    sidecar = Sidecar(tmp_path, "alice", ["--lease", "shop/job", "--endpoints", SILENT]).start()
    assert sidecar.stop() == 0
