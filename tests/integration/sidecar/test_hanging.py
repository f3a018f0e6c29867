"""Tests that real sidecars and wrappers keep renewing and honor deadlines while files, logs or checks hang."""

import contextlib
import fcntl
import json
import os
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import leaderlease.blocking
from support.application import Application
from support.durations import LONG_LEASE, SHORT_LEASE, SHORT_LEASE_S
from support.hanging import HangingFile
from support.pipes import Pipe
from support.processes import Quorum, boot_ms
from support.program import free_ports
from support.sidecars import Sidecar, Sidecars, ask
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until
from support.wrappers import Runs, end, next_line

Hang = Callable[[Path], HangingFile]
SHORT, LONG = ("--duration", SHORT_LEASE), ("--duration", "10m")
WAITS = ("sh", "-c", "echo $LEASE_TERM; read line")
HANGING_CHECKS = """
import os, pathlib, sys, threading
from leaderlease.base.background import in_memory

in_memory.MOUNTS = pathlib.Path(os.devnull)  # The temporary folder may be on a tmpfs.

def hang(event, arguments):
    name = threading.current_thread().name
    if (name, event) in {("app-port", "open"), ("lock-file", "fcntl.flock")} and os.path.exists(os.environ["HANG"]):
        os.write(2, f"{name} hangs\\n".encode())
        threading.Event().wait()

sys.addaudithook(hang)
"""


@pytest.fixture
def hang() -> Iterator[Hang]:
    """A function that makes the next atomic write of a file hang. It takes the path of the temporary file."""
    with contextlib.ExitStack() as stack:
        yield lambda path: stack.enter_context(contextlib.closing(HangingFile(path)))


def _file(sidecar: Sidecar) -> Path:
    return sidecar.file.with_name(f".{sidecar.file.name}.tmp")


def _record(sidecar: Sidecar, lease: str) -> Path:
    return sidecar.state / f".test_{lease}.nonce.tmp"


def _lead(sidecars: Sidecars, lease: str, *options: str) -> Sidecar:
    """Start a sidecar and return it once it is the leader and has written its leader file and nonce file."""
    sidecar = sidecars.start("pod-a", lease, *options)
    sidecar.until_file(is_leader=True)
    until("the record is written", lambda: list(sidecar.state.glob("*.nonce")))
    return sidecar


def _is_held(nodes: Quorum, name: str) -> bool:
    with leaderlease.blocking.connect(nodes.endpoints) as client:
        return bool(client.verify(name, 1))


def _renews(nodes: Quorum, name: str) -> None:
    """Wait for longer than the short lease duration, then assert that term 1 is still current."""
    end_s = time.monotonic() + SHORT_LEASE_S + 0.2
    until("the time has passed", lambda: time.monotonic() > end_s)
    assert _is_held(nodes, name)


# --- the sidecar -------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_sidecar_renews_lease_and_serves_requests_while_file_writes_hang(
    sidecars: Sidecars, nodes: Quorum, hang: Hang
) -> None:
    sidecar = _lead(sidecars, "files", *SHORT)
    files = [hang(_file(sidecar)), hang(_record(sidecar, "files"))]
    for file in files:
        file.until_hanging()
    _renews(nodes, "test/files")
    assert sidecar.document()["token"] == 1
    until("it says so", lambda: "--file is out of" in sidecar.output and "--state-dir is out of" in sidecar.output)
    for file in files:
        file.close()
    until("the file is current", lambda: json.loads(sidecar.file.read_text())["valid_until_boottime_ms"] > boot_ms())


@pytest.mark.slow
def test_sidecar_renews_lease_and_exits_while_checks_of_port_and_lock_file_hang(
    sidecars: Sidecars, nodes: Quorum, tmp_path: Path
) -> None:
    (tmp_path / "sitecustomize.py").write_text(HANGING_CHECKS)
    watched = ("--lock-file", str(tmp_path / "lock"), "--app-port", str(free_ports(1)[0]))
    sidecar = sidecars.make("pod-a", "checks", *SHORT, *watched)
    sidecar.variables |= {"PYTHONPATH": str(tmp_path), "HANG": str(tmp_path / "hang")}
    sidecar.start().until_leader()
    (tmp_path / "hang").touch()
    until("both hang", lambda: "app-port hangs" in sidecar.output and "lock-file hangs" in sidecar.output)
    _renews(nodes, "test/checks")
    assert sidecar.stop() == 0


def test_h23_lease_is_not_released_on_shutdown_while_leader_file_still_reports_leadership(
    sidecars: Sidecars, nodes: Quorum, hang: Hang
) -> None:
    with contextlib.closing(Application().start()) as application:
        sidecar = _lead(sidecars, "exit", *LONG, "--drain", f"tcp://127.0.0.1:{application.port}")
    hang(_file(sidecar))
    assert sidecar.stop() == 0
    assert json.loads(sidecar.file.read_text())["is_leader"]
    assert _is_held(nodes, "test/exit")


@pytest.mark.slow
def test_h23_next_holder_waits_for_published_deadline_when_file_write_hangs(
    sidecars: Sidecars, nodes: Quorum, hang: Hang
) -> None:
    sidecar = _lead(sidecars, "deadline", *LONG, "--max-remaining", "2s", "--step-down-grace", "0")
    file = hang(_file(sidecar))
    file.until_hanging()
    with leaderlease.blocking.connect(nodes.endpoints) as client, ThreadPoolExecutor() as pool:
        latest_ms = boot_ms() + sidecar.document()["remaining_ms"]
        pool.submit(sidecar.ask, "POST", "/v1/leases/deadline/release?term=1")
        with client.acquire("test/deadline", "next", duration="10m", timeout=PATIENCE_S):
            assert boot_ms() >= latest_ms


@pytest.mark.slow
@pytest.mark.parametrize("proof", ["release", "lock file"])
def test_lease_is_released_as_soon_as_a_slow_write_of_the_leader_file_completes(
    sidecars: Sidecars, nodes: Quorum, hang: Hang, tmp_path: Path, proof: str
) -> None:
    """If the sidecar waited for the deadline instead, a slow disk would delay the next holder by ten minutes."""
    lease, lock = f"slow-{len(proof)}", tmp_path / "lock"
    sidecar = _lead(sidecars, lease, *LONG, "--lock-file", str(lock))
    with contextlib.closing(Application()) as application, ThreadPoolExecutor() as pool:
        application.start(lock)
        until("it sees the lock", lambda: "holds the lock file" in sidecar.output)
        file = hang(_file(sidecar))
        if proof == "release":
            pool.submit(sidecar.ask, "POST", f"/v1/leases/{lease}/release?term=1")
        else:
            application.kill()
        sidecar.until_state("stepping_down")
        if proof == "lock file":
            with lock.open() as restarted, pytest.raises(BlockingIOError):
                fcntl.flock(restarted, fcntl.LOCK_SH | fcntl.LOCK_NB)
        file.close()
        until("it is released", lambda: not _is_held(nodes, f"test/{lease}"))


@pytest.mark.parametrize("duration", first_in_ci(["10m", "never"]))
def test_h18_release_request_is_not_sent_until_it_is_recorded_on_disk(
    sidecars: Sidecars, nodes: Quorum, hang: Hang, duration: str
) -> None:
    """Without the record, a restarted sidecar could resume a lease whose release request is still in flight."""
    lease = f"mark-{duration}"
    sidecar = _lead(sidecars, lease, "--duration", duration)
    record = hang(_record(sidecar, lease))
    reply = sidecar.release(lease)
    assert (reply.json["released"], b"--state-dir" in reply.body, sidecar.is_leader()) == (False, True, False)
    assert _is_held(nodes, f"test/{lease}")
    record.close()
    until("it is released", lambda: not _is_held(nodes, f"test/{lease}"))


@pytest.mark.slow
def test_sidecar_imports_no_modules_while_leading(sidecars: Sidecars) -> None:
    """An import would block the event loop on disk I/O."""
    sidecar = sidecars.make("pod-a", "imports", *LONG, "--health", "exec:true")
    sidecar.variables["PYTHONPROFILEIMPORTTIME"] = "1"
    sidecar.start().until_leader()
    for path in ("/metrics", "/v1/leases", "/v1/leases/imports/verify?term=1", "/nothing?a=%20"):
        sidecar.ask("GET", path)
    sidecar.ask("POST", "/v1/leases/imports/transfer", '{"successor": "b"}', Origin="http://localhost")
    assert sidecar.release("imports").status == 200
    assert "import time" not in sidecar.output.split("elected, term 1")[1]


# --- the wrapper -------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_h23_hung_write_of_status_file_delays_lease_release_but_not_renewals(
    runs: Runs, hang: Hang, tmp_path: Path
) -> None:
    status = tmp_path / "status"
    process = runs.start(*WAITS, options=(*SHORT, "--status-file", str(status)), stdin=subprocess.PIPE)
    assert next_line(process) == "1"
    hang(tmp_path / f".status.{process.pid}").until_hanging()
    _renews(runs.quorum, runs.lease)
    latest_ms = boot_ms() + 1_000
    print(file=process.stdin, flush=True)
    until("it is released", lambda: not runs.holder())
    assert boot_ms() > latest_ms
    assert end(process)[0] == 0


@pytest.mark.slow
def test_h23_permanent_lock_is_released_only_after_status_file_is_removed(
    runs: Runs, hang: Hang, tmp_path: Path
) -> None:
    """The first write hangs, so the command starts without the file and exits before the write completes."""
    status = tmp_path / "status"
    with (
        leaderlease.blocking.connect(runs.quorum.endpoints) as client,
        client.lead(runs.lease, "other", duration=LONG_LEASE),
    ):
        process = runs.start("true", options=("-q", "--duration", "never", "--status-file", str(status)))
        file = hang(tmp_path / f".status.{process.pid}")
    assert "CMD starts without" in process.stderr.readline()
    assert "release has to wait" in process.stderr.readline()
    with leaderlease.blocking.connect(runs.quorum.endpoints) as client, ThreadPoolExecutor() as pool:
        successor = pool.submit(client.acquire, runs.lease, "next", duration="never", timeout=PATIENCE_S)
        with pytest.raises(TimeoutError):
            successor.result(timeout=1)
        file.close()
        with successor.result():
            assert not status.exists()
    assert (end(process)[0], status.exists(), runs.holder()) == (0, False, "")


@pytest.mark.slow
def test_wrapper_runs_command_and_exits_when_log_pipe_is_full(runs: Runs) -> None:
    """The command's standard error must stay in blocking mode."""
    with contextlib.closing(Pipe()) as pipe:
        pipe.fill()
        process = runs.start(sys.executable, "-c", "import os; print(os.get_blocking(2))", stderr=pipe.inlet)
        assert end(process)[:2] == (0, "True\n")


# --- the log of nodes and sidecars -------------------------------------------------------------------------------


@pytest.mark.slow
def test_node_and_sidecar_keep_serving_when_the_log_pipe_is_full(tmp_path: Path) -> None:
    client, peer, web, api = free_ports(4)
    node = ["node", "--name", "a", "--data", str(tmp_path / "a"), "--peers", f"a=127.0.0.1:{peer}", "--bootstrap"]
    node += [f"--listen-{kind}=127.0.0.1:{port}" for kind, port in (("client", client), ("peer", peer), ("http", web))]
    sidecar = ["sidecar", "--lease", "a", "--endpoints", f"127.0.0.1:{client}", "--listen", f"127.0.0.1:{api}", *LONG]

    def leads() -> bool:
        with contextlib.suppress(OSError):
            return ask(api, "GET", "/leader").status == 200
        return False

    with contextlib.ExitStack() as stack:
        pipe = stack.enter_context(contextlib.closing(Pipe()))
        pipe.fill()
        processes = []
        for words in ([*node, "--auto-declare", "--cluster", str(uuid.uuid4())], sidecar):
            command = [sys.executable, "-m", "leaderlease", *words]
            environment = {**os.environ, "LEADERLEASE_BOOTSTRAP_LISTEN": "0"}
            processes.append(stack.enter_context(subprocess.Popen(command, stderr=pipe.inlet, env=environment)))
            stack.callback(processes[-1].kill)
        until("the sidecar leads", leads)
        for process, port in zip(processes, (web, api), strict=True):
            process.send_signal(signal.SIGHUP)
            assert b"leaderlease_log_lines_dropped_total 0" in ask(port, "GET", "/metrics").body
        assert ask(api, "GET", "/v1/leases/a/verify?term=1").status == 200
        pipe.until("elected, term 1")
        for process in reversed(processes):
            process.terminate()
            assert process.wait(PATIENCE_S) == 0
