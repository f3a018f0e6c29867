"""Starts child processes that never outlive this process, not even if it is killed.

A killed process cannot clean up, and only Linux can tie a child to its parent (``PR_SET_PDEATHSIG``). So a small reaper
process gets the IDs of the running children through a pipe, and kills them when that pipe closes. The children stay in
this process group, because a credential plugin of kubectl may ask questions on the terminal.
"""

import asyncio
import atexit
import contextlib
import functools
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from typing import Final

EXIT_TIMEOUT_S: Final = 1.0
"""How long to wait for the pipes of a killed child. A process that the child started can keep them open."""
KILL: Final = int(getattr(signal, "SIGKILL", signal.SIGTERM))
"""Windows has no SIGKILL, and ends a process at once for SIGTERM."""
_REAPER: Final = f"""
import os, signal, sys
signal.signal(signal.SIGINT, signal.SIG_IGN)
running = set()
for line in sys.stdin:
    running ^= {{int(line)}}
for pid in running:
    try:
        os.kill(pid, {KILL})
    except OSError:
        pass
"""
"""The reaper's program. It reads each process ID twice: when the child starts, and when it has ended."""


@contextlib.asynccontextmanager
async def child(*command: str) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run a program with pipes for its output and its errors, and kill it at the end of the block.

    Raises:
        OSError: The program could not be started.
    """
    reaper = _reaper()
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    _tell(reaper, process.pid)
    try:
        yield process
    finally:
        if process.returncode is None:
            # ``process.kill`` would reap a child that has just ended, and asyncio would warn about that.
            with contextlib.suppress(OSError):
                os.kill(process.pid, KILL)
        _tell(reaper, process.pid)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EXIT_TIMEOUT_S):
                await process.wait()


@functools.cache
def _reaper() -> subprocess.Popen[bytes]:
    reaper = subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", _REAPER],
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    atexit.register(reaper.communicate)
    return reaper


def _tell(reaper: subprocess.Popen[bytes], pid: int) -> None:
    assert reaper.stdin is not None
    # If somebody has killed the reaper, this process still ends its children itself.
    with contextlib.suppress(OSError):
        reaper.stdin.write(b"%d\n" % pid)
