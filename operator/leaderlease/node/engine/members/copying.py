"""Keeps copies of the other members' registers, from which this node opens the next epoch (K3).

- Copying is incremental, so copying in advance shortens the switch between epochs.
- When copying in advance, a node waits between pages of registers so that keepalives are answered in time. The delay is
  longer on a busy node.
- News about a member does not repeat a request that it has yet to answer. Each answer may carry thousands of timers,
  and nothing is renewed until they have all been read.
"""

import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

from leaderlease.node.engine.core.driver import PER_BOOT_BITS, Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.members.comparisons import STEP_TIMEOUT_MS, Comparisons
from leaderlease.node.engine.members.completion import Completion, take_over
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.messages import Copied, CopyPage
from leaderlease.paxos.reconfiguration import is_superseded
from leaderlease.paxos.register import Garbage

LOOK_MS: Final = 100
"""How often a node polls for changes while it keeps its copy up to date."""
PAGE_TIMEOUT_MS: Final = 1_000
"""Timeout after which a page is requested again."""
FOLLOW_MS: Final = 10_000
"""How long a member keeps copying registers after the last ``FollowRequest``."""
CLOSE_MS: Final = 1_000
"""A node counts as caught up if it had a complete copy of the registers at most this long ago."""
LEARNER_REST_FACTOR: Final = 20
MEMBER_REST_FACTOR: Final = 2
"""Delay after each page of registers, as a multiple of the time taken to fetch the page.

Members copy registers only while a client is waiting for a membership change.
"""
REST_MAX_MS: Final = 100
COMPARED_PER_TURN: Final = 2_048
"""Number of local registers compared with a copy per event loop iteration."""


def share_of_data(copied: int, registers: int) -> str:
    """Return how much a learner has copied, in words for a message."""
    if not registers:
        return "no data yet"
    return "all data" if copied >= registers else f"{100 * copied // registers} % of the data"


class NodeState(Protocol):
    """What copying must know about this node's place in the quorum. See ``Membership``."""

    known: Configuration
    opening: Configuration | None

    @property
    def is_learner(self) -> bool:
        """Whether this node has never been a voting member."""

    @property
    def is_member(self) -> bool:
        """Whether this node is in the latest configuration."""

    @property
    def is_behind(self) -> bool:
        """Whether this node is in the latest configuration, but does not vote in it yet."""


class _Followed:
    """The registers copied so far from one peer, and the state of the latest request to that peer.

    Attributes:
        awaited_epoch: The epoch that the request names, or 0 once it has been answered.
        has_moved: Whether the peer has closed or opened an epoch since the request, so that the answer may be outdated.
    """

    def __init__(self, driver: Driver, comparisons: Comparisons, member: str) -> None:
        self.copy = Copy()
        self.completion = Completion(driver, comparisons, member, self.copy)
        self.request = self.asked_ms = self.awaited_epoch = 0
        self.has_moved = False
        self.ended_ms = -math.inf
        self.ended_request = 0
        self.is_compared = False
        self.timer: Timer | None = None


class Copying:
    """Requests pages of registers from the other members, and keeps a copy for each.

    Args:
        free: Takes the containers of a copy that is no longer needed.
        on_copied: Called whenever a copy is found to be complete.
    """

    def __init__(
        self,
        driver: Driver,
        comparisons: Comparisons,
        node: NodeState,
        *,
        free: Callable[[Garbage], None],
        on_copied: Callable[[], None],
    ) -> None:
        self._driver = driver
        self._comparisons = comparisons
        self._node = node
        self._free = free
        self._on_copied = on_copied
        self._followed: dict[str, _Followed] = {}
        self._follow_until_ms = 0
        self._request = driver.proposer.incarnation << PER_BOOT_BITS

    def follow_in_advance(self) -> None:
        """Keep the copies up to date for ``FOLLOW_MS``, because a change of members is about to be proposed."""
        self._follow_until_ms = self._driver.ports.now_ms() + FOLLOW_MS
        self.follow()

    def end(self) -> None:
        """Stop copying in advance, and discard all copies, because the epoch has opened."""
        self._follow_until_ms = 0
        self.unfollow_all()

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """If this node is behind, request the registers of a peer that connects."""
        node = self._node
        if is_up and (node.is_behind or node.is_learner):
            self.ask(member)
        elif member in self._followed and node.is_learner and not node.is_behind and self._driver.acceptor.is_partial:
            # Every lease that this node takes over from the others would differ from that copy, and stay in memory.
            self._unfollow(member)

    def on_moved(self, member: str) -> None:
        """Request the registers of a peer that may have closed its epoch, or opened the one that this node awaits."""
        followed = self._followed.get(member)
        if followed is not None and followed.awaited_epoch == self._node.known.epoch:
            followed.has_moved = True
        else:
            self.ask(member)

    def confirmed(self) -> dict[str, Copy]:
        """Return the copies that are complete now, by member."""
        # Skip copies that have not been compared yet: comparing them now would lengthen the pause.
        copies = {member: one.copy for member, one in self._followed.items() if one.is_compared}
        own = self._driver.acceptor
        # V3: the local registers may have changed since the sums confirmed a copy.
        return {member: copy for member, copy in copies.items() if copy.compare(own) and copy.is_confirmed(own)}

    def progress(self) -> tuple[int, int]:
        """Return the number of registers copied and the total to copy, for the peer that has the most registers."""
        most = max(self._followed.values(), key=lambda one: one.copy.registers, default=None)
        if most is None:
            return 0, 0
        return most.copy.count(self._driver.acceptor, is_complete=most.is_compared), most.copy.registers

    def is_close(self) -> bool:
        """Return whether this node was fully caught up with a majority a moment ago."""
        driver = self._driver
        since_ms = driver.ports.now_ms() - driver.trips.for_all(CLOSE_MS, trips=3)
        close = {member for member, one in self._followed.items() if one.ended_ms >= since_ms}
        return self._node.known.quorum().is_met(close if self._node.is_learner else close | {driver.member})

    @property
    def last_request(self) -> int:
        """The number of this node's latest request for a page of registers."""
        return self._request

    def has_copied_since(self, request: int) -> bool:
        """Return whether this node has everything that a majority had stored when ``request`` was its latest."""
        copied = {member for member, one in self._followed.items() if one.ended_request > request}
        return self._node.known.quorum().is_met(copied if self._node.is_learner else copied | {self._driver.member})

    def highest_term(self) -> int:
        """Return the highest term of any lease that this node has stored or copied."""
        copied = (one.copy.highest_differing_term() for one in self._followed.values())
        return max([self._driver.acceptor.term_max, *copied])

    def _is_following(self) -> bool:
        return self._node.is_behind or self._node.is_learner or self._driver.ports.now_ms() < self._follow_until_ms

    def follow(self) -> None:
        """If this node is copying registers, request updates from the current and the previous members."""
        if self._is_following():
            for member in (*self._node.known.members, *self._node.known.before):
                if member.uuid != self._driver.member:
                    self.ask(member.uuid, is_hasty=False)

    def ask(self, member: str, *, is_hasty: bool = True) -> None:
        """Request the next page of changed registers from ``member``.

        If ``is_hasty`` is false, do nothing when a request is already pending or scheduled.
        """
        driver = self._driver
        if member not in self._followed:
            self._followed[member] = _Followed(driver, self._comparisons, member)
        followed = self._followed[member]
        if (followed.timer is not None and not is_hasty) or driver.is_stopped:
            return
        self._request += 1
        followed.request = self._request
        followed.asked_ms = driver.ports.now_ms()
        followed.has_moved = False
        self._again_in(member, followed, driver.trips.for_one(member, PAGE_TIMEOUT_MS, trips=4))
        if member in driver.reachable:
            epoch = followed.awaited_epoch = self._node.known.epoch if self._node.is_behind else 0
            driver.send(member, followed.copy.request(self._request, epoch, wants_sums=followed.completion.wants_sums))

    def _again_in(self, member: str, followed: _Followed, delay_ms: float) -> None:
        def again() -> None:
            followed.timer = None
            if self._is_following():
                self.ask(member)
            else:
                self._unfollow(member)

        if followed.timer is not None:
            followed.timer.cancel()
        followed.timer = self._driver.ports.call_later(delay_ms, again)

    def _unfollow(self, member: str) -> None:
        followed = self._followed.pop(member)
        if followed.timer is not None:
            followed.timer.cancel()
        self._free([followed.copy.entries, followed.copy.differing])

    def unfollow_all(self) -> None:
        """Discard all copies."""
        for member in list(self._followed):
            self._unfollow(member)

    def on_page(self, origin: str, message: CopyPage) -> None:
        """Store a page of registers received from a peer."""
        self._driver.vacant.load([entry.key for entry in message.entries], partial(self._take_page, origin, message))

    def _take_page(self, origin: str, message: CopyPage) -> None:
        followed = self._followed.get(origin)
        if followed is None or followed.request != message.request:
            return
        followed.awaited_epoch = 0
        own = self._driver.acceptor
        followed.copy.take(message, own, self._driver.ports.now_ms())
        self._take_over(origin, message.entries)
        is_compared = message.is_end and followed.copy.compare(own, COMPARED_PER_TURN)
        is_confirmed = followed.copy.is_confirmed(own, COMPARED_PER_TURN) if is_compared else None
        followed.is_compared = bool(is_confirmed)
        if is_confirmed or message.is_from_start:
            followed.completion.stop()
        if is_confirmed is False:
            self._complete(origin, followed, message)
            return
        if not followed.is_compared:
            if self._node.is_behind or not (followed.copy.is_first_pass or message.is_end):
                self.ask(origin)
            else:
                took_ms = self._driver.ports.now_ms() - followed.asked_ms
                factor = MEMBER_REST_FACTOR if self._node.is_member else LEARNER_REST_FACTOR
                self._again_in(origin, followed, min(REST_MAX_MS, factor * took_ms))
            return
        followed.ended_ms = self._driver.ports.now_ms()
        followed.ended_request = message.request
        if self._node.is_behind and followed.copy.lacks_timers(self._node.known.epoch):
            self.ask(origin)
            return
        self._again_in(origin, followed, 0 if followed.has_moved else LOOK_MS)
        self._on_copied()

    def _complete(self, member: str, followed: _Followed, page: CopyPage) -> None:
        """Look for the leases that a copy lacks, because the sums have not confirmed it (V3)."""
        guide = self._guide()
        follows_guide = guide is not None and guide != member and not self._followed[guide].is_compared
        if follows_guide or (page.is_compacting and not self._node.is_behind):
            self._again_in(member, followed, LOOK_MS)
            return
        if not followed.completion.doubt(page.sums):
            self._again_in(member, followed, 0 if self._node.is_behind else LOOK_MS)
            return

        def on_entries(entries: Sequence[Copied]) -> bool:
            if self._followed.get(member) is not followed or followed.request != page.request:
                return False
            self._take_over(member, entries)
            for entry in entries:
                followed.copy.put(entry, self._driver.acceptor)
            self._again_in(member, followed, 0)
            return True

        self._again_in(member, followed, STEP_TIMEOUT_MS)
        followed.completion.step(on_entries)

    def _guide(self) -> str | None:
        """Return the member whose vacant leases this node writes to its own disk as they arrive (V4).

        Return None if all leases are in memory, or if this node's own values may still be needed.
        """
        driver = self._driver
        copies = {member: one.copy for member, one in self._followed.items()}
        is_needed = driver.acceptor.is_partial or any(copy.is_partial for copy in copies.values())
        is_allowed = (
            is_superseded(driver.acceptor, driver.member, self._node.known, copies) and self._node.opening is None
        )
        ready = [member for member, copy in copies.items() if copy.epoch and member in driver.reachable]
        if not (is_needed and is_allowed):
            return None
        return min(ready, key=lambda member: (-copies[member].epoch, member), default=None)

    def _take_over(self, member: str, entries: Sequence[Copied]) -> None:
        if entries and member == self._guide():
            take_over(self._driver, entries)

    def needs(self, key: str) -> bool:
        """Return whether a vacant lease must stay in memory, because a copy uses it."""
        return any(one.copy.needs(key, self._driver.acceptor) for one in self._followed.values())

    def on_unloaded(self, key: str) -> None:
        """Tell the copies that a local register is now only on disk."""
        for one in self._followed.values():
            one.copy.on_unloaded(key)

    def on_discarded(self, key: str) -> None:
        """Tell the copies that a local register was deleted."""
        for one in self._followed.values():
            one.copy.on_discarded(key, self._driver.acceptor)
