"""Real nodes and ``leaderlease bench`` on asyncio's event loop, as after an installation without the extra ``node``."""

import contextlib
import json
import os
import resource
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
import trustme

from leaderlease import blocking
from support.certificates import issue_files
from support.processes import Quorum
from support.waiting import PATIENCE_S, until

EXTRA = "leaderlease[node]"


@pytest.fixture(autouse=True)
def uvloop(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file that child processes import instead of uvloop. It behaves as if uvloop were not installed."""
    path = tmp_path_factory.mktemp("modules") / "uvloop.py"
    path.write_text("raise ModuleNotFoundError(name='uvloop')")
    monkeypatch.setenv("PYTHONPATH", str(path.parent), prepend=os.pathsep)
    return path


def _quorum(folder: Path, size: int, *options: str) -> Quorum:
    return Quorum(folder, size, options=options, environment={"PYTHONPATH": os.environ["PYTHONPATH"]})


def _advice(log: Path) -> list[str]:
    return [line for line in log.read_text().splitlines() if EXTRA in line]


def test_nodes_with_tls_survive_a_crash_stop_cleanly_and_name_the_extra_once(tmp_path: Path) -> None:
    authority = trustme.CA()
    tls = ssl.create_default_context()
    authority.configure_trust(tls)
    cert, key, ca = issue_files(authority, tmp_path / "tls")
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca))
    with _quorum(tmp_path, 3, *options) as quorum, blocking.connect(quorum.endpoints, tls=tls) as client:
        first = client.acquire("test/loop", "alice", duration="10m", timeout=PATIENCE_S)
        quorum.nodes[0].kill()
        first.release()
        with client.acquire("test/loop", "bob", duration="10m", timeout=PATIENCE_S) as second:
            assert second.term == first.term + 1
    for node in quorum.nodes[1:]:
        assert node.process.returncode == 0
        assert "Traceback" not in node.log.read_text()
        [line] = _advice(node.log)
        assert "warning" not in line


def test_node_warns_of_an_old_uvloop(tmp_path: Path, uvloop: Path) -> None:
    uvloop.write_text("__version__ = '0.22.1'")
    with _quorum(tmp_path, 1, "--log-level", "error") as quorum:
        [line] = until("the warning", lambda: _advice(quorum.nodes[0].log))
    assert "warning" in line
    assert "0.22.1" in line


def test_node_without_free_descriptors_does_not_flood_its_log_and_serves_again(tmp_path: Path) -> None:
    """After a failed accept, asyncio goes on with as many as the backlog, and logs a traceback for each."""
    with _quorum(tmp_path, 1) as quorum, blocking.connect(quorum.endpoints) as connected:
        [node] = quorum.nodes
        connected.status()
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (64, limits[1]))
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                stack.enter_context(socket.create_connection(("127.0.0.1", node.client_port), PATIENCE_S))
            until("a failed accept", lambda: "Traceback" in node.log.read_text())
            connected.status()  # The answer follows all accepts of that iteration.
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
        with blocking.connect(quorum.endpoints) as client:
            client.acquire("test/loop", "alice", duration="10m", timeout=PATIENCE_S).release()
    assert node.log.read_text().count("Traceback") < 100


def test_bench_runs_and_names_its_loop() -> None:
    command = [sys.executable, "-m", "leaderlease", "bench", "--quick", "acquire", "-o", "json"]
    ran = subprocess.run(command, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr
    assert json.loads(ran.stdout)["machine"]["event_loop"] == "asyncio"
