"""Tells a caller how long its request has waited, for locks, jobs and terms."""

import asyncio
import math


def waited_ms(arrived_s: float) -> int:
    """Return the whole milliseconds since a time of the event loop. Call this before ``remaining_ms`` is read.

    A caller adds both to a time from before its request, so too high a result would let it work beyond the promise.
    That is why this clock does not count a suspend: the caller's may not, either.
    """
    return math.floor((asyncio.get_running_loop().time() - arrived_s) * 1_000)
