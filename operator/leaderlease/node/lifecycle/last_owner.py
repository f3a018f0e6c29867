"""Delays startup until the previous process that used the disk can no longer act as this member (R9)."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

from leaderlease.storage.proof import unslewed_s
from leaderlease.storage.sqlite import SqliteStorage


def reason_to_wait(data: Path, wait_s: float, wall_s: float) -> str:
    """Return a message explaining that startup is delayed by ``wait_s`` seconds after an unclean shutdown.

    ``wall_s`` is the Unix time at which the delay starts.
    """
    end = time.strftime("%H:%M:%S", time.gmtime(wall_s + wait_s))
    return (
        f"{data} was not closed cleanly, before a reboot or on another machine: waiting {wait_s:g} s, until {end} UTC, "
        "when its last process can no longer answer (twice its --disk-timeout). A restart begins this wait again"
    )


async def wait_for_last_owner(storage: SqliteStorage, clock: Callable[[], float] = unslewed_s) -> None:
    """Wait until the process that last used the disk can no longer respond, then record this process as the owner."""
    end_s = clock() + storage.wait_s
    while (left_s := end_s - clock()) > 0:  # noqa: ASYNC110  (it waits for another clock)
        await asyncio.sleep(left_s)
    settled = asyncio.Event()
    storage.settle(settled.set)
    await settled.wait()
