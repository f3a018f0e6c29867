"""Answers the nodes that copy this member's registers (K3).

- A lease stays in memory until every current reader has been sent its last change. Unloading it would remove it from
  the change log.
- A reader below protocol level 7 compares no sums, so it is also sent every lease on disk. This member remembers how
  far that has come, by the position in the change log that the reader repeats. A reader whose position is unknown
  starts again.
"""

from typing import Final

import msgspec

from leaderlease.node.engine.core.background import SlowJob
from leaderlease.node.engine.core.driver import Driver
from leaderlease.paxos import copies
from leaderlease.paxos.messages import CopyPage, CopyRequest
from leaderlease.paxos.register import LEASE
from leaderlease.wire.codec import MESSAGE_BYTES_MAX

READER_MS: Final = 3_000
"""How long a node counts as a reader after its last request."""


class _Reader:
    """A node that copies registers.

    Attributes:
        after: The position in the change log up to which it has everything.
        epoch: The epoch that it waits to open, or 0.
        next_keys: For its last two positions, the key from which it lacks the leases on disk; empty if it has all.
    """

    __slots__ = ("after", "epoch", "next_keys", "until_ms")

    def __init__(self) -> None:
        self.after = self.epoch = self.until_ms = 0
        self.next_keys: dict[int, str] = {}


class CopySource:
    """Sends pages of this member's registers to the nodes that request them."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._readers: dict[str, _Reader] = {}

    def needs(self, key: str) -> bool:
        """Return whether a register has a change that a reader has not been sent yet."""
        if not self._readers:
            return False
        latest = self._driver.acceptor.changes.latest(key)
        return any(reader.after < latest for reader in self._current().values())

    def is_awaited(self) -> bool:
        """Return whether a member is copying from this one in order to open the epoch in which this one votes."""
        return any(reader.epoch == self._driver.acceptor.epoch for reader in self._current().values())

    def on_request(self, origin: str, message: CopyRequest) -> None:
        """Answer with the next page."""
        driver = self._driver
        reader = self._current().setdefault(origin, _Reader())
        first = ""
        if message.wants_sums is None and driver.acceptor.is_partial:
            if message.after < driver.acceptor.changes.first or message.after not in reader.next_keys:
                message = msgspec.structs.replace(message, after=0)
            first = reader.next_keys.get(message.after, LEASE)
        reader.after = message.after
        reader.epoch = message.epoch
        reader.until_ms = driver.ports.now_ms() + READER_MS
        if first:
            driver.background.run_slowly(self._send_with_leases_on_disk(origin, reader, message, first))
        else:
            self._send(origin, reader, message, copies.copy_page(driver.acceptor, message, driver.ports.now_ms()))

    def _send_with_leases_on_disk(self, origin: str, reader: _Reader, message: CopyRequest, first: str) -> SlowJob:
        driver = self._driver
        on_disk = yield from driver.vacant.page(first)
        if self._current().get(origin) is not reader or reader.after != message.after:
            return
        changes = driver.acceptor.changes
        changes.skip()
        page = copies.copy_page(driver.acceptor, message, driver.ports.now_ms(), may_end=False)
        # The change log has all leases that are not vacant.
        more = [entry for entry in driver.vacant.entries(on_disk, bool) if entry.is_vacant]
        fits = not page.entries or len(page.entries) + len(more) <= copies.COPY_PAGE_MAX
        if page.is_from_start:
            first = following = LEASE
        elif page.after == changes.last and fits:
            page = msgspec.structs.replace(page, entries=(*page.entries, *more))
            following = on_disk.end
        else:
            following = first
        self._send(origin, reader, message, page, (first, following))

    def _send(
        self, origin: str, reader: _Reader, message: CopyRequest, page: CopyPage, keys: tuple[str, str] = ("", "")
    ) -> None:
        reader.next_keys = {} if page.is_from_start else {message.after: keys[0]}
        reader.next_keys[page.after] = keys[1]
        self._driver.reply(origin, self._within_frame(page))

    def _within_frame(self, page: CopyPage) -> CopyPage:
        """Leave the timers of other leases to the next page, if long keys make this one too large for a frame."""
        timers = page.timers
        if timers is None or not timers.keys or len(msgspec.msgpack.encode(page)) <= MESSAGE_BYTES_MAX:
            return page
        own = sum(entry.key in self._driver.acceptor.guarded for entry in page.entries)
        fewer = msgspec.structs.replace(
            timers,
            keys=timers.keys[:own],
            remaining_ms=timers.remaining_ms[:own],
            below=timers.below + len(timers.keys) - own,
        )
        return msgspec.structs.replace(page, timers=fewer)

    def _current(self) -> dict[str, _Reader]:
        now_ms = self._driver.ports.now_ms()
        self._readers = {origin: reader for origin, reader in self._readers.items() if reader.until_ms > now_ms}
        return self._readers
