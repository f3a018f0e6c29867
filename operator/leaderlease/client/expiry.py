"""Determines whether a lease released on behalf of another process is already free or must first expire (S7)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from leaderlease.errors import LeaderLeaseError
from leaderlease.parsing.times import format_rounded
from leaderlease.wire.session import LeaseInfo


class Expiry(NamedTuple):
    """A lease that is no longer being renewed but remains held until it expires.

    Attributes:
        remaining_ms: The time until expiry, or None if the lease could not be read from a majority.
    """

    name: str
    term: int
    remaining_ms: int | None

    def __str__(self) -> str:
        ended = f"{self.name}: term {self.term} is no longer renewed"
        if self.remaining_ms is None:
            return f"{ended}, and can stay held until it expires"
        return f"{ended}, but stays held until it expires in {format_rounded(self.remaining_ms + 999)}"


async def read_expiry(
    read: Callable[[str], Awaitable[LeaseInfo | None]], name: str, term: int, timeout_s: float
) -> Expiry | None:
    """Look up the expiry time of a lease that this client has released on behalf of another process.

    Return None if the lease is no longer held under ``term``. Read errors are suppressed, because the release itself
    has succeeded.

    Args:
        read: A function that reads a lease from a majority of nodes.
    """
    try:
        async with asyncio.timeout(timeout_s):
            info = await read(name)
    except (LeaderLeaseError, TimeoutError):
        return Expiry(name, term, None)
    if info is None or info.holder is None or info.term != term or info.duration_ms is None:
        return None
    return Expiry(name, term, info.remaining_ms)
