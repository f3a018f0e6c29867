"""Tests of `leaderlease run` with a stopped, traced or killed watchdog, and in unusual process environments."""

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease.cli import main
from leaderlease.run import processes as tree
from support.prerequisites import require
from support.waiting import until
from support.wrappers import WIDE_MARGIN, Runs, children, descendants, end, is_alive, next_line, worked

PR_SET_CHILD_SUBREAPER, PR_GET_CHILD_SUBREAPER = 36, 37
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WITHOUT_CHILDREN = """
import sys
from leaderlease.cli import main
from leaderlease.run import processes as tree
tree.CHILDREN = "no-such-file"
sys.exit(main(sys.argv[1:]))
"""


@contextlib.contextmanager
def traced(pid: int) -> Iterator[None]:
    """Stop a process with ptrace, as a debugger does, so that SIGCONT cannot resume it."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        require(libc.ptrace(request, pid, None, None) == 0, f"no ptrace: {os.strerror(ctypes.get_errno())}")
    until("a traced watchdog", lambda: Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "t")
    try:
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, pid, None, None)


@pytest.mark.slow
def test_wrapper_kills_command_in_time_when_debugger_stops_watchdog(runs: Runs, paused: Callable[[], None]) -> None:
    """After killing the command, the wrapper also kills the unresponsive watchdog."""
    path, file = runs.directory / "work", runs.directory / "status.json"
    process = runs.worker(path, "ignore-term", "daemon", options=(*WIDE_MARGIN, "--status-file", str(file)))
    (watchdog,) = until("a watchdog", lambda: children(process.pid))
    until("work", lambda: worked(path))
    below = descendants(watchdog)
    with traced(watchdog):
        paused()
        status = file.read_text()

        def _have_ended() -> bool:
            nonlocal status
            with contextlib.suppress(FileNotFoundError):
                status = file.read_text()
            return not any(map(is_alive, below))

        until("the end of CMD and its daemon", _have_ended)
        assert worked(path)[-1][1] < json.loads(status)["deadline_ms"]
        until("the end of the watchdog", lambda: not is_alive(watchdog))
    assert end(process)[0] == 70


@pytest.fixture(params=[False, True], ids=["init adopts", "this process adopts"])
def adopts(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run the test twice, once with this process as a subreaper to simulate a supervisor in the wrapper's session."""
    libc, is_reaper = ctypes.CDLL(None), ctypes.c_int()
    libc.prctl(PR_GET_CHILD_SUBREAPER, ctypes.byref(is_reaper), 0, 0, 0)
    libc.prctl(PR_SET_CHILD_SUBREAPER, int(request.param), 0, 0, 0)
    yield
    libc.prctl(PR_SET_CHILD_SUBREAPER, is_reaper.value, 0, 0, 0)


@pytest.mark.usefixtures("adopts")
def test_suspended_watchdog_still_kills_the_command_when_the_wrapper_dies(runs: Runs) -> None:
    """The kernel resumes the watchdog, which then kills the command and its daemon."""
    path = runs.directory / "work"
    process = runs.worker(path, "daemon", options=("--duration", "1h"))
    until("work", lambda: worked(path))
    below = descendants(process.pid)
    # Stop the wrapper first, so that it does not resume the watchdog itself.
    process.send_signal(signal.SIGSTOP)
    os.kill(below[0], signal.SIGSTOP)
    process.kill()
    until("the end of everything", lambda: not any(map(is_alive, below)))


def test_wrapper_kills_daemons_when_watchdog_is_killed(runs: Runs) -> None:
    path = runs.directory / "work"
    process = runs.worker(path, "daemon", options=("--duration", "1h"))
    until("work", lambda: worked(path))
    watchdog, *below = descendants(process.pid)
    os.kill(watchdog, signal.SIGKILL)
    assert end(process)[0] == 70
    assert not any(map(is_alive, below))


def test_daemons_are_killed_even_if_procfs_does_not_list_child_processes(runs: Runs) -> None:
    """Some kernels are built without CONFIG_PROC_CHILDREN."""
    runs.program = ("-c", WITHOUT_CHILDREN)
    process = runs.start("sh", "-c", "setsid sleep 1000 > /dev/null 2>&1 & echo $!; read line", stdin=subprocess.PIPE)
    daemon = int(next_line(process))
    assert is_alive(daemon)
    assert process.communicate("\n")[0] == ""
    assert process.returncode == 0
    assert not is_alive(daemon)
    assert runs.holder() == ""


def test_run_refuses_to_start_without_procfs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Without /proc, the command's descendants could not be found and killed."""
    monkeypatch.setattr(tree, "PROC", tmp_path)
    assert main(["run", "--lease", "a/b", "--endpoints", "127.0.0.1:1", "--", "echo", "ran"]) == 2
    out, err = capfd.readouterr()
    assert (out, str(tmp_path) in err) == ("", True)


@pytest.mark.slow
@pytest.mark.parametrize("inherited", ["ignored", "blocked"])
def test_wrapper_exits_on_sigterm_even_if_its_parent_blocked_or_ignored_signals(runs: Runs, inherited: str) -> None:
    """Signals that the parent process ignored or blocked must not affect the wrapper or the command."""

    def inherit() -> None:
        if inherited == "ignored":
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        else:
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD, signal.SIGTERM})

    process = runs.start("sh", "-c", "echo ready; exec sleep 1000", preexec_fn=inherit)
    assert next_line(process) == "ready"
    process.terminate()
    assert end(process)[0] == 143


@pytest.mark.slow
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_command_runs_with_closed_standard_streams(runs: Runs, closed: str) -> None:
    """A socket must not take over file descriptor 0, 1 or 2."""
    runs.declare()
    file = runs.directory / "streams"
    look = f"readlink /proc/self/fd/0 /proc/self/fd/1 /proc/self/fd/2 > {file}; exit 7"
    script = f'exec "$@" {closed}'
    command = [sys.executable, "-m", "leaderlease", "run", "--lease", runs.lease, "--", "sh", "-c", f"({look})"]
    environment = {**os.environ, "LEADERLEASE_ENDPOINTS": ",".join(runs.quorum.endpoints)}
    done = subprocess.run(["sh", "-c", script, "sh", *command], env=environment, stdin=subprocess.DEVNULL, timeout=60)
    assert done.returncode == 7
    assert "socket:" not in file.read_text()
