"""Lets a member that was unavailable catch up by copying the values that its peers accepted (protocol, section 5).

Rule 1: a copied value is equivalent to a delayed duplicate of the proposer's Accept, so accepting it is always safe.
        Like any Accept, it increases the promised ballot and starts the lease timer at its full duration (R4, R5). A
        restarted member rejects most copied values, because it treats their ballots as superseded. ``read_repair``
        stores those values instead.
Rule 2: catch-up never blocks other work. It lets the member contribute to majorities again, and refreshes the member's
        view of the leases.
Rule 3: members periodically compare digests or sums of their accepted values. If these differ, the peer's latest
        changes are fetched. If they keep differing, all its values are fetched again, with backoff.
Rule 4: values are fetched in pages ordered by last change, so only new changes are fetched after a reconnect.
Rule 5: these pages cover the registers in memory, of every kind. ``differences`` covers the leases on disk.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.members.comparisons import Comparisons
from leaderlease.node.engine.members.differences import Differences
from leaderlease.paxos.acceptor import SYNC_PAGE_MAX
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import digest
from leaderlease.paxos.messages import Accept, DigestReply, DigestRequest, Release, SyncEntry, SyncPage, SyncRequest

DIGEST_PERIOD_MS: Final = 10_000
"""How often digests are compared with one peer."""
MISMATCHES_BEFORE_SYNC: Final = 2
"""Consecutive digest mismatches before all pages are read again. Normal traffic causes occasional ones."""
MISMATCHES_MAX: Final = 256
"""Upper bound for the mismatch threshold, which doubles after each resync until the digests match."""
PAGE_TIMEOUT_MS: Final = 2_000
"""Timeout after which a page is requested again."""


class CatchUp:
    """Copies accepted values from each peer when the peer connects, and again if their registers differ."""

    def __init__(self, driver: Driver, comparisons: Comparisons) -> None:
        self._driver = driver
        self.differences = Differences(driver, comparisons, self._take, self._on_compared)
        self._request = 0
        self._waiting: dict[int, tuple[str, str]] = {}
        self._behind: set[str] = set(driver.quorum.members - {driver.member})
        self._mismatches: dict[str, int] = {}
        self._patience: dict[str, int] = {}
        self._cursors: dict[str, int] = {}
        self._goals: dict[str, int] = {}
        """Each member's latest change when it sent its first page. Under load, there may never be a last page."""
        self.copied = 0
        driver.ports.call_later(DIGEST_PERIOD_MS, self._compare)

    def is_caught_up(self) -> bool:
        """Return whether this member has caught up with a majority of the members, counting itself, since startup."""
        return self._driver.quorum.is_met(self._driver.quorum.members - self._behind)

    def begin(self) -> None:
        """Reset the catch-up state for a new epoch, whose registers this member has already copied."""
        self._behind.clear()
        self._waiting.clear()
        self._mismatches.clear()
        self._patience.clear()
        self._goals.clear()
        self.differences.begin()
        members = self._driver.quorum.members
        self._cursors = {member: cursor for member, cursor in self._cursors.items() if member in members}

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """Request a member's accepted values when that member connects."""
        if is_up and member in self._driver.quorum.members:
            self._ask(member, "")

    def _ask(self, member: str, after: str) -> None:
        self._request += 1
        request = self._request
        driver = self._driver
        self._waiting[request] = (member, after)
        sync_request = SyncRequest(
            epoch=driver.epoch, request=request, after=after, limit=SYNC_PAGE_MAX, cursor=self._cursors.get(member, 0)
        )
        driver.send(member, sync_request)
        driver.ports.call_later(PAGE_TIMEOUT_MS, lambda: self._ask_again(request))

    def _ask_again(self, request: int) -> None:
        waiting = self._waiting.pop(request, None)
        if waiting is not None and waiting[0] in self._driver.connected:
            member, after = waiting
            self._ask(member, after)

    def on_page(self, origin: str, message: SyncPage) -> None:
        """Apply one page of a peer's accepted values, and request the next page if there is one."""
        waiting = self._waiting.pop(message.request, None)
        if waiting is None or waiting[0] != origin:
            return
        self._driver.vacant.load([entry.key for entry in message.entries], partial(self._take_page, origin, message))

    def _take(self, entries: Sequence[SyncEntry]) -> None:
        driver = self._driver
        for entry in entries:
            register = driver.acceptor.registers.get(entry.key)
            accepted = register.accepted if register is not None else ZERO
            # K6: what was accepted in an earlier epoch is copied as a whole, or not at all.
            if entry.ballot > accepted and entry.ballot.epoch == driver.epoch:
                self.copied += 1
                driver.on_message("", Accept(epoch=driver.epoch, key=entry.key, ballot=entry.ballot, value=entry.value))
            is_known = register is not None and register.is_released and entry.ballot == accepted
            if entry.released and entry.ballot >= accepted and not is_known:
                # This member missed the release too, or has just restarted the timer (S7).
                release = Release(epoch=driver.epoch, key=entry.key, ballot=entry.ballot, digest=digest(entry.value))
                driver.on_message("", release)

    def _take_page(self, origin: str, message: SyncPage) -> None:
        self._take(message.entries)
        self._cursors[origin] = message.cursor
        if message.after or message.cursor < message.last:
            self._ask(origin, message.after)
        if not message.after and message.cursor >= min(message.last, self._goals.setdefault(origin, message.last)):
            self._behind.discard(origin)

    def _compare(self) -> None:
        driver = self._driver
        if driver.is_stopped:
            return
        self._request += 1
        driver.broadcast(DigestRequest(driver.epoch, self._request, self.differences.wants_sums))
        driver.ports.call_later(DIGEST_PERIOD_MS, self._compare)

    def on_digest(self, origin: str, message: DigestReply) -> None:
        """Compare a peer's digest with the local one, or its sums if the digests omit leases."""
        if message.sums:
            self.differences.on_sums(origin, message.sums)
        else:
            self.differences.on_no_sums(origin)
            self._on_compared(origin, message.digest == self._driver.acceptor.digest)

    def _on_compared(self, origin: str, is_equal: bool) -> None:
        if is_equal:
            self._mismatches.pop(origin, None)
            self._patience.pop(origin, None)
            return
        if any(member == origin for member, _ in self._waiting.values()):
            return
        count = self._mismatches[origin] = self._mismatches.get(origin, 0) + 1
        patience = self._patience.get(origin, MISMATCHES_BEFORE_SYNC)
        if count >= patience:
            # Under load digests never agree, and ballots below the ceiling of a restart are refused (R5).
            self._patience[origin] = min(2 * patience, MISMATCHES_MAX)
            self._mismatches[origin] = self._cursors[origin] = 0
        self._ask(origin, "")
