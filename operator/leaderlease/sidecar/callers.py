"""Decides what follows from the calls that ask for the terms of one lease or set of shards (P20, P21).

A caller is one call of a library, such as ``WhileLeader``. It asks again and again under a random name, so the sidecar
knows who may still work in a term, and whether anybody would work in the next one. Times are readings of
CLOCK_BOOTTIME in milliseconds.
"""

import math
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

CALLERS_MAX: Final = 128
"""Maximum number of callers of one lease or set, with those that have left but may still work."""
RETURN_MS: Final = 2_000
"""How long a caller has at least for its next request."""
RECONNECT_MS: Final = 1_000
"""The same for a caller with a term whose connection has closed. Its process has probably ended."""
HOLD_MIN_MS: Final = 50
HOLD_MAX_MS: Final = 10_000
ANSWERS_PER_DEADLINE: Final = 4
"""How many answers fit into the time until a caller's first deadline."""


class Term(Struct, frozen=True):
    """A term as a caller gets it. A single lease has only shard 0. Without remaining time, the work must end."""

    shard: int
    term: int
    remaining_ms: int


@dataclass(slots=True)
class _Caller:
    """What one caller was told.

    Attributes:
        requests: How many of its requests are unanswered.
        working: The term of each shard that it was allowed to work in, and has not released.
        told: What the latest answer has said, or None before the first.
        due_ms: When it needs the next answer, even if nothing has changed.
        until_ms: The latest deadline that it was given.
        back_by_ms: When it counts as gone, unless it has asked again.
    """

    requests: int = 0
    working: dict[int, int] = field(default_factory=dict)
    told: list[tuple[int, int, bool]] | None = None
    due_ms: float = 0.0
    until_ms: float = 0.0
    back_by_ms: float = 0.0

    def may_work_until_ms(self) -> float:
        """Work can outlast its deadline, so a caller that still asks counts, too."""
        return math.inf if self.requests > 0 else max(self.until_ms, self.back_by_ms)


class Callers:
    """The callers of one lease or set. Each ``arrive`` is followed by one ``answer`` or ``hang_up``."""

    def __init__(self) -> None:
        self._callers: dict[str, _Caller] = {}

    def arrive(self, name: str, now_ms: float) -> bool:
        """Note a request. Return False if there is no room for another caller."""
        if name not in self._callers:
            self._callers = {key: one for key, one in self._callers.items() if now_ms < one.may_work_until_ms()}
            if len(self._callers) >= CALLERS_MAX:
                return False
            self._callers[name] = _Caller()
        self._callers[name].requests += 1
        return True

    def due_ms(self, name: str, terms: list[Term]) -> float:
        """Return when to answer a caller's request, given the present terms."""
        caller = self._callers[name]
        return caller.due_ms if caller.told == _summary(terms) else -math.inf

    def answer(self, name: str, terms: list[Term], now_ms: float) -> int:
        """Note an answer, and return for how many milliseconds the next request may be held.

        Args:
            now_ms: Read after the remaining times, so that no sum is before the caller's deadline.
        """
        caller = self._callers[name]
        usable = [one for one in terms if one.remaining_ms > 0]
        hold_ms = min([HOLD_MAX_MS, *(max(HOLD_MIN_MS, one.remaining_ms // ANSWERS_PER_DEADLINE) for one in usable)])
        caller.requests -= 1
        caller.working |= {one.shard: one.term for one in usable}
        caller.told = _summary(terms)
        caller.due_ms = now_ms + hold_ms
        caller.until_ms = max([caller.until_ms, *(now_ms + one.remaining_ms for one in usable)])
        caller.back_by_ms = max(now_ms + RETURN_MS, caller.until_ms if usable else 0)
        return hold_ms

    def hang_up(self, name: str, now_ms: float) -> None:
        """Note that a request has ended without an answer. That proves nothing about the caller's work."""
        caller = self._callers[name]
        caller.requests -= 1
        caller.back_by_ms = now_ms + (RECONNECT_MS if caller.working else 0)

    def release(self, name: str, *, shard: int, term: int, now_ms: float) -> None:
        """Note that a caller's work in a term has ended."""
        if (caller := self._callers.get(name)) is not None and caller.working.get(shard) == term:
            del caller.working[shard]
            if not caller.working:
                caller.until_ms = 0.0
                caller.back_by_ms = min(caller.back_by_ms, now_ms + RETURN_MS)

    def working_until_ms(self, *, shard: int, term: int) -> float:
        """Return until when a caller may work in a term, if nothing else happens."""
        working = (one for one in self._callers.values() if one.working.get(shard) == term)
        return max((one.may_work_until_ms() for one in working), default=-math.inf)

    @property
    def has_unreleased_work(self) -> bool:
        """Whether a caller was given a term, and has not released it."""
        return any(one.working for one in self._callers.values())

    def gone_at_ms(self) -> float:
        """Return when no caller is left if nothing else happens. It is infinite while a request is unanswered."""
        return max((math.inf if one.requests else one.back_by_ms for one in self._callers.values()), default=math.inf)


def _summary(terms: list[Term]) -> list[tuple[int, int, bool]]:
    return [(one.shard, one.term, one.remaining_ms > 0) for one in terms]
