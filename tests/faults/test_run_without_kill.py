"""``leaderlease run`` without the capability KILL, around a command that becomes another user."""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest

import leaderlease
from leaderlease.run import processes
from support import pidfd
from support.prerequisites import require
from support.refusals import names
from support.waiting import PATIENCE_S, until
from support.wrappers import Runs, children, end, is_alive, next_line

PR_CAPBSET_DROP, CAP_KILL = 24, 5
NOBODY = 65534
DAY_S = 86_400
WORK = f"""
import os, signal
os.setuid({NOBODY})
print(os.getpid(), flush=True)
os.closerange(0, 3)
signal.pause()
"""
COMMAND = (sys.executable, "-S", "-c", WORK)
PARENT = ("sh", "-c", '"$@" & read line', "sh", *COMMAND)
"""A command that keeps its user, and leaves ``COMMAND`` behind when it reads a line."""
BRIEF = f"""
import os, time
parent = os.getpid()
os.setuid({NOBODY})
print(parent, flush=True)
input()
if not os.fork():
    while os.getppid() == parent:
        time.sleep(0.01)
    time.sleep(0.1)
"""
"""A command whose child ends shortly after it, like the ``tee`` of a script under ``sudo``."""

Start = Callable[..., tuple[subprocess.Popen[str], int]]


def _drop_kill() -> None:
    ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, CAP_KILL)


@pytest.fixture
def start(runs: Runs) -> Iterator[Start]:
    """A function that starts a wrapper, and returns it with the PID of the process that it may not kill."""
    require(os.geteuid() == 0, "not root")
    survivors = []

    def started(*command: str, options: tuple[str, ...] = ()) -> tuple[subprocess.Popen[str], int]:
        options = ("-q", "--identity", "alice", "--release-on-death", *options)
        wrapper = runs.start(*command, options=options, stdin=subprocess.PIPE, preexec_fn=_drop_kill)
        pid = int(next_line(wrapper))
        survivors.append(pidfd.of(pid))
        return wrapper, pid

    yield started
    for survivor in survivors:
        with contextlib.suppress(ProcessLookupError):
            pidfd.kill(survivor)
        os.close(survivor)


def _errors(wrapper: subprocess.Popen[str]) -> str:
    """Send a line, wait until the wrapper and its watchdog have closed their output, and return the errors."""
    return wrapper.communicate("\n", timeout=PATIENCE_S)[1]


def test_wrapper_that_cannot_kill_a_descendant_exits_without_a_release(runs: Runs, start: Start) -> None:
    wrapper, pid = start(*PARENT)
    names(_errors(wrapper), str(pid), "KILL")
    assert (wrapper.returncode, runs.holder()) == (70, "alice")


def test_descendant_that_ends_shortly_after_the_command_is_awaited(runs: Runs, start: Start) -> None:
    wrapper, _ = start(sys.executable, "-S", "-c", BRIEF)
    assert (_errors(wrapper), wrapper.returncode, runs.holder()) == ("", 0, "")


def test_job_that_leaves_a_survivor_keeps_its_result(runs: Runs, start: Start) -> None:
    until("a day begins", lambda: -time.time() % DAY_S > PATIENCE_S, timeout_s=2 * PATIENCE_S)
    daily = ("--once-per", "24h")
    wrapper, pid = start(*PARENT, options=daily)
    names(_errors(wrapper), str(pid), "KILL")
    assert (wrapper.returncode, runs.holder()) == (70, "alice")
    assert end(runs.start("echo", "again", options=(*daily, "--wait", "0s")))[:2] == (0, "")


def test_wrapper_that_cannot_signal_its_command_exits_when_the_lease_is_lost(runs: Runs, start: Start) -> None:
    wrapper, _ = start(*COMMAND)
    runs.ask(lambda client: _end_lease(client, runs.lease))
    names(_errors(wrapper), "SIGTERM", "KILL")
    assert wrapper.returncode == 70


async def _end_lease(client: leaderlease.Client, name: str) -> None:
    info = await client.get(name)
    assert info is not None
    assert info.holder is not None
    await client.release_for(name, info.holder.nonce, has_ended=False)


def test_watchdog_that_cannot_kill_the_command_of_a_dead_wrapper_does_not_release(runs: Runs, start: Start) -> None:
    wrapper, _ = start(*COMMAND)
    wrapper.kill()
    _errors(wrapper)
    assert runs.holder() == "alice"


@pytest.mark.slow
def test_wrapper_names_the_command_that_survives_its_watchdog(runs: Runs, start: Start) -> None:
    wrapper, pid = start(*COMMAND)
    os.kill(children(wrapper.pid)[0], signal.SIGKILL)
    names(_errors(wrapper), str(pid), "KILL")
    assert (wrapper.returncode, runs.holder()) == (70, "alice")


@pytest.mark.slow
def test_stopped_wrapper_is_resumed_and_exits_at_the_deadline(start: Start) -> None:
    wrapper, _ = start(*COMMAND, options=("--duration", "3s"))
    wrapper.send_signal(signal.SIGSTOP)
    _errors(wrapper)
    assert wrapper.returncode == 70


def test_wrapper_that_cannot_pass_sigterm_on_keeps_the_lease_while_its_command_runs(runs: Runs, start: Start) -> None:
    """The wrapper is not process 1, so its exit would leave the command beside the next holder."""
    wrapper, pid = start(*COMMAND)
    wrapper.terminate()
    assert wrapper.stderr is not None
    names(wrapper.stderr.readline(), "SIGTERM", "KILL")
    assert runs.holder() == "alice"

    os.kill(pid, signal.SIGINT)
    _errors(wrapper)
    assert (wrapper.returncode, runs.holder()) == (128 + signal.SIGINT, "")


def test_zombie_does_not_count_as_running() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert processes.is_running(child.pid)
        child.kill()
        until("a zombie", lambda: not is_alive(child.pid))
        assert not processes.is_running(child.pid)
