"""Catch-up: a member that was unavailable copies what the others have accepted (protocol, section 5).

Rule 1: a copy is a late duplicate of the proposer's own Accept, with the same ballot and value, so accepting it is
        always safe. It raises the promise and starts a full timer, as any Accept does (R4, R5). A restarted member has
        to refuse most copies; ``read_repair`` stores those.
Rule 2: nothing waits for it. It makes the member useful for majorities again, and its own view current.
Rule 3: members compare digests regularly. If these differ for long, the pages are read again, with growing pauses.
Rule 4: pages come in the order of last change, so after a reconnect only the changes since are read.
"""

from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.paxos.acceptor import SYNC_PAGE_MAX
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import digest
from leaderlease.paxos.messages import Accept, DigestReply, DigestRequest, Release, SyncPage, SyncRequest

DIGEST_PERIOD_MS: Final = 10_000
"""How often digests are compared with one peer."""
MISMATCHES_BEFORE_SYNC: Final = 2
"""Consecutive digest mismatches before pages are read. Normal traffic causes occasional ones."""
MISMATCHES_MAX: Final = 256
"""Upper bound of that number, which doubles after each read until the digests agree."""
PAGE_TIMEOUT_MS: Final = 2_000
"""Timeout after which a page is requested again."""


class CatchUp:
    """Copies from each peer once when it comes up, and again where digests keep differing."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._request = 0
        self._waiting: dict[int, tuple[str, str]] = {}
        self._behind: set[str] = set(driver.quorum.members - {driver.member})
        self._mismatches: dict[str, int] = {}
        self._patience: dict[str, int] = {}
        self._cursors: dict[str, int] = {}
        self._goals: dict[str, int] = {}
        """The latest change of each member at its first page: under load, the pages may never end."""
        self.copied = 0
        driver.ports.call_later(DIGEST_PERIOD_MS, self._compare)

    def is_caught_up(self) -> bool:
        """Return whether this member has copied what a majority, itself included, had accepted at its start."""
        return self._driver.quorum.is_met(self._driver.quorum.members - self._behind)

    def begin(self) -> None:
        """Begin a new epoch, for which this member has already copied everything it needs."""
        self._behind.clear()
        self._waiting.clear()
        self._mismatches.clear()
        self._patience.clear()
        self._goals.clear()
        members = self._driver.quorum.members
        self._cursors = {member: cursor for member, cursor in self._cursors.items() if member in members}

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """Ask a member that has reconnected for its data."""
        if is_up and member in self._driver.quorum.members:
            self._ask(member, "")

    def _ask(self, member: str, after: str) -> None:
        self._request += 1
        request, driver = self._request, self._driver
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
        """Copy a page of what another member accepted."""
        waiting = self._waiting.pop(message.request, None)
        if waiting is None or waiting[0] != origin:
            return
        driver = self._driver
        for entry in message.entries:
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
        driver.broadcast(DigestRequest(driver.epoch, self._request))
        driver.ports.call_later(DIGEST_PERIOD_MS, self._compare)

    def on_digest(self, origin: str, message: DigestReply) -> None:
        """Compare this member's digest with that of another one."""
        if message.digest == self._driver.acceptor.digest:
            self._mismatches.pop(origin, None)
            self._patience.pop(origin, None)
            return
        count = self._mismatches[origin] = self._mismatches.get(origin, 0) + 1
        patience = self._patience.get(origin, MISMATCHES_BEFORE_SYNC)
        if count >= patience:
            # Under load digests never agree, and ballots below the ceiling of a restart are refused (R5).
            self._patience[origin] = min(2 * patience, MISMATCHES_MAX)
            self._mismatches[origin] = self._cursors[origin] = 0
            self._ask(origin, "")
