"""Tracks a lease request of a thread that an exception, for example from a signal handler, can interrupt anywhere.

The thread creates the ticket before it sends the request. Wherever it is interrupted, voiding the ticket releases a
granted lease and cancels a pending request, so no lease is leaked.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from leaderlease.client.lease import Denied, Lease
from leaderlease.client.origin import elsewhere


class Ticket:
    """A handle on one request, and on the lease granted to it."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[Any] | None = None
        self._release: Callable[[Lease], None] | None = None
        self._lease: Lease | None = None
        self._is_void = False

    async def redeem(
        self, asked: Coroutine[Any, Any, Lease | Denied], release: Callable[[Lease], None]
    ) -> Lease | Denied:
        """Run the request in the client's loop, unless the ticket is void. ``release`` undoes a grant."""
        self._loop, self._task, self._release = asyncio.get_running_loop(), asyncio.current_task(), release
        if self._is_void:
            asked.close()
            raise asyncio.CancelledError
        answer = await asked
        if isinstance(answer, Lease):
            self._lease = answer
        self._task = None
        return answer

    def void(self) -> None:
        """Cancel the request, or release its lease. Thread-safe and idempotent."""
        self._is_void = True
        if self._loop is not None and not elsewhere(self._process):
            with suppress(RuntimeError):  # the loop is closed, so the client has given up its leases
                self._loop.call_soon_threadsafe(self._cancel_or_release)

    def _cancel_or_release(self) -> None:
        if self._task is not None:
            self._task.cancel()
        elif self._lease is not None and self._release is not None:
            self._release(self._lease)
