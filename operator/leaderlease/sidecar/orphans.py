"""Reaps orphaned processes: process 1 of a container inherits those of probes, ``kubectl exec`` and health checks.

Rule 1: a process is reaped only if nobody has waited for it during a whole period. Its own parent does so at once.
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
    """Wait for orphans that have ended, until cancelled."""
    seen: set[int] = set()
    worker = Worker("orphans")
    while True:
        seen = await worker.call(partial(_reap, seen))
        await asyncio.sleep(PERIOD_S)


def _reap(seen: set[int]) -> set[int]:
    """Reap the processes that had already ended at the last check. Returns those that have ended now."""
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
