"""What the nodes know about a holder beside its lease: who led before an outage, and whether a holder is connected.

Neither says whether the holder works. One without a session may be cut off, and one with a session may hang.
"""

import asyncio
import math
from collections.abc import Iterable
from itertools import batched
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from leaderlease.base.parsing.times import format_rounded
from leaderlease.errors import LeaderLeaseError
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo
from leaderlease.wire.session.queries import LastHeld

if TYPE_CHECKING:
    from leaderlease.client.sdk import Client

LOCKS_MAX: Final = 1_000
LOCKS_AT_ONCE_MAX: Final = 50
"""Maximum number of permanent locks in a list whose sessions are read: in all, and concurrently."""


async def with_sessions(client: Client, listed: list[LeaseInfo]) -> tuple[list[LeaseInfo], str]:
    """Add to a list whether the holders of its permanent locks have a session. The note says why some are left out."""
    locks = [info for info in listed if info.holder is not None and info.duration_ms is None and not info.last_held]
    read, failure = await _read_sessions(client, locks[:LOCKS_MAX])
    completed = [
        replace(info, is_connected=found.is_connected, disconnected_ms=found.disconnected_ms)
        if (found := read.get(info.name)) is not None and found.term == info.term
        else info
        for info in listed
    ]
    if len(read) == len(locks):
        return completed, ""
    why = failure or f"a list checks only its first {LOCKS_MAX}"
    return completed, f"the sessions of {len(locks) - len(read)} of {len(locks)} permanent locks are unknown: {why}"


async def _read_sessions(client: Client, locks: list[LeaseInfo]) -> tuple[dict[str, LeaseInfo | None], str]:
    """Read locks by name until one read fails, and return that failure. Each further batch could take a timeout."""
    from leaderlease.client.queries import read_with_session

    read: dict[str, LeaseInfo | None] = {}
    failure = ""

    async def read_one(name: str) -> None:
        nonlocal failure
        try:
            read[name] = await read_with_session(client, name)
        except LeaderLeaseError as error:
            failure = str(error)

    for batch in batched(locks, LOCKS_AT_ONCE_MAX, strict=False):
        await asyncio.gather(*(read_one(info.name) for info in batch))
        if failure:
            break
    return read, failure


def without_session(holder: str, disconnected_ms: int | None) -> str:
    """Return the clause for the holder of a permanent lock that no node serves."""
    if disconnected_ms is None:
        return f"no node that answers has a session of {holder}"
    return f"no node has had a session of {holder} for {format_rounded(disconnected_ms)}"


def latest(known: Iterable[LastHeld | None]) -> LastHeld | None:
    """Return the most recent of the holders that several nodes without a majority remember."""
    return max(filter(None, known), key=lambda one: (one.term, recency(one)), default=None)


def recency(last: LastHeld) -> float:
    """Return a key that is highest for the lowest age, and lowest for an unknown one."""
    return -math.inf if last.age_ms is None else -last.age_ms


def as_last_known(info: LeaseInfo) -> LeaseInfo:
    """Return a lease that a node without a majority has listed, as if its last known holder still had it."""
    if (last := info.last_held) is None:
        return info
    return replace(info, holder=Holder(last.holder, "", ""), term=last.term, remaining_ms=None, acquired_at_ms=0)


def last_known(last: LastHeld) -> str:
    """Return the clause that names the holder before an outage."""
    return f"the last known holder is {last.holder}, term {last.term}, {as_of(last)}"


def as_of(last: LastHeld) -> str:
    """Return when the lease was last known to be held. The holder of a permanent lock may have been gone by then."""
    return "as of an unknown time" if last.age_ms is None else f"as of {format_rounded(last.age_ms)} ago"
