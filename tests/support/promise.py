"""A pure checker for the availability guarantee that a healthy holder keeps its lease (docs/internals/protocol.md).

A test records when each lease was held and which disruptions occurred. All times are in milliseconds on one clock::

    around = Surroundings(
        members=[Members(("n0", "n1", "n2"))],
        troubles=[Down("n0", 5_000), Stall("n1", 5_000, 25_000), Pause("app", 7_000, 7_040)],
        round_trip_ms=2,
    )
    verdict = judge([Holding("app", "shop/a", Timing(3_000), 0, 30_000, is_lost=False)], around)
    assert not verdict.broken, verdict
    assert verdict.covered_ms > 0.9 * verdict.held_ms, verdict

Slow DNS does not count as a disruption, because holders must keep their leases despite it.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations

USABLE_SHARE = 0.9
"""The usable share of the margin. The rest covers timers, clock drift, and work too short to measure as a pause."""
MOVE_SHARE, MOVE_MIN_MS = 1 / 6, 100.0
"""The share of the lease duration, and the minimum time, until a holder detects that its node is unresponsive.

The holder connects to the other nodes within the rest of the margin.
"""
DIVIDED_SHARE = 1 / 10
"""The share of the lease duration for which nodes wait for the remaining members before starting new ballots."""
ROUND_TRIPS = 8
"""The round trips needed to switch nodes: connection, TLS, Hello and renewal.

New ballots and a membership change each need the same number again.
"""
WRITES = 4
"""The number of sequential disk writes for new ballots. A membership change needs the same number again."""
BALLOT_MS = 1.0
"""The processing time for a new ballot of one lease."""
RECONNECT_MS = 3_000.0
"""A link counts as cut for this long after its repair."""
CATCH_UP_RENEWALS, LEASES_PER_RENEWAL = 3, 64
"""A member catches up on all leases after ``CATCH_UP_RENEWALS`` renewals, plus one per ``LEASES_PER_RENEWAL``."""
SAMPLE_MS = 250.0
"""The covered time is counted in steps of this length."""


@dataclass(frozen=True)
class Timing:
    """A lease's timing settings. ``renew_deadline_ms`` and ``retry_period_ms`` are 0 unless declared."""

    duration_ms: float
    renew_deadline_ms: float = 0.0
    retry_period_ms: float = 0.0
    rho_ppm: int = 500

    @property
    def interval_ms(self) -> float:
        """The time between two renewals."""
        declared = (self.renew_deadline_ms / 3, self.retry_period_ms)
        return min(self.duration_ms / 3, 10_000.0, *(each for each in declared if each))

    @property
    def margin_ms(self) -> float:
        """The time from when a renewal is due until the soft deadline."""
        rho = self.rho_ppm / 1e6
        validity_ms = self.duration_ms * (1 - rho) / (1 + rho) - max(self.duration_ms * 0.02, 20.0)
        soft_ms = validity_ms - min(max(self.duration_ms * 0.2, 50.0), validity_ms / 4)
        return min(soft_ms, self.renew_deadline_ms or math.inf) - self.interval_ms


@dataclass(frozen=True)
class Holding:
    """A period in which one process holds a lease, until it loses or releases the lease, dies, or the test ends.

    Attributes:
        holder: The name of the process, as used in ``Trouble`` records.
    """

    holder: str
    lease: str
    timing: Timing
    since_ms: float
    until_ms: float
    is_lost: bool


@dataclass(frozen=True)
class Members:
    """The cluster members during a period.

    While a membership change is in progress, both the old and the new set of members apply.
    """

    names: tuple[str, ...]
    since_ms: float = -math.inf
    until_ms: float = math.inf


@dataclass(frozen=True)
class _Of:
    who: str
    since_ms: float
    until_ms: float = math.inf


class Down(_Of):
    """A period in which a node is down: from when it is killed or signalled to stop until it is ready again."""


class Pause(_Of):
    """A measured period in which a node or a holder got no CPU time."""


class Stall(_Of):
    """A period in which a node's disk completes no writes."""


@dataclass(frozen=True)
class _Between:
    source: str
    target: str
    since_ms: float
    until_ms: float = math.inf


class Cut(_Between):
    """A period in which no traffic gets from one node or holder to another. A connection reset has zero length."""


class Late(_Between):
    """A message that was in flight for longer than ``round_trip_ms`` allows."""


@dataclass(frozen=True)
class Revoked:
    """A period in which a client other than the holder revoked a lease or tried to revoke it."""

    lease: str
    since_ms: float
    until_ms: float


Trouble = Down | Pause | Stall | Cut | Late | Revoked


@dataclass(frozen=True)
class Surroundings:
    """The conditions under which the holders ran.

    Attributes:
        round_trip_ms: The longest round trip between any two machines.
        write_ms: The longest write on a disk that is not stalled.
        leases: The total number of leases held at the same time.
    """

    members: Sequence[Members]
    troubles: Sequence[Trouble] = ()
    round_trip_ms: float = 1.0
    write_ms: float = 10.0
    leases: int = 1


@dataclass(frozen=True)
class Verdict:
    """The result of checking a run against the availability guarantee.

    Attributes:
        broken: The lease losses that violate the guarantee.
        excused: The lease losses that occurred while the guarantee did not apply.
        covered_ms: The part of ``held_ms`` during which the guarantee applied.
    """

    broken: tuple[Holding, ...]
    excused: tuple[Holding, ...]
    held_ms: float
    covered_ms: float

    def __repr__(self) -> str:
        return (
            f"{len(self.broken)} losses break the promise, {len(self.excused)} are excused; it covered "
            f"{self.covered_ms:.0f} of {self.held_ms:.0f} ms held{''.join(f'; {one}' for one in self.broken[:3])}"
        )


def judge(holdings: Iterable[Holding], around: Surroundings) -> Verdict:
    """Classify each lease loss, and measure how much of the holding time the availability guarantee covered."""
    broken: list[Holding] = []
    excused: list[Holding] = []
    revoked = [trouble for trouble in around.troubles if isinstance(trouble, Revoked)]
    alike: Counter[tuple[str, Timing, int, int]] = Counter()
    for one in holdings:
        revocations = (each for each in revoked if each.lease == one.lease and _meets(each, one.since_ms, one.until_ms))
        revoked_ms = min((each.since_ms for each in revocations), default=math.inf)
        if one.is_lost:
            is_safe = revoked_ms == math.inf and is_promised(one.holder, one.timing, one.since_ms, one.until_ms, around)
            (broken if is_safe else excused).append(one)
        last = math.floor(min(one.until_ms, revoked_ms) / SAMPLE_MS)
        alike[one.holder, one.timing, math.ceil(one.since_ms / SAMPLE_MS), last] += 1
    held = covered = 0
    for (holder, timing, first, last), count in alike.items():
        for step in range(first + 1, last + 1):
            held += count
            covered += count * is_promised(holder, timing, first * SAMPLE_MS, step * SAMPLE_MS, around)
    return Verdict(tuple(broken), tuple(excused), held * SAMPLE_MS, covered * SAMPLE_MS)


def is_promised(holder: str, timing: Timing, granted_ms: float, at_ms: float, around: Surroundings) -> bool:
    """Return whether a holder is guaranteed to still have its lease at ``at_ms``, unless it was revoked."""
    since_ms = at_ms - timing.margin_ms
    usable_ms = timing.margin_ms * USABLE_SHARE - ROUND_TRIPS * around.round_trip_ms
    if usable_ms < 0:
        return False
    sets = [each.names for each in around.members if _meets(each, since_ms, at_ms)]
    nodes = sorted({name for names in sets for name in names})
    # A holder may still have the endpoints of removed members, and tries them, too.
    endpoints = len({name for each in around.members if each.since_ms <= at_ms for name in each.names})
    recent = [each for each in around.troubles if _meets(each, since_ms - _lingers_ms(each), at_ms)]
    down = {each.who for each in recent if isinstance(each, Down)}
    cut = {frozenset((each.source, each.target)) for each in recent if isinstance(each, Cut)}
    writing_ms = ROUND_TRIPS * around.round_trip_ms + WRITES * around.write_ms + BALLOT_MS * around.leases
    for group in _majorities([name for name in nodes if name not in down], sets):
        reached = [name for name in group if frozenset((holder, name)) not in cut]
        if not reached or any(frozenset(pair) in cut for pair in combinations(group, 2)):
            continue
        is_changing = len(sets) > 1
        is_behind = is_changing or not _has_caught_up(group, timing, granted_ms, since_ms, around)
        needed_ms = writing_ms * (is_behind + len(sets) - 1) + is_behind * timing.duration_ms * DIVIDED_SHARE
        if is_changing or len(reached) < endpoints:
            needed_ms += _move_ms(timing, endpoints - len(reached), endpoints)
        delays = [each for each in recent if _delays(each, {holder, *group}, needs_disks=is_behind)]
        if needed_ms + _length_ms(delays, since_ms, at_ms) <= usable_ms:
            return True
    return False


def _move_ms(timing: Timing, useless: int, nodes: int) -> float:
    """Return how long a holder needs to find a working node if it tries all unusable ones first."""
    noticed_ms = max(timing.duration_ms * MOVE_SHARE, MOVE_MIN_MS)
    return noticed_ms + max(0.0, timing.margin_ms - noticed_ms) * max(0, useless - 1) / nodes


def _majorities(running: list[str], sets: list[tuple[str, ...]]) -> Iterator[tuple[str, ...]]:
    """Yield the groups of running nodes that contain a majority of each member set, largest first."""
    for size in range(len(running), 0, -1):
        for group in combinations(running, size):
            if all(2 * len(set(names).intersection(group)) > len(names) for names in sets):
                yield group


def _has_caught_up(
    group: tuple[str, ...], timing: Timing, granted_ms: float, at_ms: float, around: Surroundings
) -> bool:
    """Return whether every node of a group is guaranteed to have the lease's current ballot on disk.

    A grant, a membership change or a returning node or link can each cause a new ballot. After the last of these, the
    group needs several renewals during which its disks and its links to the other members work.
    """
    needed_ms = timing.interval_ms * (CATCH_UP_RENEWALS + around.leases // LEASES_PER_RENEWAL)
    ends = [each.until_ms + _lingers_ms(each) for each in around.troubles if isinstance(each, Down | Cut)]
    ends += [each.until_ms for each in around.members]
    window_end_ms = at_ms + timing.margin_ms
    # A repaired link between nodes can return at any time while it still counts as cut.
    nodes = {name for each in around.members for name in each.names}
    links = [each for each in around.troubles if isinstance(each, Cut) and {each.source, each.target} <= nodes]
    if any(link.until_ms <= window_end_ms < link.until_ms + RECONNECT_MS for link in links):
        return False
    since_ms = max([granted_ms, *(end_ms for end_ms in ends if end_ms <= window_end_ms)])
    hindrances = [
        each
        for each in around.troubles
        if _delays(each, set(group), needs_disks=True) and _meets(each, since_ms, at_ms)
    ]
    # Short delays only postpone the catch-up, so the time without delays need not be contiguous.
    return at_ms - since_ms - _length_ms(hindrances, since_ms, at_ms) >= needed_ms


def _delays(trouble: Trouble, names: set[str], *, needs_disks: bool) -> bool:
    if isinstance(trouble, Late):
        return trouble.source in names and trouble.target in names
    return (isinstance(trouble, Pause) or (needs_disks and isinstance(trouble, Stall))) and trouble.who in names


def _lingers_ms(trouble: Trouble) -> float:
    return RECONNECT_MS if isinstance(trouble, Cut) else 0.0


def _meets(span: Trouble | Members, since_ms: float, until_ms: float) -> bool:
    return span.since_ms <= until_ms and span.until_ms >= since_ms


def _length_ms(spans: Iterable[Trouble], since_ms: float, until_ms: float) -> float:
    """Return the total time between ``since_ms`` and ``until_ms`` that at least one span covers."""
    total_ms = 0.0
    for span in sorted(spans, key=lambda span: span.since_ms):
        end_ms = min(span.until_ms, until_ms)
        total_ms += max(0.0, end_ms - max(span.since_ms, since_ms))
        since_ms = max(since_ms, end_ms)
    return total_ms
