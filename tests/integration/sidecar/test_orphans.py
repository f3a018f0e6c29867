"""Tests that sidecars and wrappers clean up health check processes and, as PID 1, reap orphans."""

import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.pod.tasks import REAP_PERIOD_S
from leaderlease.sidecar.config import parse_health_check
from support.health import check
from support.waiting import until, until_async
from support.wrappers import Runs, end, is_alive, next_line

BORN_WITH_A_CHILD = """
import os, subprocess, sys
os.environ["OTHER"] = str(subprocess.Popen(["sleep", "0.1"]).pid)
os.execv(sys.executable, [sys.executable, "-m", "leaderlease", *sys.argv[1:]])
"""
REAPS = """
import asyncio, os, subprocess, sys
from leaderlease.pod.tasks import reap_orphans

own = subprocess.Popen(["sh", "-c", "exit 3"])
orphan = os.spawnvp(os.P_NOWAIT, "true", ["true"])
for pid in (own.pid, orphan):
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)

async def between_checks(seconds):
    is_zombie = os.path.exists(f"/proc/{orphan}")
    print(own.wait(), "zombie" if is_zombie else "reaped", seconds)
    if not is_zombie:
        sys.exit()

asyncio.sleep = between_checks
asyncio.run(reap_orphans())
"""
"""After each check, prints the exit code of its own child, the state of an orphan, and the pause until the next check.

Both processes exit before the first check.
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_in_time", [False, True])
async def test_background_processes_are_killed_when_check_exits_or_times_out(tmp_path: Path, is_in_time: bool) -> None:
    file = tmp_path / "pid"
    wait = "" if is_in_time else "; wait"
    reason = await check(parse_health_check(f"exec:sh -c 'sleep 1000 & echo $! > {file}{wait}'", timeout_s=5))
    assert bool(reason) is not is_in_time
    await until_async(lambda: not is_alive(int(file.read_text())))


@pytest.mark.slow
def test_wrapper_reaps_children_it_did_not_start(runs: Runs) -> None:
    """As PID 1 in a container, the wrapper inherits orphans. Reaping them must not affect CMD's exit code."""
    runs.program = ("-c", BORN_WITH_A_CHILD)
    process = runs.start("sh", "-c", "echo $OTHER; read line; exit 7", stdin=subprocess.PIPE)
    other = Path("/proc", next_line(process))
    until("no zombie", lambda: not other.exists())
    assert process.stdin is not None
    process.stdin.write("\n")
    assert end(process)[0] == 7


def test_reaping_orphans_preserves_exit_codes_of_own_subprocesses() -> None:
    done = subprocess.run([sys.executable, "-c", REAPS], capture_output=True, text=True, timeout=60)
    assert (done.stdout, done.stderr) == (f"3 zombie {REAP_PERIOD_S}\n3 reaped {REAP_PERIOD_S}\n", "")
