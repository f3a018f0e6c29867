"""Tests of `leaderlease run` against a real quorum and with real child processes."""

import errno
import fcntl
import json
import os
import resource
import select
import signal
import subprocess
import sys
import termios
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from leaderlease.errors import ConfigError
from leaderlease.run.config import CommandNotExecutable, CommandNotFound, RunConfig, check_run_config
from support import messages as said
from support.durations import SHORT_LEASE
from support.mirror import renewals
from support.processes import boot_ms
from support.refusals import names, raises
from support.vanishing import open_files
from support.waiting import PATIENCE_S, until
from support.wrappers import SHELL, WORKER, Runs, children, end, next_line, worked

TELLS_SIGNALS = """
import os, signal, sys
received, wakeup = os.pipe()
os.set_blocking(wakeup, False)
signal.set_wakeup_fd(wakeup)
for number in (signal.SIGTERM, *map(int, sys.argv[1:])):
    signal.signal(number, lambda number, frame: None)
print("ready", flush=True)
while (number := os.read(received, 1)[0]) != signal.SIGTERM:
    print("got", signal.Signals(number).name.removeprefix("SIG"), flush=True)
sys.exit(5)
"""
"""Reads its signals from a pipe, because ``signal.pause()`` misses one that arrives just before the call."""
HAS_A_WORKER = """
import signal, subprocess, sys
worker = subprocess.Popen(["sleep", "600"])
signal.pthread_sigmask(signal.SIG_BLOCK, {int(sys.argv[1]), signal.SIGTERM})
print("ready", flush=True)
signal.sigwait({int(sys.argv[1])})
print("reloaded", flush=True)
print("the worker ended with", worker.wait(), flush=True)
"""
RSS_MAX_KIB = {11: 32, 12: 34, 13: 34}.get(sys.version_info.minor, 38) * 1024
"""The wrapper takes 29.5 MiB under Python 3.11, 31.3 under 3.13, and 35.2 under 3.14.

The margin is for mapped files, and for modules without cached bytecode: compiling its own adds 1 MiB.
"""


# --- normal operation ---


def test_wrapper_returns_command_exit_code_and_releases_lease(runs: Runs) -> None:
    codes = {"exit 0": 0, "exit 7": 7, "kill -9 $$": 137}
    processes = {script: runs.start("sh", "-c", script) for script in codes}
    assert {script: end(process)[0] for script, process in processes.items()} == codes
    assert runs.holder() == ""


def test_command_gets_lease_variables_and_inherits_stdio(runs: Runs) -> None:
    script = 'read line; echo "$line $LEASE_NAME $LEASE_TERM $LEASE_DEADLINE $1"'
    process = runs.start("sh", "-c", script, "sh", "--once", stdin=subprocess.PIPE)
    before_ms = boot_ms()
    out, err = process.communicate("hello\n", timeout=PATIENCE_S)
    word, name, term, deadline, argument = out.split()
    assert (word, name, term, argument) == ("hello", runs.lease, "1", "--once"), err
    assert before_ms < int(deadline) < boot_ms() + 60_000


def test_status_file_is_updated_on_renewal_and_removed_on_exit(runs: Runs) -> None:
    file = runs.directory / "status.json"
    runs.declare(retry_period="200ms")
    process = runs.start("sleep", "60", options=("--status-file", str(file), "--quiet"))
    first = json.loads(until("a status file", file.exists) and file.read_text())
    identity = f"{os.uname().nodename}-{process.pid}"
    deadline_ms = first["deadline_ms"]
    assert first == {"name": runs.lease, "term": 1, "identity": identity, "deadline_ms": deadline_ms}
    until("renewals", lambda: json.loads(file.read_text())["deadline_ms"] > deadline_ms + 400)
    process.terminate()
    code, _, err = end(process)
    assert (code, err) == (143, "")
    assert not file.exists()


@pytest.mark.slow
def test_status_file_write_failure_is_logged_once(runs: Runs) -> None:
    """The command keeps running, and updates resume when the file becomes writable again."""
    folder = runs.directory / "status"
    folder.mkdir()
    file = folder / "status.json"
    runs.declare(retry_period="200ms")
    log = runs.directory / "log"
    with log.open("w") as stderr:
        process = runs.start("sleep", "60", options=("--status-file", str(file), "--quiet"), stderr=stderr)
    until("a status file", file.exists)
    away = folder.rename(runs.directory / "away")
    until("a write has failed", log.read_text)
    before = renewals(runs.quorum)
    until("more writes are due", lambda: renewals(runs.quorum) > before + 15)
    old = (away / file.name).read_text()
    away.rename(folder)
    until("it follows", lambda: file.read_text() != old)
    process.terminate()
    code, err = end(process)[0], log.read_text()
    assert (code, len(err.splitlines())) == (143, 1), err
    names(err, "--status-file", str(file))


@pytest.mark.slow
def test_status_file_is_removed_when_writes_fail_and_recreated_when_they_succeed(runs: Runs) -> None:
    file = runs.directory / "status.json"
    runs.declare(retry_period="200ms")
    process = runs.start("sleep", "60", options=("--status-file", str(file)))
    until("a status file", file.exists)
    limits = resource.prlimit(process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (0, limits[1]))
    until("no file is left", lambda: not any(runs.directory.iterdir()))
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, limits)
    until("a status file again", file.exists)


def test_stale_status_file_is_removed_when_disk_is_full(runs: Runs) -> None:
    """A permanent lock's status file has no deadline, so a stale one would appear valid indefinitely."""
    file = runs.directory / "status.json"
    file.write_text(json.dumps({"name": runs.lease, "term": 0, "identity": "earlier", "deadline_ms": None}))
    process = runs.start(
        *("ls", "-A", runs.directory),
        options=("--duration", "never", "--status-file", str(file)),
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0)),
    )
    code, out, err = end(process)
    assert (code, out) == (0, "")
    names(err, "--status-file", os.strerror(errno.EFBIG))


def test_signals_are_forwarded_without_terminating_wrapper(runs: Runs) -> None:
    numbers = [signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH]
    # Avoid a shell: while it is starting a program, it can lose the signal or exit with that program.
    process = runs.start(sys.executable, "-c", TELLS_SIGNALS, *(str(int(number)) for number in numbers))
    assert next_line(process) == "ready"
    for number in numbers:
        process.send_signal(number)
        assert next_line(process) == f"got {number.name.removeprefix('SIG')}"
    process.terminate()
    assert end(process)[0] == 5


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2])
def test_child_processes_of_command_receive_sigterm_but_not_reload_signals(runs: Runs, number: signal.Signals) -> None:
    process = runs.start(sys.executable, "-c", HAS_A_WORKER, int(number))
    assert next_line(process) == "ready"
    process.send_signal(number)
    assert next_line(process) == "reloaded"
    process.terminate()
    assert next_line(process) == f"the worker ended with {-signal.SIGTERM}"


@pytest.mark.slow
def test_wrapper_and_watchdog_stay_within_memory_budget(runs: Runs) -> None:
    """Memory use matters because the wrapper runs in every pod."""
    process = runs.start("sh", "-c", "echo ready; sleep 60")
    next_line(process)
    for pid in (process.pid, *children(process.pid)):
        status = Path(f"/proc/{pid}/status").read_text()
        rss_kib = next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS"))
        assert rss_kib < RSS_MAX_KIB


# --- mutual exclusion ---


def test_command_stops_before_the_next_holder_starts_if_the_wrapper_is_killed(runs: Runs) -> None:
    """When the wrapper gets SIGKILL, CMD and its daemons must be killed before another candidate is elected."""
    path = runs.directory / "work"
    first = runs.worker(path, "ignore-term", "daemon", options=("--duration", SHORT_LEASE))
    until("work under term 1", lambda: worked(path))
    second = runs.worker(path)
    until("more work under term 1", lambda: len(worked(path, 1)) > 200)
    first.kill()
    until("work under term 2", lambda: worked(path, 2))
    second.terminate()
    end(second)
    assert max(worked(path, 1))[1] < min(worked(path, 2))[1]
    assert {term for term, _ in worked(path)} == {1, 2}


def test_lease_is_released_only_after_command_and_children_exit(runs: Runs) -> None:
    """The command starts more work in its SIGTERM handler, and the next holder must not overlap with it."""
    path = runs.directory / "work"
    works = f"while [ ! -s {path} ]; do sleep 0.01; done"
    trap = f"trap '{sys.executable} -S {WORKER} {path} & {works}; exit 3' TERM"
    first = runs.start(*SHELL, f"{trap}; echo ready; while :; do sleep 0.01; done")
    next_line(first)
    second = runs.worker(path)
    first.terminate()
    assert end(first)[0] == 3
    until("work under term 2", lambda: worked(path, 2))
    assert worked(path, 1)[-1][1] < worked(path, 2)[0][1]
    second.terminate()
    end(second)


def test_leftover_processes_are_killed_when_command_exits(runs: Runs) -> None:
    """Daemons that have moved to their own session are also killed."""
    path = runs.directory / "work"
    script = f"{sys.executable} -S {WORKER} {path} ignore-term daemon & while [ ! -s {path} ]; do sleep 0.01; done"
    assert end(runs.start("sh", "-c", script))[0] == 0
    assert runs.holder() == ""
    count = len(worked(path))
    time.sleep(0.1)
    assert len(worked(path)) == count


# --- startup failures ---


@pytest.mark.slow
def test_wrapper_exits_126_or_127_if_the_command_cannot_start(runs: Runs) -> None:
    """The exit codes follow shell conventions. If the error occurs after the election, the lease is released."""
    script = runs.directory / "script"
    script.write_text("#!/nowhere/sh\n")
    code, _, err = end(runs.start(script))
    assert code == 126
    names(err, str(script))
    script.chmod(0o755)
    code, _, err = end(runs.start(script))
    assert code == 127
    names(err, str(script), os.strerror(errno.ENOENT))
    assert runs.holder() == ""


@pytest.mark.slow
def test_wrapper_reports_crlf_line_ending_in_the_shebang_of_a_script(runs: Runs, tmp_path: Path) -> None:
    """The operating system reports the script as missing, although it is the interpreter that cannot be found."""
    script = tmp_path / "job"
    script.write_bytes(b"#!/bin/sh\r\necho\r\n")
    script.chmod(0o755)
    code, _, err = end(runs.start(script))
    assert code == 127
    names(err, str(script), r"'/bin/sh\r'", "Unix line endings")


def test_wrapper_stops_waiting_for_the_lease_on_a_timeout_or_signal(runs: Runs) -> None:
    first = runs.start("sh", "-c", "echo ready; sleep 60")
    next_line(first)
    code, out, err = end(runs.start("echo", "ran", options=("--wait", "0.3")))
    assert (code, out) == (75, "")
    names(err, "0.3 s")
    code, out, err = end(runs.start("echo", "ran", options=("--wait", "0")))
    assert (code, out) == (75, ""), err
    names(err, runs.lease, "holds it")
    waiting = runs.start("echo", "ran", options=("--identity", "bob"))
    # Signal handlers are installed before the first request, so wait for the watchdog and for a connection.
    until("a watchdog", lambda: children(waiting.pid))
    until("a session", lambda: sockets(waiting.pid))
    waiting.terminate()
    assert end(waiting)[:2] == (143, "")


def sockets(pid: int) -> bool:
    """Return whether the process has an established TCP connection."""
    own = open_files(pid)
    tcp = Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]
    return any(f"socket:[{line.split()[9]}]" in own and line.split()[3] == "01" for line in tcp)


def test_wrapper_exits_69_if_no_node_is_reachable_before_the_timeout(runs: Runs) -> None:
    code, _, err = end(runs.start("true", options=("--endpoints", "127.0.0.1:1", "--wait", "3")))
    assert code == 69
    names(err, "127.0.0.1:1", said.REFUSED)


# --- the terminal --------------------------------------------------------------------------------------------


def test_standby_without_a_terminal_survives_reloads_from_its_start(runs: Runs) -> None:
    """The watchdog is forked long before the event loop runs. CMD still gets the default action of each signal."""
    first = runs.start("sh", "-c", "echo ready; sleep 60")
    next_line(first)
    standby = runs.start("sh", "-c", "echo ready; exec sleep 60", stdin=subprocess.DEVNULL, start_new_session=True)
    for what, has_happened in (("a watchdog", children), ("a session", sockets)):
        until(what, partial(has_happened, standby.pid))
        for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
            standby.send_signal(number)
    first.terminate()
    assert next_line(standby) == "ready"
    standby.send_signal(signal.SIGHUP)
    assert end(standby)[0] == 128 + signal.SIGHUP


def test_standby_exits_when_its_terminal_hangs_up(runs: Runs) -> None:
    """None of its standard streams is the terminal."""
    next_line(runs.start("sh", "-c", "echo ready; sleep 60"))
    window, terminal = os.openpty()
    standby = runs.start(
        "true",
        stdin=subprocess.DEVNULL,
        start_new_session=True,
        pass_fds=[terminal],
        preexec_fn=lambda: fcntl.ioctl(terminal, termios.TIOCSCTTY, 0),
    )
    os.close(terminal)
    until("a session", lambda: sockets(standby.pid))
    os.close(window)
    code, _, err = end(standby)
    assert code == 128 + signal.SIGHUP
    names(err, "SIGHUP")


def test_interactive_command_exits_on_ctrl_c_but_ignores_ctrl_z(runs: Runs) -> None:
    runs.declare()
    leader, terminal = os.openpty()
    shell = "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0); os.execv(sys.argv[1], sys.argv[1:])"
    run = [sys.executable, "-m", "leaderlease", "run", "--quiet", "--lease", runs.lease, "--"]
    process = subprocess.Popen(
        [sys.executable, "-c", shell, *run, "sh", "-c", "while read line; do echo got $line; done"],
        env={**os.environ, "LEADERLEASE_ENDPOINTS": ",".join(runs.quorum.endpoints)},
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        start_new_session=True,
        text=True,
    )
    runs.processes.append(process)
    os.close(terminal)
    seen = b""

    def _sees(text: bytes) -> bool:
        nonlocal seen
        if select.select([leader], [], [], 0.01)[0]:
            seen += os.read(leader, 4096)
        return text in seen

    os.write(leader, b"one\n")
    until("the first line", lambda: _sees(b"got one"))
    os.write(leader, b"\x1atwo\n")
    until("a line after Ctrl-Z", lambda: _sees(b"got two"))
    os.write(leader, b"\x03")
    assert process.wait(PATIENCE_S) == 130
    os.close(leader)


# --- without processes ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("attributes", "error", "what"),
    [
        ({"identity": "x" * 254}, ConfigError, ("--identity",)),
        ({"status_file": Path("/nowhere/file")}, ConfigError, ("--status-file", "/nowhere/file")),
        ({"argv": ("no-such-command",)}, CommandNotFound, ("'no-such-command'", "PATH")),
        ({"argv": ("./no/such",)}, CommandNotFound, ("'./no/such'",)),
        ({"argv": ("/etc/passwd",)}, CommandNotExecutable, ("'/etc/passwd'",)),
    ],
)
def test_invalid_config_is_rejected_before_election(
    attributes: dict[str, Any], error: type[Exception], what: tuple[str, ...]
) -> None:
    sound: dict[str, Any] = {"argv": ("true",), "name": "shop/billing", "identity": "alice"}
    check_run_config(RunConfig(**sound))
    with raises(error, *what):
        check_run_config(RunConfig(**{**sound, **attributes}))


def test_inaccessible_directory_in_path_variable_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Like a shell, the wrapper skips PATH entries that it cannot search.

    Root can search any directory, so the test also adds an entry whose name is too long.
    """
    closed = tmp_path / "closed"
    closed.mkdir(mode=0)
    monkeypatch.setenv("PATH", os.pathsep.join([str(closed), f"/{'x' * 300}", os.environ["PATH"]]))
    check_run_config(RunConfig(argv=("true",), name="shop/billing", identity="alice"))
    closed.chmod(0o700)
