"""`leaderlease run` against a real quorum, with real children."""

import errno
import json
import os
import resource
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from leaderlease.errors import ConfigError
from leaderlease.run.wrapper import CommandNotExecutable, CommandNotFound, RunConfig, check_run_config
from support import messages as said
from support.mirror import renewals
from support.processes import boot_ms
from support.refusals import names, raises
from support.waiting import PATIENCE_S, until
from support.wrappers import SHELL, WORKER, Runs, children, end, next_line, worked

TELLS_SIGNALS = """
import signal, sys
def tell(number, frame):
    print("got", signal.Signals(number).name.removeprefix("SIG"), flush=True)
for number in map(int, sys.argv[1:]):
    signal.signal(number, tell)
signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(5))
print("ready", flush=True)
while True:
    signal.pause()
"""
HAS_A_WORKER = """
import signal, subprocess, sys
worker = subprocess.Popen(["sleep", "600"])
signal.pthread_sigmask(signal.SIG_BLOCK, {int(sys.argv[1]), signal.SIGTERM})
print("ready", flush=True)
signal.sigwait({int(sys.argv[1])})
print("reloaded", flush=True)
print("the worker ended with", worker.wait(), flush=True)
"""
RSS_MAX_KIB = (36 if sys.version_info >= (3, 14) else 32) * 1024
"""The same imports take 3 to 4 MiB more under Python 3.14 than under 3.11."""


# --- the plain course ----------------------------------------------------------------------------------------


def test_exit_code_is_that_of_the_command(runs: Runs) -> None:
    """Scripts see what they would see without the wrapper, and the lease is free again."""
    codes = {"exit 0": 0, "exit 7": 7, "kill -9 $$": 137}
    processes = {script: runs.start("sh", "-c", script) for script in codes}
    assert {script: end(process)[0] for script, process in processes.items()} == codes
    assert runs.holder() == ""


def test_command_knows_its_lease(runs: Runs) -> None:
    """Name, token and deadline are in the environment; standard input and output are those of the wrapper."""
    script = 'read line; echo "$line $LEASE_NAME $LEASE_TERM $LEASE_DEADLINE $1"'
    process = runs.start("sh", "-c", script, "sh", "--once", options=("--duration", "2s"), stdin=subprocess.PIPE)
    before_ms = boot_ms()
    out, err = process.communicate("hello\n", timeout=PATIENCE_S)
    word, name, term, deadline, argument = out.split()
    assert (word, name, term, argument) == ("hello", runs.lease, "1", "--once"), err
    assert before_ms < int(deadline) < boot_ms() + 2000


def test_status_file_follows_the_renewals(runs: Runs) -> None:
    """The file has the present deadline, later with each renewal, and goes when CMD has ended."""
    file = runs.directory / "status.json"
    process = runs.start("sleep", "60", options=("--duration", "400ms", "--status-file", str(file), "--quiet"))
    first = json.loads(until("a status file", file.exists) and file.read_text())
    identity = f"{os.uname().nodename}-{process.pid}"
    deadline_ms = first["deadline_ms"]
    assert first == {"name": runs.lease, "term": 1, "identity": identity, "deadline_ms": deadline_ms}
    until("renewals", lambda: json.loads(file.read_text())["deadline_ms"] > deadline_ms + 400)
    process.terminate()
    code, _, err = end(process)
    assert (code, err) == (143, "")
    assert not file.exists()


def test_status_file_that_cannot_be_written_is_told_once(runs: Runs) -> None:
    """Not with each renewal; CMD runs on, and the file follows again when it can."""
    folder = runs.directory / "status"
    folder.mkdir()
    file = folder / "status.json"
    process = runs.start("sleep", "60", options=("--duration", "400ms", "--status-file", str(file), "--quiet"))
    until("a status file", file.exists)
    away = folder.rename(runs.directory / "away")
    before = renewals(runs.quorum)
    until("renewals", lambda: renewals(runs.quorum) > before + 5)
    old = (away / file.name).read_text()
    away.rename(folder)
    until("it follows", lambda: file.read_text() != old)
    process.terminate()
    code, _, err = end(process)
    assert (code, len(err.splitlines())) == (143, 1), err
    names(err, "--status-file", str(file))


def test_status_file_that_cannot_be_replaced_is_removed_until_it_can(runs: Runs) -> None:
    file = runs.directory / "status.json"
    process = runs.start("sleep", "60", options=("--duration", "2s", "--status-file", str(file)))
    until("a status file", file.exists)
    limits = resource.prlimit(process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (0, limits[1]))
    until("no file is left", lambda: not any(runs.directory.iterdir()))
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, limits)
    until("a status file again", file.exists)


def test_status_file_of_an_earlier_term_does_not_outlast_a_full_disk(runs: Runs) -> None:
    """The file of a permanent lock has no deadline that could pass."""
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


def test_signals_reach_the_command(runs: Runs) -> None:
    """SIGHUP, SIGUSR1 and the like are CMD's business; none of them ends the wrapper."""
    numbers = [signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH]
    # No shell: one that starts a program at this moment may lose the signal, or end with that program.
    process = runs.start(sys.executable, "-c", TELLS_SIGNALS, *(str(int(number)) for number in numbers))
    assert next_line(process) == "ready"
    for number in numbers:
        process.send_signal(number)
        assert next_line(process) == f"got {number.name.removeprefix('SIG')}"
    process.terminate()
    assert end(process)[0] == 5


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2])
def test_a_signal_to_reload_spares_the_workers_and_sigterm_does_not(runs: Runs, number: signal.Signals) -> None:
    process = runs.start(sys.executable, "-c", HAS_A_WORKER, int(number))
    assert next_line(process) == "ready"
    process.send_signal(number)
    assert next_line(process) == "reloaded"
    process.terminate()
    assert next_line(process) == f"the worker ended with {-signal.SIGTERM}"


def test_memory_stays_within_its_budget(runs: Runs) -> None:
    """The wrapper runs in every pod."""
    process = runs.start("sh", "-c", "echo ready; sleep 60", options=("--duration", "300ms"))
    next_line(process)
    for pid in (process.pid, *children(process.pid)):
        status = Path(f"/proc/{pid}/status").read_text()
        rss_kib = next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS"))
        assert rss_kib < RSS_MAX_KIB


# --- one after the other -------------------------------------------------------------------------------------


def test_next_one_starts_only_after_a_killed_one(runs: Runs) -> None:
    """SIGKILL of the wrapper takes CMD and its daemons with it, before anybody else is elected."""
    path = runs.directory / "work"
    first = runs.worker(path, "ignore-term", "daemon", options=("--duration", "500ms"))
    until("work under term 1", lambda: worked(path))
    second = runs.worker(path, options=("--duration", "500ms"))
    until("more work under term 1", lambda: len(worked(path, 1)) > 200)
    first.kill()
    until("work under term 2", lambda: worked(path, 2))
    second.terminate()
    end(second)
    assert max(worked(path, 1))[1] < min(worked(path, 2))[1]
    assert {term for term, _ in worked(path)} == {1, 2}


def test_release_comes_after_the_command_has_ended(runs: Runs) -> None:
    """On SIGTERM CMD takes its time, and the next one waits for it, and for what it started."""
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


def test_leftovers_end_with_the_command(runs: Runs) -> None:
    """What CMD started does not work on without the lease, not even in a session of its own."""
    path = runs.directory / "work"
    script = f"{sys.executable} -S {WORKER} {path} ignore-term daemon & while [ ! -s {path} ]; do sleep 0.01; done"
    assert end(runs.start("sh", "-c", script))[0] == 0
    assert runs.holder() == ""
    count = len(worked(path))
    time.sleep(0.1)
    assert len(worked(path)) == count


# --- no start ------------------------------------------------------------------------------------------------


def test_command_that_cannot_start(runs: Runs) -> None:
    """Codes are those of shells; what only shows after the election gives the lease back at once."""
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


def test_a_script_that_was_saved_on_windows_is_explained(runs: Runs, tmp_path: Path) -> None:
    """The system names the script, which is there, and not what its first line asks for."""
    script = tmp_path / "job"
    script.write_bytes(b"#!/bin/sh\r\necho\r\n")
    script.chmod(0o755)
    code, _, err = end(runs.start(script))
    assert code == 127
    names(err, str(script), r"'/bin/sh\r'", "Unix line endings")


def test_campaign_ends(runs: Runs) -> None:
    """By time with one code, by a signal with another; CMD never ran."""
    first = runs.start("sh", "-c", "echo ready; sleep 60")
    next_line(first)
    code, out, err = end(runs.start("echo", "ran", options=("--wait", "0.3")))
    assert (code, out) == (75, "")
    names(err, "0.3 s")
    code, out, err = end(runs.start("echo", "ran", options=("--wait", "0")))
    assert (code, out) == (75, ""), err
    names(err, runs.lease, "holds it")
    waiting = runs.start("echo", "ran", options=("--identity", "bob"))
    # Signals are caught before the first request, so wait for the watchdog and for its wrapper's session.
    until("a watchdog", lambda: children(waiting.pid))
    until("a session", lambda: sockets(waiting.pid))
    waiting.terminate()
    assert end(waiting)[:2] == (143, "")


def sockets(pid: int) -> bool:
    """Tell whether a process has a TCP connection."""
    own = {str(fd.readlink()) for fd in Path(f"/proc/{pid}/fd").iterdir() if fd.is_symlink()}
    tcp = Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]
    return any(f"socket:[{line.split()[9]}]" in own and line.split()[3] == "01" for line in tcp)


def test_no_node_answers(runs: Runs) -> None:
    """The sentence says who was asked; with --wait it is the end."""
    code, _, err = end(runs.start("true", options=("--endpoints", "127.0.0.1:1", "--wait", "0.2")))
    assert code == 69
    names(err, "127.0.0.1:1", said.REFUSED)


# --- the terminal --------------------------------------------------------------------------------------------


def test_terminal_belongs_to_the_command(runs: Runs) -> None:
    """CMD may read from the terminal; Ctrl-Z does not suspend it, Ctrl-C ends it, and its code is ours."""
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
def test_what_cannot_work_is_refused_before_the_election(
    attributes: dict[str, Any], error: type[Exception], what: tuple[str, ...]
) -> None:
    """Nobody waits for a lease in vain."""
    sound: dict[str, Any] = {"argv": ("true",), "name": "shop/billing", "identity": "alice"}
    check_run_config(RunConfig(**sound))
    with raises(error, *what):
        check_run_config(RunConfig(**{**sound, **attributes}))


def test_directory_of_path_that_cannot_be_searched_is_passed_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As shells do it: the command stands in a later one. For root no directory is closed, so one has a bad name."""
    closed = tmp_path / "closed"
    closed.mkdir(mode=0)
    monkeypatch.setenv("PATH", os.pathsep.join([str(closed), f"/{'x' * 300}", os.environ["PATH"]]))
    check_run_config(RunConfig(argv=("true",), name="shop/billing", identity="alice"))
    closed.chmod(0o700)
