"""Reaps the orphaned processes that the sidecar, as PID 1, inherits from probes, ``kubectl exec`` and health checks.

Rule 1: a process is reaped only after it has been a zombie for a full polling period. Children that the sidecar started
        itself are reaped immediately by the code that started them.
"""

import asyncio
import contextlib
import os
from functools import partial
from typing import Final

from leaderlease.background.worker import Worker
from leaderlease.run.processes import children

PERIOD_S: Final = 5.0


async def reap_orphans() -> None:
    """Reap exited orphan processes periodically, until cancelled."""
    seen: set[int] = set()
    worker = Worker("orphans")
    while True:
        seen = await worker.call(partial(_reap, seen))
        await asyncio.sleep(PERIOD_S)


def _reap(seen: set[int]) -> set[int]:
    """Reap the children that had already exited at the previous check, and return the PIDs of all exited children."""
    ended = {pid for pid in children(os.getpid()) if _has_ended(pid)}
    for pid in ended & seen:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)
    return ended


def _has_ended(pid: int) -> bool:
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return False
