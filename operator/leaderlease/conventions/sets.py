"""The names of the parts of a set of shards (P1), and the share of each seat (P14)."""

from collections.abc import Collection
from typing import Final

JOB_SETS_VARIABLE: Final = "_LEADERLEASE_DECLARES_JOB_SETS"
"""Tells the nodes of ``dev`` to declare the sets of scheduled jobs. It is no flag, because no other node should."""
SHARDS_MAX: Final = 256
SEATS_MAX: Final = 128
"""Maximum number of candidates that share the shards of one set."""

_SHARDS: Final = {str(number): number for number in range(SHARDS_MAX)}
_SEATS: Final = {f"seat-{number}": number for number in range(SEATS_MAX)}


def shard_name(name: str, shard: int) -> str:
    """Return the lease name of a shard of the set ``name``."""
    return f"{name}/{shard}"


def seat_name(name: str, seat: int) -> str:
    """Return the lease name of a seat of the set ``name``."""
    return f"{name}/seat-{seat}"


def shard_of(part: str, count: int) -> int | None:
    """Return the number of the shard that ``part`` names in a set of ``count`` shards, or None."""
    shard = _SHARDS.get(part)
    return shard if shard is not None and shard < count else None


def seat_of(part: str) -> int | None:
    """Return the number of the seat that ``part`` names, or None."""
    return _SEATS.get(part)


def share_of(seat: int, seats: Collection[int], total: int) -> int:
    """Return how many of ``total`` shards the holder of one of ``seats`` should own. Low seats get the remainder."""
    each, extra = divmod(total, len(seats))
    return each + (sum(other < seat for other in seats) < extra)
