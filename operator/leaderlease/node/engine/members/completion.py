"""Completes the copy of a member's registers with the leases that are only on disk (V3, V4).

- A copy is complete when the sums confirm it. If they do not, twice in a row, the buckets that differ are read. Steps
  of that comparison alternate with pages of changes, so an entry never replaces a newer one.
- The leases that differ stay in memory until the epoch opens. A node whose registers nobody needs avoids that for
  vacant leases: it takes them over at once from one member, its *guide* (V4).
- Such a node compares with the other members only when it equals its guide, so each lease is transferred once.
"""

from collections.abc import Callable, Sequence
from functools import partial

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.members.comparisons import Compared, Comparisons
from leaderlease.paxos.buckets import encode_buckets
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.messages import Copied
from leaderlease.paxos.register import LEASE


class Completion:
    """The search for the leases that one copy lacks.

    Attributes:
        is_doubted: Whether the sums did not confirm the copy when they were last compared.
    """

    def __init__(self, driver: Driver, comparisons: Comparisons, member: str, copy: Copy) -> None:
        self._driver = driver
        self._comparisons = comparisons
        self._member = member
        self._copy = copy
        self.is_doubted = False
        self._buckets = b""
        self._first = ""

    @property
    def wants_sums(self) -> bool:
        """Whether the next page should have the sums of the buckets."""
        return self.is_doubted and not self._first

    def stop(self) -> None:
        """End the search, because the copy is confirmed or starts again."""
        self.is_doubted = False
        self._first = ""

    def doubt(self, sums: bytes) -> bool:
        """Record that the sums do not confirm the copy, and return whether there is a step to take."""
        own = self._driver.acceptor
        if not self._first and (sums or not self._copy.is_partial):
            self._first = LEASE
            self._buckets = encode_buckets(self._copy.reopen(own, sums)) if sums else b""
        self.is_doubted = True
        return bool(self._first)

    def step(self, on_entries: Callable[[Sequence[Copied]], bool]) -> None:
        """Compare the next page. ``on_entries`` gets the entries that differ, and returns whether it has used them."""

        def on_step(compared: Compared | None) -> None:
            if compared is not None and on_entries(compared.entries):
                self._first = compared.end

        if self._buckets:
            self._comparisons.step(self._member, self._buckets, self._first, lambda *_: True, on_step)
        else:
            self._comparisons.step_alone(self._first, partial(_is_missing, self._copy), on_step)


def _is_missing(copy: Copy, key: str) -> bool:
    return not copy.is_partial and key not in copy.entries


def take_over(driver: Driver, entries: Sequence[Copied]) -> None:
    """Make the local vacant leases equal to the guide's ``entries``. None of them may be unloaded."""
    own = driver.acceptor
    missing = []
    for entry in entries:
        key = entry.key
        is_free = own.may_unload(key) if key in own.registers else key.startswith(LEASE)
        if not is_free or own.entry(key) == entry:
            continue
        if entry.value is None:
            missing.append(key)
        elif entry.is_vacant:
            record = own.adopt(entry)
            driver.storage.append(record, lambda: None)
            driver.upcalls.on_adopted(record)
    driver.vacant.discard(missing)
