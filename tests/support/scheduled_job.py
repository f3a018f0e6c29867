"""The work that tests insert into a scheduled job. It is copied into the project, whose folder controls it.

A job lasts while the file ``hold`` exists, and raises while ``fail`` exists. It appends its events to ``jobs.log``.
As a program, it is the command of ``leaderlease run``.
"""

import asyncio
import os
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from leaderlease import LeaseLost

PROJECT = Path(__file__).parent
STEP_S = 0.1
FAILURE = "the database is down"


def _steps(lease: Any) -> Iterator[None]:
    """Work under the lease of an ``Elector``, which has no period, or under a run of ``once_per``."""
    began, period = time.monotonic(), getattr(lease, "period", 0)

    def log(event: str) -> None:
        """Read the clock before the check, so that the lease was valid at the time of every event but ``lost``."""
        now = time.monotonic()
        try:
            lease.check()
        except LeaseLost:
            event = "lost"
            raise
        finally:
            with (PROJECT / "jobs.log").open("a") as file:
                file.write(f"{os.getsid(0)} {os.getpid()} {lease.term} {period} {began} {now} {event}\n")

    log("running")
    while (PROJECT / "hold").exists():
        yield
        log("running")
    if (PROJECT / "fail").exists():
        log("failed")
        raise OSError(FAILURE)
    log("finished")


def run(lease: Any) -> None:
    for _ in _steps(lease):
        time.sleep(STEP_S)


async def run_async(lease: Any) -> None:
    for _ in _steps(lease):
        await asyncio.sleep(STEP_S)


if __name__ == "__main__":  # The wrapper stops its command, so the command checks nothing.
    run(SimpleNamespace(term=os.environ["LEASE_TERM"], period=os.environ["LEASE_PERIOD"], check=lambda: None))
