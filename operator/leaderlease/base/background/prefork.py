"""Keeps a new thread idle until uWSGI has forked its workers.

By default, uWSGI loads the application, releases the GIL, and forks from C without Python's hooks. If another thread
has the GIL at that moment, the worker waits for it for ever. A thread that has just started is likely to have it.

Only uWSGI can close this gap, so a later fork, which replaces a worker, still has the small risk that every thread
causes. A refusal to start was rejected, because such a server usually works. So was a start in each worker: the
application's scheduler stays in the process that has loaded it.
"""

import asyncio
import itertools
import logging
import os
import sys
import threading
import time
from typing import Any, Final

from leaderlease.base.background.greenlets import native_lock

LOOK_S: Final = 0.5
"""How often the idle thread looks for workers. Each look takes the GIL for a moment."""
OPEN_LOOK_S: Final = 2.0
"""How often a loop that is not idle looks for workers, only to warn."""
WAIT_MAX_S: Final = 30.0
"""The longest wait. With the option ``cheap``, uWSGI forks only at the first request."""
NEEDED_WAIT_MAX_S: Final = 2.0
"""The longest further wait once another thread needs the loop, because the loading thread may wait for that one."""
_FALSE: Final = (None, b"false", b"off", b"no", b"0")
"""The values of an option of uWSGI that is not in effect."""
_warnings: Final = itertools.count()
"""How often the warning was due. Unlike a flag, this lets only one of several threads be the first."""

logger = logging.getLogger("leaderlease.lease")


class ForkWait:
    """Blocks an event loop that runs in another thread, while uWSGI is about to fork without Python's hooks."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._process, self._loader = os.getpid(), threading.get_ident()
        self._began_s = time.monotonic()
        self._until_s = self._began_s + WAIT_MAX_S
        self._is_waiting = False
        if (uwsgi := _careless_server()) is None:
            return
        self._is_waiting = not _workers(uwsgi)
        if not self._is_waiting:
            loop.call_soon_threadsafe(_warn_in_master, uwsgi)
            return
        self._idle, self._ended = native_lock(), native_lock()
        self._idle.acquire()
        self._ended.acquire()
        loop.call_soon_threadsafe(self._wait, uwsgi)
        self._idle.acquire()  # Otherwise the thread would get the GIL just when uWSGI releases it to fork.

    def end(self) -> float:
        """Let the loop run, because the caller needs it. Return the seconds that it has lost, if it runs at once.

        It does for the thread that loads the application, because uWSGI cannot fork before that thread returns.
        """
        if not self._is_waiting or os.getpid() != self._process:
            return 0.0
        if threading.get_ident() != self._loader:
            self._until_s = min(self._until_s, time.monotonic() + NEEDED_WAIT_MAX_S)
            return 0.0
        self._is_waiting = False
        self._ended.release()
        return time.monotonic() - self._began_s

    def _wait(self, uwsgi: Any) -> None:
        earlier: set[int] = set()
        self._idle.release()
        while not self._ended.acquire(timeout=LOOK_S) and time.monotonic() < self._until_s:
            workers = _workers(uwsgi)
            if workers and workers == earlier:  # Two equal looks, because uWSGI forks one worker after another.
                break
            earlier = workers
        self._is_waiting = False
        _warn_in_master(uwsgi)  # Not earlier, because logging starts a thread too.


def warn_if_open_at_fork(loop: asyncio.AbstractEventLoop) -> None:
    """Warn if a loop that cannot wait still runs in uWSGI's master after the fork. Any thread may call this."""

    def look() -> None:
        if _workers(uwsgi):
            _warn_in_master(uwsgi)
        else:
            loop.call_later(OPEN_LOOK_S, look)

    if (uwsgi := _careless_server()) is not None:
        loop.call_soon_threadsafe(look)


def _careless_server() -> Any:
    """Return the module ``uwsgi`` if this process may fork its workers without Python's hooks, or else None."""
    uwsgi = sys.modules.get("uwsgi")
    # An application's tests may put a stub under this name.
    if uwsgi is None or not all(hasattr(uwsgi, name) for name in ("opt", "worker_id", "mule_id", "workers")):
        return None
    if uwsgi.worker_id() != 0 or uwsgi.mule_id() != 0:
        return None
    return uwsgi if uwsgi.opt.get("py-call-uwsgi-fork-hooks") in _FALSE else None


def _workers(uwsgi: Any) -> set[int]:
    return {worker["pid"] for worker in uwsgi.workers() if worker["pid"]}


def _warn_in_master(uwsgi: Any) -> None:
    if uwsgi.masterpid() == os.getpid() and next(_warnings) == 0:
        logger.warning(
            "an Elector or a client runs in uWSGI's master process, so a worker that is forked while its thread is "
            "busy can hang; set lazy-apps, or start it in a @postfork function"
        )
