"""The work that tests insert into a scheduled job. It is copied into the project, whose folder controls it.

A job lasts while the file ``hold`` exists, and raises while ``fail`` exists. It appends its events to ``jobs.log``.
"""

import asyncio
import os
import time
from collections.abc import Iterator
from pathlib import Path

from leaderlease import LeaseLost, blocking

PROJECT = Path(__file__).parent
STEP_S = 0.1
FAILURE = "the database is down"


def _steps(lease: blocking.Lease) -> Iterator[None]:
    began = time.monotonic()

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
                file.write(f"{os.getpgrp()} {os.getpid()} {lease.term} {began} {now} {event}\n")

    log("running")
    while (PROJECT / "hold").exists():
        yield
        log("running")
    if (PROJECT / "fail").exists():
        log("failed")
        raise OSError(FAILURE)
    log("finished")


def run(lease: blocking.Lease) -> None:
    for _ in _steps(lease):
        time.sleep(STEP_S)


async def run_async(lease: blocking.Lease) -> None:
    for _ in _steps(lease):
        await asyncio.sleep(STEP_S)
