"""Checks the lease losses of a chaos run against the availability guarantee in ``support.promise``.

Such runs record many thousands of short pauses.
"""

import bisect
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from leaderlease.paxos.lease import validity_ms
from support.checkers.history import Violation
from support.promise import Holding, Pause, Stall, Surroundings, Timing, is_promised
from support.witness import MACHINE

SAMPLES = 100
"""The number of instants sampled from the held time to estimate the covered share."""
ROUND_TRIP_MS = 1.0
"""The round trip between network namespaces on one machine. CPU waits are measured separately."""
WRITE_MS = 25.0
"""The assumed time of a disk write. Shorter writes may fall between two samples of the witness."""


@dataclass(frozen=True)
class Losses:
    """The result of checking a run against the availability guarantee.

    Attributes:
        broken: The lease losses that violate the guarantee.
        excused: The lease losses that occurred while the guarantee did not apply.
        covered: The fraction of the total holding time during which the guarantee applied.
        longest_pause_ms: The longest pause of any holder or node.
    """

    broken: Sequence[Holding]
    excused: Sequence[Holding]
    covered: float
    longest_pause_ms: float

    def __str__(self) -> str:
        return (
            f"{len(self.broken)} losses break the promise, {len(self.excused)} are excused; it covered "
            f"{self.covered:.0%} of the held time; the longest pause took {self.longest_pause_ms:.0f} ms"
        )

    def check(self, covered_min: float) -> None:
        """Check that no holder lost a lease while the availability guarantee applied, and that it applied enough.

        Args:
            covered_min: The least value of ``covered``, above 0. A run that covers nothing excuses every loss.

        Raises:
            Violation: A loss breaks the guarantee, or the run has not tested it.
        """
        assert covered_min > 0
        if self.broken:
            raise Violation("\n".join([str(self), *map(str, self.broken[:10])]))
        if self.covered < covered_min:
            raise Violation(f"the promise must cover at least {covered_min:.0%} of the held time: {self}")


def weigh(holdings: Sequence[Holding], around: Surroundings) -> Losses:
    """Classify every lease loss, and estimate the fraction of holding time that the availability guarantee covered."""
    cover = Cover(around)
    verdicts = [(one, cover.includes(one, one.until_ms)) for one in holdings if one.is_lost]
    lasting = [one for one in holdings if one.until_ms > one.since_ms]
    chance = random.Random(0)
    drawn = chance.choices(lasting, [one.until_ms - one.since_ms for one in lasting], k=SAMPLES) if lasting else []
    pauses = [one for one in around.troubles if isinstance(one, Pause)]
    return Losses(
        broken=[one for one, is_broken in verdicts if is_broken],
        excused=[one for one, is_broken in verdicts if not is_broken],
        covered=sum(cover.includes(one, chance.uniform(one.since_ms, one.until_ms)) for one in drawn) / SAMPLES,
        longest_pause_ms=max((one.until_ms - one.since_ms for one in pauses), default=0.0),
    )


class Cover:
    """Determines whether the availability guarantee applies to a holder at a given time.

    Pauses and disk stalls are indexed by process and time, so that each query skips the unrelated ones.
    """

    def __init__(self, around: Surroundings) -> None:
        self._around = around
        self._others = [one for one in around.troubles if not isinstance(one, Pause | Stall)]
        self._delays: dict[str, list[Pause | Stall]] = {}
        for one in sorted(around.troubles, key=lambda one: one.until_ms):
            if isinstance(one, Pause | Stall):
                self._delays.setdefault(one.who, []).append(one)

    def includes(self, holding: Holding, at_ms: float) -> bool:
        """Return whether the holder is guaranteed to still have its lease at ``at_ms``."""
        names = {holding.holder, *(name for members in self._around.members for name in members.names)}
        since_ms = min(holding.since_ms, at_ms - holding.timing.margin_ms)
        troubles = [
            *self._others,
            *(one for name in names for one in self._during(name, since_ms, at_ms)),
            *(replace(one, who=holding.holder) for one in self._during(MACHINE, since_ms, at_ms)),
        ]
        around = replace(self._around, troubles=troubles)
        return is_promised(holding.holder, holding.timing, holding.since_ms, at_ms, around)

    def _during(self, name: str, since_ms: float, until_ms: float) -> list[Pause | Stall]:
        delays = self._delays.get(name, [])
        first = bisect.bisect_left(delays, since_ms, key=lambda one: one.until_ms)
        return [one for one in delays[first:] if one.since_ms <= until_ms]


def lost_at_ms(timing: Timing, valid_until_ms: float, noticed_ms: float) -> float:
    """Return when a lease was lost: at its soft deadline, or when the holder noticed the loss if that was earlier."""
    sent_ms = valid_until_ms - validity_ms(round(timing.duration_ms))
    return min(noticed_ms, sent_ms + timing.interval_ms + timing.margin_ms)
