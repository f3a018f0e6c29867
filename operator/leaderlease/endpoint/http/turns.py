"""Keeps each iteration of the event loop short, however many connections are busy (L18).

asyncio runs everything that is ready before it looks for new input. A request for the Lease needs several iterations,
and 1,000 busy connections would add their work to each of them.
"""

import asyncio
from collections import deque


class Turns:
    """A queue that lets at most ``per_iteration`` callers continue in each iteration of the event loop."""

    def __init__(self, per_iteration: int) -> None:
        self._per_iteration = per_iteration
        self._left = per_iteration
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def take(self) -> None:
        """Wait until the caller may do one short piece of work."""
        if self._left:
            self._use_one()
            return
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        await turn

    def _use_one(self) -> None:
        if self._left == self._per_iteration:
            asyncio.get_running_loop().call_soon(self._refill)
        self._left -= 1

    def _refill(self) -> None:
        self._left = self._per_iteration
        while self._left and self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                self._use_one()
