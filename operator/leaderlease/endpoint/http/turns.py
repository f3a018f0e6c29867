"""Keeps each iteration of the event loop short, however many connections are busy (L18).

asyncio runs everything that is ready before it looks for new input. A request for the Lease needs several iterations,
and 1,000 busy connections would add their work to each of them.
"""

import asyncio
from collections import deque
from typing import Final

SLOWED_PAUSE_S: Final = 0.01
"""The time between two turns while a request for the Lease is in progress."""


class Turns:
    """A queue that lets at most ``per_iteration`` callers continue in each iteration of the event loop."""

    def __init__(self, per_iteration: int) -> None:
        self._per_iteration = per_iteration
        self._left = per_iteration
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._next_refill: asyncio.Handle | None = None
        self._slowers = 0

    async def take(self) -> None:
        """Wait until the caller may do one short piece of work."""
        if self._left:
            self._use_one()
            return
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        await turn

    def slow_down(self) -> None:
        """Give only single turns until ``speed_up``, so that a process that is short of CPU time serves the caller.

        Turns do not stop altogether, because without a quorum a request for the Lease can last for half a second.
        """
        self._slowers += 1

    def speed_up(self) -> None:
        """Undo one call of ``slow_down``."""
        self._slowers -= 1
        if not self._slowers and self._next_refill is not None:
            self._next_refill.cancel()
            self._refill()

    def _use_one(self) -> None:
        self._left -= 1
        if self._next_refill is None:
            loop = asyncio.get_running_loop()
            self._next_refill = (
                loop.call_later(SLOWED_PAUSE_S, self._refill) if self._slowers else loop.call_soon(self._refill)
            )

    def _refill(self) -> None:
        self._next_refill = None
        self._left = 1 if self._slowers else self._per_iteration
        while self._left and self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                self._use_one()
