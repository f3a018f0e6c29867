"""The names of the parts of a set of shards (P1), and the share of each seat (P14)."""

from collections.abc import Collection
from enum import StrEnum
from typing import Final

AUTO_SETS_VARIABLE: Final = "_LEADERLEASE_AUTO_SETS"
"""Passes an ``AutoSets`` to the nodes of ``dev`` and of tests. It is not a flag: no other node should use it."""
JOB_DURATION_S: Final = 30
"""The duration that advice gives a set of jobs. A job that keeps the GIL for seconds would lose a shorter lease."""
SHARDS_MAX: Final = 256
SEATS_MAX: Final = 128
"""Maximum number of candidates that share the shards of one set."""

_SHARDS: Final = {str(number): number for number in range(SHARDS_MAX)}
_SEATS: Final = {f"seat-{number}": number for number in range(SEATS_MAX)}


class AutoSets(StrEnum):
    """The sets of keys that a node declares when they are first used."""

    NONE = ""
    OF_JOBS = "jobs"
    ALL = "all"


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
