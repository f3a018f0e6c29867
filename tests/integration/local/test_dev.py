"""``leaderlease dev``, run as a subprocess with redirected output."""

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
from leaderlease.local.quorum import LocalQuorum  # noqa: TID251
from leaderlease.testing import Quorum
from support import messages as said
from support.durations import LONG_LEASE
from support.pipes import Pipe
from support.refusals import names
from support.tables import first_in_ci
from support.vanishing import contents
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
        lease = client.acquire(LEASE, "alice", duration=LONG_LEASE, timeout=PATIENCE_S)
        lease.release()
        return int(lease.term)


def test_terms_and_ports_survive_restart_with_same_data_directory(
    command: Start, tmp_path: Path, first_port: int
) -> None:
    data = str(tmp_path / "kept")
    first = command("dev", "--nodes", "1", "--port", str(first_port), "--data", data)
    first.said(said.DEV_IS_READY)
    assert _term(first_port) == 1
    assert first.end() == 0
    second = command("dev", "--data", data)
    second.said(f"node-0   clients {_endpoint(first_port)}")
    assert _term(first_port) == 2
    assert second.end(signal.SIGINT) == 0
    assert f"leaderlease ui --endpoints {_endpoint(first_port)}\n" in second.output
    assert "\x1b" not in second.output
    assert said.SPARES_NONE in second.output
    assert re.search(rf"{LEASE} +acquired +2 +alice", second.output)
    second.leaves_nothing()


def test_first_call_of_a_job_runs_without_a_declaration(command: Start, first_port: int) -> None:
    command("dev", "--nodes", "1", "--port", str(first_port)).said(said.DEV_IS_READY)
    job = ("--lease", "shop/jobs/report", "--once-per", "24h", "--", "echo", "the job ran")
    run = command("run", "--endpoints", _endpoint(first_port), *job)
    assert run.exit_code() == 0
    assert "the job ran" in run.output


@pytest.mark.slow
def test_dev_command_restarts_a_killed_node(command: Start, first_port: int) -> None:
    dev = command("dev", "--port", str(first_port))
    dev.said(said.DEV_IS_READY)
    commands = contents(Path(f"/proc/{pid}/cmdline") for pid in dev.processes())
    nodes = [int(path.parent.name) for path, words in commands.items() if b"node-1" in words.split(b"\0")]
    os.kill(nodes[0], signal.SIGKILL)
    dev.said("SIGKILL")
    dev.said(f"node-1 {said.STARTED_AGAIN}")
    with leaderlease.blocking.connect(_endpoint(first_port, 1), wait=PATIENCE_S) as client:
        assert client.acquire(LEASE, "alice", timeout=PATIENCE_S).term == 1
    assert dev.end() == 0
    dev.leaves_nothing()


@pytest.mark.slow
def test_dev_command_and_its_nodes_survive_sighup(command: Start, first_port: int) -> None:
    dev = command("dev", "--nodes", "1", "--port", str(first_port))
    dev.said(said.DEV_IS_READY)
    before = dev.processes()
    for pid in before:
        os.kill(pid, signal.SIGHUP)
    assert _term(first_port) == 1
    dev.said("released")
    assert dev.processes() == before
    assert dev.end() == 0


@pytest.mark.slow
def test_dev_exits_when_its_terminal_closes(tmp_path: Path, first_port: int) -> None:
    """If ``leaderlease dev`` kept running, it would occupy its ports in the background."""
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


@pytest.mark.slow
def test_dev_command_keeps_working_when_its_output_pipe_is_full(tmp_path: Path, first_port: int) -> None:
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


@pytest.mark.slow
def test_nodes_exit_when_dev_is_killed(command: Start, tmp_path: Path, first_port: int) -> None:
    """The kernel terminates the nodes when their parent dies."""
    dev = command("dev", "--port", str(first_port), "--data", str(tmp_path / "kept"))
    dev.said(said.DEV_IS_READY)
    dev.end(signal.SIGKILL)
    dev.leaves_nothing()


def test_nodes_do_not_import_modules_from_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A project's own queue.py, for example, must not shadow the standard library module."""
    for name in ("queue", "logging", "leaderlease"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('imported by mistake')\n")
    monkeypatch.chdir(tmp_path)
    with LocalQuorum(tmp_path / "quorum", 1) as quorum:
        assert _term(quorum.nodes[0].client_port) == 1


@pytest.mark.parametrize("kind", first_in_ci(["dev", "testing"]))
def test_local_quorums_leave_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    (home := tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("XDG_STATE_HOME")
    with LocalQuorum(tmp_path / "data", 1) if kind == "dev" else Quorum():
        assert list(home.iterdir()) == []


@pytest.mark.slow
def test_nodes_ignore_the_variables_of_the_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEADERLEASE_LOG_FORMAT", "json")
    with LocalQuorum(tmp_path, 1) as quorum:
        assert _term(quorum.nodes[0].client_port) == 1
    assert '"msg"' not in quorum.nodes[0].log.read_text()


@pytest.mark.slow
def test_dev_command_exits_with_code_2_when_a_port_is_in_use(command: Start, first_port: int) -> None:
    with socket.create_server(("127.0.0.1", first_port + 11)):
        dev = command("dev", "--port", str(first_port))
        assert dev.process.wait(PATIENCE_S) == 2
    assert dev.output.count("\n") == 1
    assert f"127.0.0.1:{first_port + 11}" in dev.output
    assert "--port" in dev.output
    dev.leaves_nothing()


@pytest.mark.slow
def test_json_output_has_one_line_per_lease_event(command: Start, first_port: int) -> None:
    dev = command("dev", "--nodes", "1", "--port", str(first_port), "-o", "json")
    dev.said(said.DEV_IS_READY)
    assert _term(first_port) == 1
    dev.said('"kind":"released"')
    assert dev.end() == 0
    transitions = [json.loads(line) for line in dev.output.splitlines() if line.startswith("{")]
    assert [(one["kind"], one["term"]) for one in transitions] == [("acquired", 1), ("released", 1)]


def test_data_directory_with_different_node_count_is_rejected(command: Start, tmp_path: Path, first_port: int) -> None:
    data = tmp_path / "kept"
    data.mkdir()
    (data / "cluster").write_text(f"5f0c9a1e-7c49-4f37-9f8b-2f2f2f2f2f2f {first_port}\n")
    dev = command("dev", "--data", str(data), "--nodes", "3")
    assert dev.process.wait(PATIENCE_S) == 2
    names(dev.output, str(data), "1", "3")
