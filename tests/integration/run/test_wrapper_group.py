"""A command that is asked to stop, and whose shell exits before the program in its process group."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest

from support.durations import SHORT_LEASE
from support.refusals import names
from support.waiting import until
from support.wrappers import Runs, children, end, is_alive, next_line

SAVES = """
import os, signal, sys, time
number = int(sys.argv[1])
signal.signal(number, lambda *_: None)
signal.pthread_sigmask(signal.SIG_BLOCK, {number})
shell = os.getppid()
print(os.getpid(), flush=True)
signal.sigwait({number})
while os.getppid() == shell:
    time.sleep(0.01)
print("saving", flush=True)
if sys.stdin.readline() == "wait\\n":
    signal.sigwait({number})
print("saved", flush=True)
"""
"""After its signal and the exit of its shell, it works until it reads a line."""
WITH_GRACE = """
import sys
from leaderlease.run import watchdog
watchdog.GROUP_GRACE_MS = {}
from leaderlease.cli import main
sys.exit(main(sys.argv[1:]))
"""


def start(runs: Runs, number: int = signal.SIGTERM, **more: Any) -> tuple[subprocess.Popen[str], int]:
    """Start the program under a shell, and return the wrapper and the program's PID."""
    script = f"{shlex.join([sys.executable, '-c', SAVES, str(int(number))])}; echo the shell has continued"
    process = runs.start("sh", "-c", script, stdin=subprocess.PIPE, **more)
    return process, int(next_line(process))


def say(process: subprocess.Popen[str], line: str = "") -> None:
    print(line, file=process.stdin, flush=True)


@pytest.mark.parametrize("cause", ["signal", "handover"])
def test_lease_is_held_until_the_program_under_a_shell_has_saved(runs: Runs, cause: str) -> None:
    process, _ = start(runs, options=("--once", "--identity", "alice"))
    if cause == "signal":
        process.terminate()
    else:
        runs.ask(lambda client: client.step_down(runs.lease))
    assert next_line(process) == "saving"
    assert runs.holder() == "alice"
    say(process)
    assert next_line(process) == "saved"
    code, _, err = end(process)
    assert (code, runs.holder()) == (143 if cause == "signal" else 76, "")
    assert err.count("process group") == 1


@pytest.mark.slow
def test_program_saves_if_a_supervisor_signals_the_shell_before_the_wrapper(runs: Runs) -> None:
    process, _ = start(runs)
    (watchdog,) = children(process.pid)
    os.kill(children(watchdog)[0], signal.SIGTERM)
    assert next_line(process) == "saving"
    say(process)
    assert next_line(process) == "saved"
    assert end(process)[0] == 143


@pytest.mark.slow
def test_second_signal_reaches_the_group_after_the_shell_has_exited(runs: Runs) -> None:
    process, _ = start(runs)
    process.terminate()
    assert next_line(process) == "saving"
    say(process, "wait")
    process.terminate()
    assert next_line(process) == "saved"


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGQUIT, signal.SIGUSR1, signal.SIGRTMIN + 3])
def test_stop_signal_of_a_handover_reaches_the_program_under_a_shell(runs: Runs, number: int) -> None:
    process, _ = start(runs, number, options=("--once", "--stop-signal", str(int(number))), cwd=runs.directory)
    runs.ask(lambda client: client.step_down(runs.lease))
    assert next_line(process) == "saving"
    say(process)
    assert next_line(process) == "saved"
    assert end(process)[0] == 76


def test_group_that_outstays_its_grace_is_killed_before_the_release(runs: Runs) -> None:
    runs.program = ("-c", WITH_GRACE.format(100))
    process, pid = start(runs)
    process.terminate()
    until("the release", lambda: not runs.holder())
    assert not is_alive(pid)
    code, out, err = end(process)
    assert (code, "saved" in out) == (143, False)
    names(err, "killing", "0.1 s")


def test_group_is_killed_at_the_deadline_of_a_lease_that_is_lost_during_its_grace(
    runs: Runs, paused: Callable[[], None]
) -> None:
    runs.program = ("-c", WITH_GRACE.format(3_600_000))
    process, pid = start(runs, options=("--duration", SHORT_LEASE))
    process.terminate()
    assert next_line(process) == "saving"
    # Only the watchdog is left to keep the time.
    process.send_signal(signal.SIGSTOP)
    paused()
    assert until("the program has ended", lambda: not is_alive(pid))


@pytest.mark.slow
def test_group_has_until_the_deadline_after_a_loss(runs: Runs) -> None:
    runs.program = ("-c", WITH_GRACE.format(0))
    process, _ = start(runs, options=("--once", "--duration", "10m"))
    nonce = runs.ask(lambda client: client.get(runs.lease)).holder.nonce
    runs.ask(lambda client: client.release(runs.lease, nonce=nonce))
    assert next_line(process) == "saving"
    say(process)
    assert next_line(process) == "saved"
    assert end(process)[0] == 76


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGWINCH])
def test_background_job_that_ignores_the_stop_signal_does_not_delay_the_release(runs: Runs, number: int) -> None:
    runs.program = ("-c", WITH_GRACE.format(3_600_000))
    script = f"trap 'exit 3' {int(number)}; (echo ready; exec sleep 600) & wait"
    process = runs.start("sh", "-c", script, options=("--stop-signal", str(int(number))))
    assert next_line(process) == "ready"
    process.send_signal(number)
    assert end(process)[0] == 3


@pytest.mark.slow
def test_daemon_outside_the_group_does_not_delay_the_release(runs: Runs) -> None:
    runs.program = ("-c", WITH_GRACE.format(3_600_000))
    process = runs.start("sh", "-c", "setsid sh -c 'echo $$; exec sleep 600' & wait")
    pid = int(next_line(process))
    process.terminate()
    assert (end(process)[0], is_alive(pid)) == (143, False)
