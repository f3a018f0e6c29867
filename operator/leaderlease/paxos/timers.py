"""Carries the timers of leases from one epoch into the next (F10). Pure.

Rule 1: a time counts only if its source was sealed, or open in the new epoch, when it reported it. Before that, a
        renewal may still extend it.
Rule 2: a holder has a running timer at one member of every majority. So the longest time within any one majority of
        sealed members covers it.
Rule 3: times are passed on unscaled. A holder's validity allows for the fastest clock during the whole duration, so it
        does not matter which members' clocks count the parts. A surcharge would grow with every change.
Rule 4: a source of an earlier version reports no time. Each lease that is not vacant there counts as a whole duration.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from leaderlease.paxos.messages import Copied, Timers
from leaderlease.paxos.register import NEVER
from leaderlease.paxos.table import Table

TIMERS_PAGE_MAX: Final = 2_048
"""Timers in one page of a copy, including those of its entries. With the longest names, the page still fits a frame."""
UNREAD: Final = 1 << 31
"""The position above all timers, where a reader begins."""


def report(table: Table, entries: Sequence[Copied], below: int, now_ms: int, *, is_end: bool) -> Timers:
    """Return the timers of a page's entries. The last page also gets the next timers below a position.

    Positions are those of ``table.guarded``, read from its end. A lease only moves down there, so none is missed. One
    that is added later is a change, and comes as an entry.
    """
    keys = [entry.key for entry in entries if entry.key in table.guarded]
    is_first = is_end and below == UNREAD
    if is_end:
        top = max(0, min(below, len(table.guarded)))
        below = max(0, top - TIMERS_PAGE_MAX + len(keys))
        keys += islice(table.guarded, below, top)
    registers = table.registers
    return Timers(tuple(keys), tuple([registers[key].remaining_ms(now_ms) or 0 for key in keys]), below, is_first)


class Reported:
    """The timers that one source has reported since it last sealed, opened or started.

    Attributes:
        ends_ms: When each timer ends. Once ``below`` is 0, a lease that is not listed has no timer at the source.
        below: The position below which the timers are still unread.
    """

    def __init__(self) -> None:
        self.ends_ms: dict[str, int] = {}
        self.below = UNREAD

    def take(self, timers: Timers, entries: Sequence[Copied], since_ms: int) -> None:
        """Add the timers of a page, counted from ``since_ms``."""
        for entry in entries:
            self.ends_ms.pop(entry.key, None)
        # Rounded up: a clock read in whole milliseconds may be one behind.
        ends_ms = [left_ms and since_ms + left_ms + 1 for left_ms in timers.remaining_ms]
        self.ends_ms.update(zip(timers.keys, ends_ms, strict=False))
        # A page that continues an earlier reading cannot begin this one.
        if timers.is_first or self.below != UNREAD:
            self.below = timers.below


def end_at(reported: Reported | None, entry: Copied) -> int:
    """Return when the timer of an entry ends at its source; ``NEVER`` stands for a whole duration (rule 4)."""
    if reported is None:
        return 0 if entry.is_vacant else NEVER
    return reported.ends_ms.get(entry.key, 0)
