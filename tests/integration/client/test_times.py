"""Each time that the SDK takes may be a ``timedelta`` or a string, at run time and for a type checker."""

import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease import ConfigError, LeaseLost, blocking
from support.holder_fixtures import own_nodes
from support.processes import Quorum
from support.refusals import raises

__all__ = ["own_nodes"]
ROOT = Path(__file__).parents[3]
PROGRAM = """
from datetime import timedelta

import leaderlease
from leaderlease import blocking


async def main(time: str | timedelta) -> None:
    async with leaderlease.connect(wait=time, timeout=time) as client:
        await client.declare("a/b", duration=time, lock_delay=time, renew_deadline=time, retry_period=time)
        await client.acquire("a/b", "c", duration=time, timeout=time)
        await client.try_acquire("a/b", "c", duration=time, timeout=time)
        await client.release_for("a/b", "d", timeout=time)
        await client.status_all(time)
        await client.quorum.compact(timeout=time)
        async with client.lead("a/b", "c", duration=time, timeout=time) as lease:
            lease.check(need=time)
            await lease.renew(timeout=time)
            await client.release(lease, timeout=time)
"""
BLOCKING = PROGRAM.replace("async ", "").replace("await ", "").replace("leaderlease.connect", "blocking.connect")


@pytest.mark.parametrize("minute", [timedelta(minutes=1), "1m"], ids=["timedelta", "string"])
def test_times_keep_their_value(own_nodes: Quorum, minute: Any) -> None:
    name = f"shop/{type(minute).__name__}"
    with blocking.connect(own_nodes.endpoints, wait=minute, timeout=minute) as client:
        client.declare(name, duration=timedelta(minutes=5), lock_delay=minute)
        with client.lead(name, "alice", timeout=minute) as lease:
            lease.check(need=minute)
            assert (lease.duration, lease.lock_delay, lease.renew(timeout=minute)) == (300, 60, True)
            with raises(LeaseLost, "86400.000 s"):
                lease.check(need=timedelta(days=1))
            with raises(ConfigError, "need", "'soon'"):
                lease.check(need="soon")
            with raises(TimeoutError, "0.001 s"):
                client.acquire(name, "bob", timeout=timedelta(milliseconds=1))


async def test_timedelta_out_of_range_is_refused() -> None:
    with raises(ConfigError, "duration", "7200"):
        await leaderlease.connect().acquire("shop/a", "alice", duration=timedelta(hours=2))


@pytest.mark.slow
def test_mypy_accepts_each_form_of_a_time(tmp_path: Path) -> None:
    (tmp_path / "with_async.py").write_text(PROGRAM)
    (tmp_path / "with_blocking.py").write_text(BLOCKING)
    options = ["--strict", "--config-file", os.devnull, "--cache-dir", str(ROOT / ".mypy_cache" / "docs")]
    command = [sys.executable, "-m", "mypy", *options, *map(str, tmp_path.glob("*.py"))]
    environment = {**os.environ, "MYPYPATH": str(ROOT / "operator")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
