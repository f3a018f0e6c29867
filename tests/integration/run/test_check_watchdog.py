"""Tests that the watchdog kills all processes started by a ``--health exec:`` check (``run/check_watchdog.py``)."""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from leaderlease.run import check_watchdog
from leaderlease.run.check_watchdog import CheckWatchdog
from leaderlease.sidecar import health
from leaderlease.sidecar.config import parse_health_check
from support.hanging import HangingFile
from support.health import check
from support.sidecars import Sidecars
from support.waiting import PATIENCE_S, until, until_async
from support.wrappers import descendants, is_alive

Watchdogs = Callable[..., CheckWatchdog]


def _script(pids: Path, then: str) -> str:
    """Return a script that starts an orphaned daemon in a new session and then runs ``then``."""
    start = f"(setsid sh -c 'echo $$ >> {pids}; echo; exec sleep 1000' &) | read line"
    return f"{start}; {then}"


def _left(pids: Path) -> list[str]:
    """Return the PIDs of the daemons that still exist, including zombies."""
    return [pid for pid in pids.read_text().split() if Path("/proc", pid).exists()]


@pytest.fixture
async def watchdogs() -> AsyncIterator[Watchdogs]:
    made: list[CheckWatchdog] = []
    yield lambda *argv: made.append(CheckWatchdog(argv)) or made[-1]
    for watchdog in made:
        await watchdog.close()


@pytest.mark.parametrize("code", [0, 3])
async def test_daemon_started_by_a_health_check_is_killed_before_the_check_returns(
    watchdogs: Watchdogs, tmp_path: Path, code: int
) -> None:
    pids = tmp_path / "pids"
    watchdog = watchdogs("sh", "-c", _script(pids, f"exit {code}"))
    for _ in range(3):
        assert await watchdog.run(PATIENCE_S) == code
        assert _left(pids) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True], ids=["timeout", "the sidecar is killed"])
def test_daemon_started_by_hanging_health_check_is_killed(sidecars: Sidecars, tmp_path: Path, is_killed: bool) -> None:
    pids, script = tmp_path / "pids", tmp_path / "check"
    script.write_text(_script(pids, "sleep 1000"))
    times = ("--health-period", "1m", "--health-timeout", "1m" if is_killed else "3s", "--health-failures", "1")
    sidecar = sidecars.start("pod-a", "daemons", "--health", f"exec:sh {script}", *times)
    until("the daemon runs", lambda: pids.exists() and pids.read_text())
    if is_killed:
        below = descendants(sidecar.process.pid)
        sidecar.kill()
        until("all have ended", lambda: not any(map(is_alive, below)))
    else:
        until("the check has failed", lambda: "no answer within 3 s" in sidecar.document()["reason"])
        assert len(descendants(sidecar.process.pid)) == 1
    assert _left(pids) == []


async def test_result_of_cancelled_check_is_not_returned_for_next_check(watchdogs: Watchdogs, tmp_path: Path) -> None:
    begun, go = tmp_path / "begun", tmp_path / "go"
    watchdog = watchdogs("sh", "-c", f"mkdir {begun} || exit 7; until rm {go}; do sleep 0.01; done")
    first = asyncio.create_task(watchdog.run(PATIENCE_S))
    await until_async(begun.exists)
    first.cancel()
    with pytest.raises(TimeoutError):
        await watchdog.run(0.05)
    go.touch()
    assert await watchdog.run(PATIENCE_S) == 7
    assert not go.exists(), "the first check was killed at the timeout of the second"


async def test_health_check_fails_once_and_then_recovers_when_the_watchdog_is_killed(watchdogs: Watchdogs) -> None:
    watchdog = watchdogs("true")
    assert await watchdog.run(PATIENCE_S) == 0
    os.kill(watchdog._process.pid, signal.SIGKILL)
    with pytest.raises(ChildProcessError):
        await watchdog.run(PATIENCE_S)
    assert await watchdog.run(PATIENCE_S) == 0


async def test_check_times_out_while_watchdog_is_stopped(watchdogs: Watchdogs, monkeypatch: pytest.MonkeyPatch) -> None:
    watchdog = watchdogs("true")
    assert await watchdog.run(PATIENCE_S) == 0
    os.kill(watchdog._process.pid, signal.SIGSTOP)
    with monkeypatch.context() as patch, pytest.raises(TimeoutError):  # noqa: PT012
        patch.setattr(check_watchdog, "KILL_TIMEOUT_S", 0)
        await watchdog.run(0.05)
    os.kill(watchdog._process.pid, signal.SIGCONT)
    assert await watchdog.run(PATIENCE_S) == 0


async def test_check_times_out_when_exec_blocks_in_kernel(watchdogs: Watchdogs, tmp_path: Path) -> None:
    program = tmp_path / "program"
    with contextlib.closing(HangingFile(program, also_readers=True)):
        program.chmod(0o755)
        with pytest.raises(TimeoutError):
            await watchdogs(str(program)).run(0.2)


async def test_process_group_of_health_check_is_killed_even_without_procfs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(health, "has_proc", lambda: False)
    file = tmp_path / "pid"
    assert await check(parse_health_check(f"exec:sh -c 'sleep 1000 & echo $! > {file}'", timeout_s=PATIENCE_S)) == ""
    await until_async(lambda: not is_alive(int(file.read_text())))
