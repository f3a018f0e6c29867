"""Decides which shards a candidate takes and drains (P13 to P15).

Each candidate decides alone, from one node's view. A wrong view costs a move or a denial, never safety, because every
shard is a lease. Rendezvous hashing needs no seats, but leaves the counts uneven; modulo moves most shards at a join.
"""

import random
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from leaderlease.conventions.sets import SEATS_MAX, seat_of, shard_of
from leaderlease.parsing.names import split_part
from leaderlease.wire.session import LeaseInfo


class ShardView(NamedTuple):
    """One node's view of a set of shards. ``seats`` and ``owners`` have the held parts, by number."""

    total: int
    seats: Mapping[int, LeaseInfo]
    owners: Mapping[int, LeaseInfo]


class Holdings(NamedTuple):
    """What one candidate has.

    Attributes:
        owned: The shards that it works on, longest held first.
        draining: The shards whose work is ending.
    """

    seat: int | None
    owned: tuple[int, ...] = ()
    draining: frozenset[int] = frozenset()


class Moves(NamedTuple):
    """The shards to try to acquire, and those to step down from."""

    take: tuple[int, ...] = ()
    drain: tuple[int, ...] = ()


def view_of(total: int, parts: Iterable[LeaseInfo]) -> ShardView:
    """Sort a list of the parts of one set into seats and shards. A part that is absent is vacant."""
    held = {split_part(info.name)[1]: info for info in parts if info.holder is not None}
    seats = {seat: info for part, info in held.items() if (seat := seat_of(part)) is not None}
    owners = {shard: info for part, info in held.items() if (shard := shard_of(part, total)) is not None}
    return ShardView(total, seats, owners)


def vacant_seats(view: ShardView) -> list[int]:
    """Return the seats to try, in order (P13)."""
    return [seat for seat in range(SEATS_MAX) if seat not in view.seats]


def counts_seat(view: ShardView, seat: int, term: int) -> bool:
    """Return whether a term of a seat still has a quota. Its former holder takes no second seat until that ends."""
    info = view.seats.get(seat)
    return info is not None and info.term == term and not info.is_in_lock_delay


def quota(view: ShardView, seat: int) -> int:
    """Return how many shards the holder of ``seat`` should own (P14). The view may be older than that seat.

    A seat in its lock delay has no quota, because nobody would take those shards.
    """
    seats = sorted({seat, *(number for number, info in view.seats.items() if not info.is_in_lock_delay)})
    each, extra = divmod(view.total, len(seats))
    return each + (seats.index(seat) < extra)


def step(view: ShardView, own: Holdings, *, is_paused: bool, seed: float) -> Moves:
    """Return the moves that bring a candidate to its quota (P15). ``seed`` selects among the vacant shards."""
    if own.seat is None or is_paused:
        return Moves()
    lacking = quota(view, own.seat) - len(own.owned)
    if lacking <= 0:
        return Moves(drain=own.owned[:-lacking])
    taken = {*view.owners, *own.owned, *own.draining}
    vacant = [shard for shard in range(view.total) if shard not in taken]
    return Moves(take=tuple(random.Random(seed).sample(vacant, min(lacking, len(vacant)))))
