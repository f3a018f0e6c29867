"""Majority calculations, based on the set of members that responded rather than on a response count (R6, H34)."""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from functools import cached_property

import msgspec

from leaderlease.errors import ConfigError


class Tally(Enum):
    """The result of a vote so far."""

    WON = "won"
    PENDING = "pending"
    LOST = "lost"


def majority(size: int) -> int:
    """Return how many of ``size`` members form a majority: floor(n / 2) + 1."""
    return size // 2 + 1


def majority_trip_ms(trips_ms: Iterable[float], need: int) -> float:
    """Return the round trip from a member to its nearest majority, given those to the other members.

    If too few are known, it is the longest of them.
    """
    return [0.0, *sorted(trips_ms)][:need][-1]


class Quorum(msgspec.Struct, frozen=True, dict=True):
    """The voting members. Decisions require a majority (R8).

    Attributes:
        members: The members' UUIDs. The set must not be empty.
    """

    members: frozenset[str]

    @cached_property
    def ordered(self) -> tuple[str, ...]:
        """The members, in an order that is the same on every node."""
        return tuple(sorted(self.members))

    @cached_property
    def need(self) -> int:
        """The number of members required for a majority."""
        return majority(len(self.members))

    def is_met(self, yes: Collection[str]) -> bool:
        """Return whether the nodes in ``yes`` form a majority of the members. Non-members are ignored."""
        return len(self.members.intersection(yes)) >= self.need

    def tally(self, yes: Collection[str], no: Collection[str]) -> Tally:
        """Return whether the vote is won, still pending, or lost, given the members that voted ``yes`` and ``no``."""
        if self.is_met(yes):
            return Tally.WON
        left = len(self.members) - len(self.members.intersection(no).difference(yes))
        return Tally.LOST if left < self.need else Tally.PENDING

    def can_lose(self, healthy: Collection[str]) -> int:
        """Return how many more member failures can be tolerated. The result is negative if there is no majority."""
        return len(self.members.intersection(healthy)) - self.need

    def free_in_ms(self, guards: Mapping[str, int | None]) -> int | None:
        """Return the time until the lease timers at a majority of members have expired, or None if they never will.

        Args:
            guards: The time left on each member's lease timer, or None for a permanent lock. Members that are not
                listed do not count towards the majority.
        """
        waits = sorted(wait for member, wait in guards.items() if member in self.members and wait is not None)
        return waits[self.need - 1] if len(waits) >= self.need else None

    def missing(self, answered: Collection[str]) -> str:
        """Return a message describing the missing majority, such as "2 of 5 nodes answer, 3 are needed"."""
        count = len(self.members.intersection(answered))
        verb = "answers" if count == 1 else "answer"
        return f"{count} of {len(self.members)} nodes {verb}, {self.need} {'is' if self.need == 1 else 'are'} needed"


def quorum_of(members: Collection[str]) -> Quorum:
    """Create a ``Quorum`` from the given member UUIDs.

    Raises:
        ConfigError: ``members`` is empty.
    """
    if not members:
        raise ConfigError("members: a quorum requires at least one member")
    return Quorum(frozenset(members))
