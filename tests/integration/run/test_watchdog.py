"""Tests of race conditions in the watchdog of ``leaderlease run`` that cannot be triggered through the wrapper."""

import subprocess
import sys
from pathlib import Path
from typing import cast

import pytest

from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.run import wrapper as command
from leaderlease.run.config import RunConfig
from leaderlease.run.watchdog import WatchdogProcess
from leaderlease.run.wrapper import Wrapper

STARTS_LATE = """
import signal, sys
from leaderlease.run.watchdog import fork_watchdog
from leaderlease.run.messages import boot_ms
signal.signal(signal.SIGTERM, signal.SIG_IGN)  # CMD would inherit that, and could not be ended before it has run
watchdog = fork_watchdog(sys.argv[1:])
watchdog.socket.setblocking(True)
watchdog.send("start", boot_ms() - 1, boot_ms() + 60_000)
print(watchdog.receive(), watchdog.receive())
watchdog.close()
"""
WATCHDOG_DIES_FIRST = """
import os, socket, sys, time
from leaderlease.run.watchdog import _Watchdog
read, write = os.pipe()
os.set_inheritable(write, True)
if os.fork() == 0:
    watchdog = _Watchdog(socket.socketpair()[0], sys.argv[1:], os.environ)
    if os.fork() == 0:
        while os.getppid() == watchdog._pid:
            time.sleep(0.001)
        watchdog._become_command(write, dict(os.environ))
    os._exit(0)
os.close(write)
os.read(read, 1)
"""


def _run(script: str, file: Path) -> str:
    orders = ("sh", "-c", f"trap '' TERM; echo ran > {file}")
    done = subprocess.run([sys.executable, "-c", script, *orders], timeout=60, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")  # Only the text shows the failure of a forked child.
    return done.stdout


def test_command_does_not_start_after_its_deadline(tmp_path: Path) -> None:
    """The start message can reach the watchdog late, for example after a suspend."""
    file = tmp_path / "ran"
    assert _run(STARTS_LATE, file) == "['late'] ['exited', '-15']\n"
    assert not file.exists()


def test_command_does_not_start_if_watchdog_has_died(tmp_path: Path) -> None:
    """If the watchdog dies before its child has set the parent-death signal, nothing would terminate the child."""
    file = tmp_path / "ran"
    _run(WATCHDOG_DIES_FIRST, file)
    assert not file.exists()


def test_deadline_is_not_extended_if_the_wrapper_is_paused_while_computing_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Time that passes between reading the clock and reading the lease must not be added to the deadline."""
    now_ms, end_ms = 1_000.0, 4_000.0

    class Paused:
        duration, give_up = 3.0, 0.6

        def remaining(self) -> float:
            nonlocal now_ms
            left_s = (end_ms - now_ms) / 1000
            now_ms += 500
            return left_s

    monkeypatch.setattr(command, "boot_ms", lambda: now_ms)
    wrapper = Wrapper(
        lambda: cast(Client, None), cast(WatchdogProcess, None), RunConfig(("true",), "shop/billing", "alice")
    )
    assert wrapper._write_deadline(cast(Lease, Paused())) == end_ms
