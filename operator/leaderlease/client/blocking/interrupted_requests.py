"""Cleanup for lease requests whose calling thread is interrupted, for example by a signal handler.

The thread creates a ``Ticket`` before sending its request, and calls ``Ticket.void`` if it is interrupted. That call
cancels the request, or releases the lease if it was already granted, so no lease is leaked.
"""

import asyncio
import os
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from leaderlease.client.lease import Denied, Grant, Lease
from leaderlease.client.owner import elsewhere


class Ticket:
    """A handle for cancelling a lease request, or for releasing the lease if it was already granted."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[Any] | None = None
        self._grant: Grant | None = None
        self._is_void = False

    async def redeem(self, asked: Coroutine[Any, Any, Lease | Denied]) -> Lease | Denied:
        """Await the lease request ``asked``, or raise ``CancelledError`` if ``void`` was already called."""
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()
        if self._is_void:
            asked.close()
            raise asyncio.CancelledError
        answer = await asked
        if isinstance(answer, Lease):
            self._grant = Grant.of(answer)
        self._task = None
        return answer

    def void(self) -> None:
        """Cancel the lease request, or release the lease if it was already granted. Thread-safe and idempotent."""
        self._is_void = True
        if self._loop is not None and not elsewhere(self._process):
            with suppress(RuntimeError):  # the loop is closed, so the client has given up its leases
                self._loop.call_soon_threadsafe(self._cancel_or_release)

    def _cancel_or_release(self) -> None:
        if self._task is not None:
            self._task.cancel()
        elif self._grant is not None:
            self._grant.abandon()
