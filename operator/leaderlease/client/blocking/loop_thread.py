"""The thread in which the blocking client's event loop runs."""

import asyncio
import threading
from contextlib import suppress
from functools import partial
from typing import Final

from leaderlease.base.background.greenlets import new_event_loop, run_apart, wait_for_ending_threads
from leaderlease.base.background.log_relay import log_later
from leaderlease.base.background.threads import call_on_loop

STOP_TIMEOUT_S: Final = 5.0
"""How long ``stop`` waits for the thread to exit. As a daemon, that thread never blocks process exit."""


class LoopThread:
    """Creates an event loop and runs it. Under gevent, its sockets belong to the thread that has created them."""

    def __init__(self) -> None:
        self._thread = threading.Thread(target=self._run, name="leaderlease", daemon=True)
        self._loop: asyncio.AbstractEventLoop | Exception | None = None
        self._runner: threading.Thread | None = None
        self._is_stopping = False
        # Only the caller acquires this lock, so an interrupted caller blocks nothing.
        self._created = threading.Lock()
        self._created.acquire()

    @property
    def is_caller(self) -> bool:
        """Whether the caller runs in the event loop."""
        return threading.current_thread() is self._runner

    def open(self) -> asyncio.AbstractEventLoop:
        """Start the thread, and return its event loop."""
        self._thread.start()
        self._created.acquire()
        if isinstance(self._loop, Exception):
            raise self._loop
        assert self._loop is not None
        return self._loop

    def stop(self) -> None:
        """Cancel all tasks and close the loop, even if ``open`` was interrupted."""
        self._is_stopping = True
        if isinstance(self._loop, asyncio.AbstractEventLoop):
            call_on_loop(self._loop, self._loop.stop)
        self.join(STOP_TIMEOUT_S)

    def join(self, timeout_s: float) -> None:
        """Wait until the loop is closed, and its thread is gone."""
        with suppress(RuntimeError):  # the thread has not started
            self._thread.join(timeout_s)
        wait_for_ending_threads()

    def _run(self) -> None:
        try:
            run_apart(self._serve)
        except RuntimeError as error:  # The pod has no process IDs left.
            if self._loop is not None:
                raise
            self._loop = error
            self._created.release()

    def _serve(self) -> None:
        self._runner = threading.current_thread()
        try:
            self._loop = loop = new_event_loop()
        except Exception as error:  # noqa: BLE001  (``open`` raises it)
            self._loop = error
            return
        finally:
            self._created.release()
        loop.set_exception_handler(lambda _, context: log_later(partial(loop.default_exception_handler, context)))
        try:
            if self._is_stopping:
                return
            self._run_until_stopped(loop)
            if left := asyncio.all_tasks(loop):
                for task in left:
                    task.cancel()
                loop.run_until_complete(asyncio.wait(left))
            loop.run_until_complete(loop.shutdown_asyncgens())
        finally:
            loop.close()

    def _run_until_stopped(self, loop: asyncio.AbstractEventLoop) -> None:
        loop.run_forever()


class SharedLoopThread(LoopThread):
    """For functions of the application. If one exits or stops the loop, that ends none of the others."""

    def _run_until_stopped(self, loop: asyncio.AbstractEventLoop) -> None:
        while not self._is_stopping:
            with suppress(SystemExit, KeyboardInterrupt):  # The task that has raised it still reports it.
                loop.run_forever()
