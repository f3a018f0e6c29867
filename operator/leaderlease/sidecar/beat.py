"""One timer of the event loop for all checks that cannot hang, so that they wake the process once."""

import asyncio
import math
from collections.abc import Callable
from typing import Final

POLL_S: Final = 0.2
"""Polling interval for the application's port, the lock file (while it is unlocked) and the ``terminating`` file."""


class Beat:
    """Repeats checks together. The timer runs only while there is a check.

    Args:
        on_beat: Called at each beat, for other work that can use this wake-up instead of its own.
    """

    def __init__(self, on_beat: Callable[[], object] = lambda: None) -> None:
        self._on_beat = on_beat
        self._next: asyncio.Event | None = None
        self._last_s = -math.inf

    async def poll[News](self, look: Callable[[], News | None]) -> News:
        """Call ``look`` now, and then at least every ``POLL_S``. Return its first result other than None."""
        loop = asyncio.get_running_loop()
        while (news := look()) is None:
            if self._next is None:
                self._next = asyncio.Event()
                # Count from when the last beat was due, so that a late timer does not delay the next one.
                self._last_s = max(self._last_s + POLL_S, loop.time())
                loop.call_at(self._last_s, self._beat, self._next)
            await self._next.wait()
        return news

    def _beat(self, awaited: asyncio.Event) -> None:
        self._next = None
        awaited.set()
        self._on_beat()
