"""Pure functions that transfer lease timers from one epoch to the next (F10).

- A reported remaining time is valid only if the source member had already stopped voting in the old epoch, or was
  voting in the new epoch. Until then, a renewal can still extend the timer.
- Every majority includes a member that runs a timer for the current holder. The longest time reported by any one
  majority that has stopped voting therefore covers the holder's validity period.
- Times are not adjusted for clock drift. The holder's validity period already allows for the fastest clock over the
  full duration, so it does not matter which member's clock measures which part. An extra margin would accumulate with
  every epoch change.

Restarting every timer instead would let frequent compactions prevent all expiry.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from leaderlease.paxos.messages import Copied, Timers
from leaderlease.paxos.register import NEVER
from leaderlease.paxos.table import RegisterTable

TIMERS_PAGE_MAX: Final = 2_048
"""Maximum number of timers in one ``CopyPage``, including the timers for the page's own entries.

Even with the longest lease names, the page still fits in one frame.
"""
UNREAD: Final = 1 << 31
"""The initial cursor for reading a member's timers. It is higher than any index, because timers are read backwards."""
NO_TIMERS: Final = Timers((), (), UNREAD, is_first=False)
"""The timers of a page from a member whose times are not wanted, or not valid yet."""


def report(table: RegisterTable, entries: Sequence[Copied], below: int, now_ms: int, *, is_end: bool) -> Timers:
    """Return the lease timers to send in a ``CopyPage`` that contains ``entries``.

    The last page also includes the next batch of timers with an index lower than ``below``. Indexes refer to
    ``table.guarded``, which is read backwards. A lease's index can only decrease, so no lease is missed. A lease that
    is added later is recorded as a change and sent as an entry.
    """
    keys = [entry.key for entry in entries if entry.key in table.guarded]
    is_first = is_end and below == UNREAD
    if is_end:
        top = max(0, min(below, len(table.guarded)))
        below = max(0, top - TIMERS_PAGE_MAX + len(keys))
        keys += islice(table.guarded, below, top)
    registers = table.registers
    # ``Register.remaining_ms`` would also read each value, which slows this down while nothing is renewed.
    ends_ms = [registers[key].expires_ms for key in keys]
    remaining_ms = [end_ms - now_ms if now_ms < end_ms < NEVER else 0 for end_ms in ends_ms]
    return Timers(tuple(keys), tuple(remaining_ms), below, is_first)


class Reported:
    """The lease timers received from one member while its registers are being copied.

    Only reports since that member last restarted, stopped voting or entered an epoch are included.

    Attributes:
        ends_ms: The expiry time for each lease. Once ``below`` is 0, an unlisted lease has no timer at the source.
        below: The index below which the source's timers have not been read yet.
    """

    def __init__(self) -> None:
        self.ends_ms: dict[str, int] = {}
        self.below = UNREAD

    def take(self, timers: Timers, entries: Sequence[Copied], since_ms: int) -> None:
        """Record the timers from one ``CopyPage``, treating their remaining times as relative to ``since_ms``."""
        for entry in entries:
            self.ends_ms.pop(entry.key, None)
        # Rounded up: a clock read in whole milliseconds may be one behind.
        ends_ms = [left_ms and since_ms + left_ms + 1 for left_ms in timers.remaining_ms]
        self.ends_ms.update(zip(timers.keys, ends_ms, strict=False))
        # Ignore the position of a page that continues an earlier scan: this scan needs its own first page.
        if timers.is_first or self.below != UNREAD:
            self.below = timers.below
