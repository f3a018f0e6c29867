"""Tests of `leaderlease run --release-on-death` when the wrapper is killed.

The leases last one hour, so they can become free during a test only through a release.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from leaderlease.run.release_on_death import why_not_released
from support.refusals import names
from support.waiting import PATIENCE_S, until
from support.wrappers import Runs, children, descendants, end, is_alive, next_line, worked

FLAG = "--release-on-death"
HOUR = ("--duration", "1h")
MAY_NOT_KILL_DAEMONS = """
import os, signal, sys
from leaderlease.cli import main
def kill(pid, number, kill=os.kill):
    if number == signal.SIGKILL:
        raise PermissionError
    kill(pid, number)
os.kill = kill
sys.exit(main(sys.argv[1:]))
"""


def working(runs: Runs, *options: str) -> subprocess.Popen[str]:
    """Start a wrapper and return it once CMD is running."""
    process = runs.start("sh", "-c", "echo ready; exec sleep 600", options=options)
    next_line(process)
    return process


def kill(process: subprocess.Popen[str]) -> str:
    """Kill the wrapper, wait for its watchdog to exit, and return their shared standard error."""
    process.kill()
    return end(process)[2]


def is_free(runs: Runs) -> bool:
    return bool(runs.ask(lambda client: client.try_acquire(runs.lease, "bob")))


def next_term(runs: Runs) -> int:
    return runs.ask(lambda client: client.acquire(runs.lease, "bob", timeout=PATIENCE_S)).term


def test_watchdog_releases_lease_after_killing_processes_and_removing_status_file(runs: Runs) -> None:
    path, file = runs.directory / "work", runs.directory / "status.json"
    process = runs.worker(path, "ignore-term", "daemon", options=(FLAG, *HOUR, "--status-file", str(file)))
    until("work", lambda: worked(path))
    watchdog, *below = descendants(process.pid)
    nonce = runs.ask(lambda client: client.get(runs.lease)).holder.nonce
    for part in ("cmdline", "environ"):
        assert nonce.encode() not in Path(f"/proc/{watchdog}/{part}").read_bytes()
    process.kill()
    assert next_term(runs) == 2
    assert not any(map(is_alive, below))
    assert not file.exists()
    assert end(process)[2] == f"leaderlease: {runs.lease}: elected, term 1\n"


@pytest.mark.slow
def test_watchdog_releases_the_lease_if_the_wrapper_is_killed_in_its_second_term(runs: Runs) -> None:
    process = working(runs, FLAG, *HOUR)
    runs.ask(lambda client: client.step_down(runs.lease))
    next_line(process)
    kill(process)
    assert next_term(runs) == 3


def test_lease_is_not_released_by_default_when_wrapper_is_killed(runs: Runs) -> None:
    kill(working(runs, *HOUR))
    assert not is_free(runs)


@pytest.mark.parametrize(
    ("duration", "lock_delay", "why"),
    [("never", 0, "permanent lock"), ("1h", "1s", "lock delay")],
    ids=["lock", "delay"],
)
def test_watchdog_does_not_release_permanent_lock_or_lease_with_lock_delay(
    runs: Runs, duration: str, lock_delay: str | int, why: str
) -> None:
    runs.declare(duration=duration, lock_delay=lock_delay)
    names(kill(working(runs, FLAG)), FLAG, why)
    assert not is_free(runs)


def test_watchdog_does_not_release_lease_if_lock_delay_is_unknown() -> None:
    assert why_not_released(3.0, None)
    assert not why_not_released(3.0, 0.0)


def test_watchdog_does_not_release_lease_if_it_cannot_kill_a_process(runs: Runs) -> None:
    runs.program = ("-c", MAY_NOT_KILL_DAEMONS)
    daemon = "import os, time; os.setsid(); print(os.getpid(), flush=True); time.sleep(600)"
    process = runs.start("sh", "-c", f'"$0" -c "{daemon}" & wait', sys.executable, options=(FLAG, *HOUR))
    pid = int(next_line(process))
    try:
        (watchdog,) = children(process.pid)
        process.kill()
        until("the end of the watchdog", lambda: not is_alive(watchdog))
        assert not is_free(runs)
    finally:
        os.kill(pid, signal.SIGKILL)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["exec sleep 600", "true"], ids=["running", "ended"])
def test_watchdog_waits_for_minimum_hold_time_before_releasing_lease(runs: Runs, command: str) -> None:
    began = time.monotonic()
    process = runs.start("sh", "-c", f"echo ready; {command}", options=(FLAG, *HOUR, "--hold-at-least", "3s"))
    next_line(process)
    process.kill()
    assert next_term(runs) == 2
    assert time.monotonic() - began >= 3


def test_watchdog_lets_the_lease_expire_if_it_is_shorter_than_the_minimum_hold_time(runs: Runs) -> None:
    kill(working(runs, FLAG, *HOUR, "--hold-at-least", "2h"))
    assert not is_free(runs)


@pytest.mark.slow
def test_watchdog_reports_that_it_cannot_release_the_lease_when_the_quorum_is_down(
    runs: Runs, paused: Callable[[], None]
) -> None:
    process = working(runs, FLAG, *HOUR)
    below = descendants(process.pid)
    paused()
    names(kill(process), FLAG, runs.lease, "expire")
    until("the end of the watchdog and CMD", lambda: not any(map(is_alive, below)))
