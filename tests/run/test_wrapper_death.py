"""`leaderlease run --release-on-death` whose wrapper is killed. A lease of an hour ends only by a release."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from leaderlease.run.death import why_not_released
from support.refusals import names
from support.waiting import PATIENCE_S, until
from support.wrappers import Runs, children, descendants, end, is_alive, next_line, worked

FLAG = "--release-on-death"
HOUR = ("--duration", "1h")
MAY_NOT_KILL_DAEMONS = """
import sys
from leaderlease.cli import main
from leaderlease.run import processes
processes._kill = lambda pid: False
sys.exit(main(sys.argv[1:]))
"""


def working(runs: Runs, *options: str) -> subprocess.Popen[str]:
    """Return a wrapper whose CMD runs."""
    process = runs.start("sh", "-c", "echo ready; exec sleep 600", options=options)
    next_line(process)
    return process


def kill(process: subprocess.Popen[str]) -> str:
    """Kill a wrapper, wait for the end of its watchdog, which shares its pipes, and return their standard error."""
    process.kill()
    return end(process)[2]


def is_free(runs: Runs) -> bool:
    return bool(runs.ask(lambda client: client.try_acquire(runs.lease, "bob")))


def next_term(runs: Runs) -> int:
    return runs.ask(lambda client: client.acquire(runs.lease, "bob", timeout=PATIENCE_S)).term


def test_next_holder_begins_when_every_process_and_the_status_file_are_gone(runs: Runs) -> None:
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


def test_later_term_of_the_same_wrapper_is_released(runs: Runs) -> None:
    process = working(runs, FLAG, *HOUR)
    runs.ask(lambda client: client.step_down(runs.lease))
    next_line(process)
    kill(process)
    assert next_term(runs) == 3


def test_without_the_flag_death_releases_nothing(runs: Runs) -> None:
    kill(working(runs, *HOUR))
    assert not is_free(runs)


@pytest.mark.parametrize(
    ("duration", "lock_delay", "why"),
    [("never", 0, "permanent lock"), ("1h", "1s", "lock delay")],
    ids=["lock", "delay"],
)
def test_death_does_not_release(runs: Runs, duration: str, lock_delay: str | int, why: str) -> None:
    runs.ask(lambda client: client.declare(runs.lease, duration=duration, lock_delay=lock_delay))
    names(kill(working(runs, FLAG)), FLAG, why)
    assert not is_free(runs)


def test_unknown_lock_delay_counts_as_one() -> None:
    assert why_not_released(3.0, None)
    assert not why_not_released(3.0, 0.0)


def test_process_that_the_guard_may_not_kill_prevents_the_release(runs: Runs) -> None:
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


@pytest.mark.parametrize("command", ["exec sleep 600", "true"], ids=["running", "ended"])
def test_release_waits_for_hold_at_least(runs: Runs, command: str) -> None:
    began = time.monotonic()
    process = runs.start("sh", "-c", f"echo ready; {command}", options=(FLAG, *HOUR, "--hold-at-least", "3s"))
    next_line(process)
    process.kill()
    assert next_term(runs) == 2
    assert time.monotonic() - began >= 3


def test_guard_does_not_wait_for_a_hold_that_outlasts_the_lease(runs: Runs) -> None:
    kill(working(runs, FLAG, *HOUR, "--hold-at-least", "2h"))
    assert not is_free(runs)


def test_without_a_quorum_the_guard_kills_says_why_and_ends(runs: Runs, paused: Callable[[], None]) -> None:
    process = working(runs, FLAG, *HOUR)
    below = descendants(process.pid)
    paused()
    names(kill(process), FLAG, runs.lease, "expire")
    until("the end of the watchdog and CMD", lambda: not any(map(is_alive, below)))
