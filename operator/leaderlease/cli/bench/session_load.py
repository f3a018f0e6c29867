"""A load generator for thousands of TLS sessions that each hold one lease, using the wire protocol directly."""

import asyncio
import math
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from leaderlease.base.net import tls
from leaderlease.base.open_files import raise_limit
from leaderlease.cli.bench.raw_load import RawSession, holder_named
from leaderlease.wire.session import Denied, Failed, Granted, KeepAlive, KeptAlive, Lost

OPENING_AT_ONCE: Final = 32
"""How many sessions connect and acquire at a time. On a busy machine, more would miss the time limit for a hello."""
REPEATS_MAX: Final = 3
"""How often a session repeats an acquire that found no majority in time, as the SDK does."""
SPARE_FILES: Final = 64
RENEW_DEADLINE_SHARE: Final = 2 / 3
"""A lease is lost if it is not renewed for this share of its duration, as with the default of a LeaderLease."""


class Keeper:
    """Holds one lease through a session, and judges its renewals as a client does: from when they were sent."""

    def __init__(self, session: RawSession, duration_ms: int, period_ms: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._session = session
        self._duration_ms = duration_ms
        self._period_ms = period_ms
        self._sent: dict[int, float] = {}
        self._renewed_s = math.inf
        self._answer: asyncio.Future[Any] = self._loop.create_future()
        self._is_lost = False
        self.slowest_s = 0.0
        self.repeats = 0
        session.on_message = self._on_message

    @property
    def is_lost(self) -> bool:
        """Whether the node has ended the lease, or a renewal has ever missed the deadline."""
        deadline_s = self._renewed_s + RENEW_DEADLINE_SHARE * self._duration_ms / 1000
        return self._is_lost or time.monotonic() > deadline_s

    async def hold(self, name: str) -> None:
        """Acquire the lease, and renew it from then on.

        Raises:
            ConnectionError: The acquire was rejected.
        """
        holder = holder_named("bench")
        while True:
            self._answer = self._loop.create_future()
            self._renewed_s = time.monotonic()
            self._session.acquire(name, holder, self._duration_ms, is_waiting=True)
            if type(answer := await self._answer) is Granted:
                break
            if type(answer) is not Failed or answer.code != "quorum" or self.repeats == REPEATS_MAX:
                raise ConnectionError(str(answer))
            self.repeats += 1
        # Spread the keepalives over the period, like those of independent clients.
        self._loop.call_later(random.uniform(0, self._period_ms / 1000), self._renew)

    def _renew(self) -> None:
        session = self._session
        session.seq += 1
        session.send(KeepAlive(session.seq))
        self._sent[session.seq] = time.monotonic()
        self._loop.call_later(self._period_ms / 1000, self._renew)

    def _on_message(self, message: Any) -> None:
        kind = type(message)
        if kind is KeptAlive and message.seq in self._sent:
            sent_s = self._sent.pop(message.seq)
            self.slowest_s = max(self.slowest_s, time.monotonic() - sent_s)
            if message.mark and message.ordinal and not message.failed:
                self._is_lost = self.is_lost  # A late renewal does not bring it back.
                self._renewed_s = max(self._renewed_s, sent_s)
        elif kind is Lost:
            self._is_lost = True
        elif kind in (Granted, Denied, Failed) and not self._answer.done():
            self._answer.set_result(message)


async def open_all(count: int, open_one: Callable[[int], Awaitable[None]]) -> None:
    """Call ``open_one`` with each number below ``count``, ``OPENING_AT_ONCE`` at a time.

    Each group waits for the previous one. A node that is behind serves the newest client first, so with a steady
    supply of newer ones, the oldest would wait forever.
    """
    for first in range(0, count, OPENING_AT_ONCE):
        await asyncio.gather(*map(open_one, range(first, min(count, first + OPENING_AT_ONCE))))


async def keep(keepers: Sequence[Keeper], seconds: float) -> dict[str, Any]:
    """Let the keepers renew for ``seconds``, between the lines "ready" and "done".

    Returns: The number of leases that were ``lost``, the longest wait for a renewal (``slowest_ms``), and the acquires
    that were ``repeated``. All include the time in which the sessions were opened.
    """
    print("ready", flush=True)
    await asyncio.sleep(seconds)
    lost = sum(keeper.is_lost for keeper in keepers)
    print("done", flush=True)
    slowest_ms = 1000 * max(keeper.slowest_s for keeper in keepers)
    return {"lost": lost, "slowest_ms": slowest_ms, "repeated": sum(keeper.repeats for keeper in keepers)}


async def sessions(
    endpoints: Sequence[str], ca: str, prefix: str, count: int, duration_ms: int, seconds: float
) -> dict[str, Any]:
    """Open ``count`` TLS sessions at the first endpoint, each with one lease, and return the result of ``keep``."""
    raise_limit(count + SPARE_FILES)
    context = tls.client_context(None, None, Path(ca))
    keepers: list[Keeper] = []

    async def open_one(number: int) -> None:
        keeper = Keeper(await RawSession.connect(endpoints[0], context), duration_ms, period_ms=duration_ms / 3)
        keepers.append(keeper)
        await keeper.hold(f"bench/{prefix}-{number}")

    await open_all(count, open_one)
    return await keep(keepers, seconds)
