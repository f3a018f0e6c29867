"""Detects whether the application is running, without using a health check or the API server.

- The port's state is read from the kernel's table of listening sockets. No connection is opened, so a busy application
  still counts as running and nothing appears in its log. Repeating its probe would fail for one that is ready only as
  leader.
- The file lock is reported as free only while the sidecar holds it exclusively. A restarted application therefore
  acquires the lock only after the old term is over, and never observes that term.
- A check that can hang, on a disk or in ``/proc``, has a thread of its own. One thread for all would be cheaper, but a
  hung check would then stop the others. The thread repeats the check, and wakes the event loop only if it has news.
- The checks of files in memory, and the lookup of an open port, run on the event loop and share one timer. The threads
  for the port and the lock stay, because an application that fails may have used up the pod's processes.
- Linux lists listeners first, so a check begins with the top of each table. Only a search of the whole tables shows
  that a port is closed: gVisor lists sockets in any order, and Linux skips a listener if an earlier one closes during
  the read.
- While the port is open, a cheaper lookup confirms that. Only the tables ever show a change.
"""

import asyncio
import contextlib
import fcntl
import itertools
import logging
import os
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from leaderlease.base.background.in_memory import is_in_memory
from leaderlease.base.background.worker import Worker
from leaderlease.conventions.sidecar import FILE_INIT_CONTAINERS, FILE_TERMINATING
from leaderlease.errors import ConfigError
from leaderlease.sidecar.beat import POLL_S, Beat
from leaderlease.sidecar.sock_diag import finds_listener

POLLS_PER_WHOLE_SEARCH: Final = 5
"""While the port stays closed, only one of this many polls reads the whole tables, which can be long."""
TABLES: Final = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
LISTEN: Final = b"0A"
READ_BYTES: Final = 128
"""Buffer size for reading the top of ``/proc/net/tcp``, deliberately shorter than one line.

A larger read would make the kernel also scan the connections of the entire host.
"""


log = logging.getLogger("leaderlease.sidecar.signs")  # users filter logs by this name


async def poll[News](worker: Worker, look: Callable[[], News | None]) -> News:
    """Call ``look`` in the worker's thread, now and then every ``POLL_S``, and return its first result other than None.

    An exception from ``look`` ends the polling, and is raised here. A cancellation also ends it, and does not wait for
    a call that hangs. The worker runs no other job until the polling has ended.
    """
    awaited = threading.Lock()  # held for as long as the caller waits

    def repeat() -> News | None:
        while (news := look()) is None and not awaited.acquire(timeout=POLL_S):
            pass
        return news

    with awaited:
        news = await worker.call(repeat)
    assert news is not None
    return news


def is_listening(port: int) -> bool:
    """Return whether a process in this network namespace is listening on a TCP port.

    Raises:
        OSError: ``/proc/net/tcp`` cannot be read.
    """
    return _search(port, is_whole=False) or _search(port, is_whole=True)


def _search(port: int, *, is_whole: bool) -> bool:
    """Look for a listener in the whole tables, or only up to the first connection in each."""
    suffix = b":%04X" % port
    if _has_listener(TABLES[0], suffix, is_whole=is_whole):
        return True
    with contextlib.suppress(FileNotFoundError):  # A kernel without IPv6.
        return _has_listener(TABLES[1], suffix, is_whole=is_whole)
    return False


def _has_listener(table: Path, suffix: bytes, *, is_whole: bool) -> bool:
    with table.open("rb", buffering=-1 if is_whole else READ_BYTES) as lines:
        next(lines, None)
        for line in lines:
            _, local, _, state, *_ = line.split(None, 4)
            if state == LISTEN and local.endswith(suffix):
                return True
            if state != LISTEN and not is_whole:
                return False
    return False


async def is_port_open(port: int, worker: Worker) -> bool:
    """Call :func:`is_listening` in the worker's thread."""
    return await worker.call(partial(is_listening, port))


async def watch_port(port: int, report: Callable[[bool], None], beat: Beat) -> None:
    """Poll the port until cancelled, reporting whether it is open at startup and after each change."""
    was_open: bool | None = None
    is_failing = False
    worker = Worker("app-port", linger_s=None)
    polls = itertools.count()

    def look() -> bool | None:
        is_whole = next(polls) % POLLS_PER_WHOLE_SEARCH == 0
        is_open = _search(port, is_whole=is_whole) if was_open is False else is_listening(port)
        return is_open if is_open != was_open or is_failing else None

    while True:
        try:
            is_open = await poll(worker, look)
        except (OSError, ValueError) as error:
            if not is_failing:
                log.warning(
                    "--app-port %d: could not list the listening sockets, so an application crash will not be "
                    "detected: %s",
                    port,
                    error,
                )
            is_failing = True
        else:
            is_failing = False
            if is_open != was_open:
                log.info("the application's port %d is %s", port, "open" if is_open else "not open")
                was_open = is_open
                report(is_open)
                # The first lookup may wait while the host loads a module. Do not repeat one that has failed: each one
                # may make the host try that again, or write to its audit log.
                if is_open and await worker.call(partial(finds_listener, port)):
                    await beat.poll(lambda: None if finds_listener(port) else True)
                    continue
        await asyncio.sleep(POLL_S)


class LockFile:
    """The file that the application's processes keep locked while they run.

    Attributes:
        is_new: This process has created the file.
        is_held: The application holds the lock.

    Raises:
        ConfigError: The file cannot be created.
    """

    def __init__(self, path: Path, beat: Beat) -> None:
        self._path = path
        self.is_new = not os.access(path, os.F_OK)
        self.is_held = False
        self._is_report_due = True
        try:
            self._handle = self._open()
        except OSError as error:
            raise ConfigError(f"--lock-file {path}: {error.strerror}") from error
        self._worker = Worker("lock-file", linger_s=None)
        self._poll = beat.poll if is_in_memory(path.parent) and is_in_memory(path) else partial(poll, self._worker)

    def _open(self) -> int:
        handle = os.open(self._path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NONBLOCK, 0o644)
        # Override the umask: the application may run as another user. If it made the file, it can read it.
        with contextlib.suppress(OSError):
            os.fchmod(handle, 0o644)
        return handle

    async def watch(self, report: Callable[[bool], Awaitable[None]]) -> None:
        """Report whether the application holds the file lock, at startup and after each change."""
        worker = self._worker
        while True:
            if await self._poll(self._look):
                log.info("the application holds the lock file")
                self.is_held = True
                self._is_report_due = True
                await report(True)
                await worker.call(partial(fcntl.flock, self._handle, fcntl.LOCK_EX))
                self.is_held = False
            # If the file was replaced, the application may hold the new one, and this lock proves nothing.
            if await worker.call(self._is_current):
                self._is_report_due = False
                await report(False)
            await worker.call(partial(fcntl.flock, self._handle, fcntl.LOCK_UN))
            await asyncio.sleep(POLL_S)

    def report_again(self) -> None:
        """Make the next check report a free lock even if that is no change."""
        self._is_report_due = True

    def _look(self) -> bool | None:
        """Return whether the application holds the lock, or None if it is free and no report of that is due.

        After False, this process holds the lock.
        """
        # Read this only once. A report that becomes due during the check needs a new check, which keeps the lock.
        is_due = self._is_report_due
        if not self._try_lock(keeps=is_due):
            return True
        return False if is_due else None

    def _try_lock(self, *, keeps: bool) -> bool:
        """Try to lock the file without blocking, and return whether the lock was free.

        The lock is released again immediately unless ``keeps`` is True.
        """
        if not self._is_current():
            with contextlib.suppress(OSError):
                replaced = self._handle
                self._handle = self._open()
                os.close(replaced)
        try:
            fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        if not keeps:
            fcntl.flock(self._handle, fcntl.LOCK_UN)
        return True

    def _is_current(self) -> bool:
        try:
            return os.path.samestat(self._path.stat(), os.fstat(self._handle))
        except OSError:
            return False


class StopHook:
    """The ``terminating`` file, which the sidecar's ``preStop`` hook creates before the kubelet sends SIGTERM.

    In a deleted pod, the hook runs at once, and the signal follows when the application has exited.
    """

    def __init__(self, state_dir: Path, beat: Beat) -> None:
        self._path = state_dir / FILE_TERMINATING
        self._worker = Worker("termination")
        # The polling would occupy the other worker. ``has_run`` needs that one, so that it cannot overtake ``reset``.
        self._poll = beat.poll if is_in_memory(state_dir) else partial(poll, Worker("termination"))

    async def reset(self) -> None:
        """Remove the file of the previous process, because the hook also runs before a restart of this container."""
        with contextlib.suppress(OSError):
            await self._worker.call(self._path.unlink)

    async def has_run(self) -> bool:
        """Return whether the kubelet has begun to stop this container."""
        return await self._worker.call(partial(os.access, self._path, os.F_OK))

    async def has_init_containers(self) -> bool:
        """Return whether the hook has reported that the pod has ordinary init containers."""
        return await self._worker.call(partial(os.access, self._path.with_name(FILE_INIT_CONTAINERS), os.F_OK))

    async def wait(self) -> None:
        """Wait until the hook has run."""
        await self._poll(lambda: os.access(self._path, os.F_OK) or None)
