"""Lets the operator's loops rest while the quorums and its own role stay as they are."""

import asyncio
import contextlib
from typing import Final

REST_MAX_S: Final = 5.0
"""The longest rest. A loop then looks again, even without a signal."""


class ChangeSignal:
    """Wakes the loops that read a quorum's view, a LeaderQuorum or the operator's lease.

    A signal is not stored, so a loop must not await anything between its last look and ``wait``.
    """

    def __init__(self) -> None:
        self._next = asyncio.Event()

    def announce(self) -> None:
        """Wake all loops that rest."""
        self._next.set()
        self._next = asyncio.Event()

    async def wait(self, limit_s: float = REST_MAX_S) -> None:
        """Rest until there is a signal, but no longer than ``limit_s`` and ``REST_MAX_S``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(limit_s, REST_MAX_S)):
                await self._next.wait()
