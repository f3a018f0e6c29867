"""The threads of one ``Jobs`` in one process, from its start to its stop. Any other thread may call."""

import asyncio
import atexit
import os
import time
from contextlib import suppress
from functools import partial
from typing import Final

from leaderlease.base.background.prefork import ForkWait
from leaderlease.base.background.threads import call_on_loop
from leaderlease.client import arguments, callbacks
from leaderlease.client.blocking.call import Call
from leaderlease.client.blocking.loop_thread import LoopThread, SharedLoopThread
from leaderlease.client.jobs.execution import Work
from leaderlease.client.jobs.run import is_in_job
from leaderlease.client.jobs.scheduler import Scheduler
from leaderlease.client.requester import Requester
from leaderlease.client.sdk import Client
from leaderlease.errors import ConfigError

_works: Final[dict[tuple[object, ...], Work]] = {}
"""The started jobs of all ``Jobs``, by their process, their quorum and their stored name."""


def name_taken(name: str) -> ConfigError:
    """Return the error for a second job with one name. Only one of the two would run at each tick."""
    return ConfigError(f"{name}: a job has this name already; give each job its own")


class SchedulerThread:
    """Runs a ``Scheduler`` apart from the application, so that no job can delay a renewal.

    Args:
        app_loop: The event loop for async functions. If None, the first of them gets a thread for all.

    Attributes:
        has_ended: Whether a stop is over.
    """

    def __init__(
        self,
        client: Client,
        identity: str,
        *,
        concurrency: int,
        grace_s: float,
        app_loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        self.process = os.getpid()
        self.has_ended = self._is_stopping = False
        self._scope = (self.process, frozenset(Requester.of(client).endpoints))
        self._scheduler = Scheduler(client, identity, concurrency=concurrency)
        self._names: dict[str, str] = {}
        """The stored name for each written one."""
        self._threads: list[tuple[LoopThread, ForkWait]] = []
        self._app_loop = app_loop
        self._loop = self._open(LoopThread())
        self._running = Call(self._loop, self._scheduler.run(grace_s))
        atexit.register(self.stop)

    def add(self, written: str, work: Work) -> None:
        """Add a job, or raise ``ConfigError``. Adding the same one again has no effect."""
        name = arguments.lease_name(written)
        if _works.setdefault((self._scope, name), work) is not work:
            raise name_taken(name)
        if written not in self._names:
            self._names[written] = name
            is_async = callbacks.is_async(work.function)
            if is_async and self._app_loop is None:
                self._app_loop = self._open(SharedLoopThread())
            added_s, scheduler, loop = time.monotonic(), self._scheduler, self._app_loop if is_async else None
            call_on_loop(self._loop, lambda: scheduler.add(name, work, loop, age_s=time.monotonic() - added_s))

    def remove(self, written: str) -> None:
        """Start a job no more."""
        if (name := self._free_name(written)) is not None:
            call_on_loop(self._loop, partial(self._scheduler.remove, name))

    def on_signal(self) -> None:
        """Begin to stop, or end the grace if that has begun."""
        call_on_loop(self._loop, self._scheduler.hurry if self._is_stopping else self._scheduler.stop)
        self._is_stopping = True

    def wait(self) -> None:
        """Wait until the scheduler has stopped."""
        for _, fork_wait in self._threads:
            fork_wait.end()
        self._running.wait()

    def stop(self) -> None:
        """Stop the scheduler, and wait for that, unless it would wait for the caller."""
        if os.getpid() != self.process:
            return
        self._is_stopping = True
        call_on_loop(self._loop, self._scheduler.stop)
        if is_in_job() or self._is_in_app_loop():
            return
        self.wait()
        for written in self._names.copy():
            self._free_name(written)
        for thread, _ in self._threads:
            thread.stop()
        atexit.unregister(self.stop)
        self.has_ended = True

    def _free_name(self, written: str) -> str | None:
        """Let another job take a name. Return the stored name, if a job here has had it."""
        if (name := self._names.pop(written, None)) is not None:
            del _works[self._scope, name]
        return name

    def _is_in_app_loop(self) -> bool:
        with suppress(RuntimeError):
            return asyncio.get_running_loop() is self._app_loop
        return False

    def _open(self, thread: LoopThread) -> asyncio.AbstractEventLoop:
        loop = thread.open()
        self._threads.append((thread, ForkWait(loop)))
        return loop
