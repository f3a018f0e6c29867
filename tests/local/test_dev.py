"""``leaderlease dev`` as people run it, piped."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.local.quorum import LocalQuorum
from support import messages as said
from support.pipes import Pipe
from support.refusals import names
from support.waiting import PATIENCE_S, until
from support.wrappers import children

Start = Callable[..., Any]
LEASE = "shop/billing"
DEV = (sys.executable, "-m", "leaderlease", "dev", "--nodes", "1", "--port")


def _endpoint(port: int, node: int = 0) -> str:
    return f"127.0.0.1:{port + 10 * node}"


def _term(port: int) -> int:
    """Acquire and release the lease once; return the term."""
    with leaderlease.blocking.connect(_endpoint(port)) as client:
        lease = client.acquire(LEASE, "alice", duration="1s", timeout=10)
        lease.release()
        return int(lease.term)


def test_terms_survive_a_restart_with_data(command: Start, tmp_path: Path, first_port: int) -> None:
    """The second quorum on the same directory goes on with the next term, on the same ports without being told."""
    data = str(tmp_path / "kept")
    first = command("dev", "--nodes", "1", "--port", str(first_port), "--data", data)
    first.said(said.DEV_IS_READY)
    assert _term(first_port) == 1
    assert first.end() == 0
    second = command("dev", "--data", data)
    second.said(f"node-0   clients {_endpoint(first_port)}")
    assert _term(first_port) == 2
    assert second.end(signal.SIGINT) == 0
    assert "\x1b" not in second.output
    assert said.SPARES_NONE in second.output
    assert re.search(rf"{LEASE} +acquired +2 +alice", second.output)
    second.leaves_nothing()


def test_killed_node_is_started_again_and_sigterm_leaves_nothing(command: Start, first_port: int) -> None:
    """It says which signal ended the node and that it runs again; then SIGTERM ends all of it."""
    dev = command("dev", "--port", str(first_port))
    dev.said(said.DEV_IS_READY)
    nodes = [pid for pid in dev.processes() if b"node-1" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")]
    os.kill(nodes[0], signal.SIGKILL)
    dev.said("SIGKILL")
    dev.said(f"node-1 {said.STARTED_AGAIN}")
    with leaderlease.blocking.connect(_endpoint(first_port, 1), wait=10) as client:
        assert client.acquire(LEASE, "alice", timeout=10).term == 1
    assert dev.end() == 0
    dev.leaves_nothing()


def test_dev_and_its_nodes_survive_sighup(command: Start, first_port: int) -> None:
    dev = command("dev", "--nodes", "1", "--port", str(first_port))
    dev.said(said.DEV_IS_READY)
    before = dev.processes()
    for pid in before:
        os.kill(pid, signal.SIGHUP)
    assert _term(first_port) == 1
    dev.said("released")
    assert dev.processes() == before
    assert dev.end() == 0


@pytest.mark.nightly
def test_dev_ends_when_its_terminal_closes(tmp_path: Path, first_port: int) -> None:
    """Otherwise it would keep its ports, where nobody sees it."""
    window, terminal = os.openpty()
    words = ["setsid", "--ctty", *DEV, str(first_port), "--data", str(tmp_path), "-o", "json"]
    with subprocess.Popen(words, stdin=terminal, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as dev:
        try:
            os.close(terminal)
            assert any(said.DEV_IS_READY in line for line in dev.stderr)
            os.close(window)
            assert dev.wait(PATIENCE_S) == 0
        finally:
            dev.kill()


@pytest.mark.nightly
def test_dev_serves_and_stops_although_nobody_reads_its_output(tmp_path: Path, first_port: int) -> None:
    with contextlib.closing(Pipe()) as pipe:
        words = [*DEV, str(first_port), "--data", str(tmp_path)]
        with subprocess.Popen(words, stdout=pipe.inlet, stderr=pipe.inlet) as dev:
            try:
                pipe.until("get --watch")
                pipe.fill()
                assert _term(first_port) == 1
                (node,) = children(dev.pid)
                os.kill(node, signal.SIGKILL)
                until("the node is started again", lambda: set(children(dev.pid)) - {node})
                dev.terminate()
                assert dev.wait(PATIENCE_S) == 0
            finally:
                dev.kill()


def test_killed_dev_leaves_no_node(command: Start, tmp_path: Path, first_port: int) -> None:
    """The kernel ends the nodes when the command is killed."""
    dev = command("dev", "--port", str(first_port), "--data", str(tmp_path / "kept"))
    dev.said(said.DEV_IS_READY)
    dev.end(signal.SIGKILL)
    dev.leaves_nothing()


def test_what_lies_in_the_current_folder_decides_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A project may have a queue.py; the nodes need that of Python."""
    for name in ("queue", "logging", "leaderlease"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('imported by mistake')\n")
    monkeypatch.chdir(tmp_path)
    with LocalQuorum(tmp_path / "quorum", 1) as quorum:
        assert _term(quorum.nodes[0].client_port) == 1


def test_port_in_use_is_one_sentence(command: Start, first_port: int) -> None:
    """It names the port and the option, and nothing was started."""
    with socket.create_server(("127.0.0.1", first_port + 11)):
        dev = command("dev", "--port", str(first_port))
        assert dev.process.wait(20) == 2
    assert dev.output.count("\n") == 1
    assert f"port {first_port + 11}" in dev.output
    assert "--port" in dev.output
    dev.leaves_nothing()


def test_json_is_one_transition_a_line(command: Start, first_port: int) -> None:
    """Programs get transitions on standard output as JSON; what is for people goes elsewhere."""
    dev = command("dev", "--nodes", "1", "--port", str(first_port), "-o", "json")
    dev.said(said.DEV_IS_READY)
    assert _term(first_port) == 1
    dev.said('"kind":"released"')
    assert dev.end() == 0
    transitions = [json.loads(line) for line in dev.output.splitlines() if line.startswith("{")]
    assert [(one["kind"], one["term"]) for one in transitions] == [("acquired", 1), ("released", 1)]


def test_directory_of_another_size_is_refused(command: Start, tmp_path: Path, first_port: int) -> None:
    """A quorum cannot change its size by being started with another one."""
    data = tmp_path / "kept"
    data.mkdir()
    (data / "cluster").write_text(f"5f0c9a1e-7c49-4f37-9f8b-2f2f2f2f2f2f {first_port}\n")
    dev = command("dev", "--data", str(data), "--nodes", "3")
    assert dev.process.wait(20) == 2
    names(dev.output, str(data), "1", "3")
