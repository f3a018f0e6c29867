"""Decides which shards a candidate takes and drains (P13 to P15, P18, P19).

Each candidate decides alone, from one node's view. A wrong view costs a move or a denial, never safety, because every
shard is a lease. Rendezvous hashing needs no seats, but leaves the counts uneven; modulo moves most shards at a join.
"""

import math
import random
from collections.abc import Container, Iterable, Mapping
from typing import Final, NamedTuple

from leaderlease.base.parsing.names import split_part
from leaderlease.conventions.sets import SEATS_MAX, seat_of, shard_of, share_of
from leaderlease.wire.session import LeaseInfo

ANSWER_MS: Final = 700
"""How long after a join the answers are counted. In a rolling update, a leave often follows sooner, and saves moves."""
SILENCE_MAX_MS: Final = 3_000
"""How long vacant shards are left for a seat that has not answered. A live candidate renews every second (S17)."""
SEATS_IN_ORDER: Final = 4
"""How many seats a candidate tries in order. Gaps can cost a move, because a later candidate takes the remainder."""


class ShardView(NamedTuple):
    """One node's view of a set of shards.

    Attributes:
        seats, owners: The held parts, by number.
        joined_ms: When the newest seat was taken, by the candidate's clock.
        newest: That seat. Its join is its answer, which a comparison of two lists would miss by their inexact times.
        unanswered: The seats that have not been renewed since then. Until ``ANSWER_MS`` has passed, all seats.
    """

    total: int
    seats: Mapping[int, LeaseInfo]
    owners: Mapping[int, LeaseInfo]
    joined_ms: float = -math.inf
    newest: int = -1
    unanswered: frozenset[int] = frozenset()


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


def with_answers(view: ShardView, earlier: ShardView | None, *, now_ms: float) -> ShardView:
    """Add to a new view which seats have been renewed since the latest join (P19).

    A process that restarts takes a new seat, and its former one stays held until it expires. Identities cannot tell
    those apart: replicas may share one, and a process may have a new one at each start. But only live seats answer.
    """
    earlier = earlier or ShardView(view.total, {}, {})
    renewed_ms = {seat: now_ms - _silence_ms(info) for seat, info in view.seats.items()}
    terms = {seat: info.term for seat, info in earlier.seats.items()}
    joins = [(renewed_ms[seat], seat) for seat, info in view.seats.items() if info.term != terms.get(seat)]
    joined_ms, newest = max([(earlier.joined_ms, earlier.newest), *joins])
    asked = frozenset(view.seats) if joins else earlier.unanswered.intersection(view.seats)
    if now_ms >= joined_ms + ANSWER_MS:
        asked = frozenset(seat for seat in asked if seat != newest and renewed_ms[seat] < joined_ms)
    return view._replace(joined_ms=joined_ms, newest=newest, unanswered=asked)


def _silence_ms(seat: LeaseInfo) -> int:
    """Return the time since the node saw a renewal of a seat. The parts of a set always have a duration (P4)."""
    return (seat.duration_ms or 0) + seat.lock_delay_ms - (seat.remaining_ms or 0)


def is_at_rest(view: ShardView) -> bool:
    """Return whether only a transition can cause a move. Renewals and lock delays begin without one (P18)."""
    return len(view.owners) == view.total and not view.unanswered


def vacant_seats(view: ShardView) -> list[int]:
    """Return the seats to try, in order (P13)."""
    return [seat for seat in range(SEATS_MAX) if seat not in view.seats]


def choose_seat(vacant: list[int], *, denials: int, chance: float) -> int:
    """Return the seat to try next. A crowd spreads out, or its attempts would grow with its square (P13)."""
    return vacant[0 if denials < SEATS_IN_ORDER else int(chance * len(vacant))]


def counts_seat(view: ShardView, seat: int, term: int) -> bool:
    """Return whether a term of a seat still has a quota. Its former holder takes no second seat until that ends."""
    info = view.seats.get(seat)
    return info is not None and info.term == term and not info.is_in_lock_delay


def quota(view: ShardView, seat: int) -> int:
    """Return how many shards the holder of ``seat`` should own (P14). The view may be older than that seat.

    A seat in its lock delay has no quota, because nobody would take those shards.
    """
    seats = {seat, *(number for number, info in view.seats.items() if not info.is_in_lock_delay)}
    return share_of(seat, seats, view.total)


def step(view: ShardView, own: Holdings, *, is_paused: bool, seed: float) -> Moves:
    """Return the moves that bring a candidate to its quota (P15). ``seed`` selects among the vacant shards."""
    if own.seat is None or is_paused:
        return Moves()
    # Fewer seats never mean a lower quota, so no shard is taken that would then be drained (P19).
    silent = {seat for seat in view.unanswered if _silence_ms(view.seats[seat]) > SILENCE_MAX_MS}
    lacking = quota(_without(view, silent), own.seat) - len(own.owned)
    if lacking <= 0:
        excess = len(own.owned) - quota(_without(view, view.unanswered), own.seat)
        return Moves(drain=own.owned[: max(0, excess)])
    taken = {*view.owners, *own.owned, *own.draining}
    vacant = [shard for shard in range(view.total) if shard not in taken]
    return Moves(take=tuple(random.Random(seed).sample(vacant, min(lacking, len(vacant)))))


def _without(view: ShardView, seats: Container[int]) -> ShardView:
    return view._replace(seats={seat: info for seat, info in view.seats.items() if seat not in seats})
