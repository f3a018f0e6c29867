"""Moves a node from one membership epoch to the next (protocol, section 6; K2 to K5, K8).

The node stops voting in the old epoch ("seals" it), copies the registers from its peers, and then starts voting in the
new epoch ("opens" it).

Rule 1: an epoch ends only when a new configuration is chosen. A node learns of the new configuration from the proposer,
        from a majority read, or from a former member.
Rule 2: copying is incremental, so copying in advance shortens the switch between epochs.
Rule 3: no member waits indefinitely. A lagging member copies from the members that have already opened the epoch.
Rule 4: any message about a change may be lost, so connected nodes compare their epochs regularly.
Rule 5: when copying in advance, a node waits between pages of registers so that keepalives are answered in time. The
        delay is longer on a busy node.
Rule 6: if the source members disagree about a lease's remaining time, the node waits briefly for the other members,
        which may report a shorter time.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from leaderlease.node.engine.core.driver import PER_BOOT_BITS, Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.members.compaction import Compaction
from leaderlease.node.engine.members.comparisons import STEP_TIMEOUT_MS, Comparisons
from leaderlease.node.engine.members.completion import Completion, take_over
from leaderlease.node.engine.members.source import CopySource
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, read_configuration
from leaderlease.paxos.messages import (
    Accept,
    Chosen,
    Copied,
    CopyPage,
    CopyRequest,
    Following,
    FollowRequest,
    Moved,
    Peek,
    Prepare,
    Release,
    Renew,
)
from leaderlease.paxos.proposer import Attempt, Write
from leaderlease.paxos.reconfiguration import DISPUTE_MS, Plan, is_superseded, own_state, plan, sources, to_write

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
"""Delay after each page of registers, as a multiple of the time taken to fetch the page (rule 5).

Members copy registers only while a client is waiting for a membership change.
"""
REST_MAX_MS: Final = 100
POSTPONED_MAX: Final = 4_096
"""Maximum number of messages for the next epoch that are queued until this member opens it."""
COMPARED_PER_TURN: Final = 2_048
"""Number of local registers compared with a copy per event loop iteration."""
CHECK_MS: Final = 2_000
"""How often a member checks whether it has missed the choice of the next configuration (K2)."""


class _Followed:
    """The registers copied so far from one peer, and the state of the latest request to that peer."""

    __slots__ = ("asked_ms", "completion", "copy", "ended_ms", "ended_request", "is_compared", "request", "timer")

    def __init__(self, driver: Driver, comparisons: Comparisons, member: str) -> None:
        self.copy = Copy()
        self.completion = Completion(driver, comparisons, member, self.copy)
        self.request = self.asked_ms = 0
        self.ended_ms = -CLOSE_MS
        self.ended_request = 0
        self.is_compared = False
        self.timer: Timer | None = None


class Membership:
    """Tracks the latest known configuration, and moves this node into that configuration's epoch.

    Attributes:
        known: The latest chosen configuration.
        on_known: Called with each new configuration, so that the node can connect to its members.
        on_opened: Called with a configuration when this node starts voting in it.
    """

    def __init__(self, driver: Driver, reads: Reads, comparisons: Comparisons) -> None:
        self._driver = driver
        self._reads = reads
        self._comparisons = comparisons
        self._source = CopySource(driver)
        self.compaction = Compaction(driver, self._source.is_awaited)
        self.known = driver.acceptor.next or driver.configuration
        self.on_known: list[Callable[[Configuration], None]] = []
        self.on_opened: list[Callable[[Configuration], None]] = []
        self._followed: dict[str, _Followed] = {}
        self._follow_until_ms = 0
        self._request = driver.proposer.incarnation << PER_BOOT_BITS
        self._postponed: list[tuple[str, Any]] = []
        self._told: dict[str, int] = {}
        self._opening: Configuration | None = None
        self._disputed: tuple[int, int] = (0, 0)
        """The epoch for which this node has waited for more sources, and until when (rule 6)."""
        driver.ports.call_later(CHECK_MS, self._check)
        if self.is_behind or self.is_learner:
            driver.ports.call_soon(self._follow)
            # A sole member copies from itself, so no incoming page would trigger this call.
            driver.ports.call_soon(self._try_to_open)

    @property
    def is_learner(self) -> bool:
        """Return whether this node is still joining and has never been a voting member."""
        return self._driver.acceptor.epoch == 0

    @property
    def is_member(self) -> bool:
        """Return whether this node is in the latest configuration."""
        return self.known.member(self._driver.member) is not None

    @property
    def is_behind(self) -> bool:
        """Return whether this node belongs to the latest configuration but has not started voting in it yet."""
        return self.is_member and self.known.epoch > self._driver.acceptor.epoch

    # --- sealing ---------------------------------------------------------------------------------------------

    def learn(self, configuration: Configuration) -> None:
        """Record a newly chosen configuration, stop voting in the previous epoch, and notify the peers (K2)."""
        driver = self._driver
        if configuration.cluster != self.known.cluster or configuration.epoch <= self.known.epoch:
            return
        self.known = configuration
        for call in self.on_known:
            call(configuration)
        if driver.acceptor.spared is not None:
            # V3: a copy has not noticed what the compaction dropped, so the sums might never confirm it.
            self._unfollow_all()
        driver.seal(configuration)
        self._tell_all()
        self._follow()

    def on_moved(self, origin: str, message: Moved) -> None:
        """Record a new configuration reported by a peer, and request the peer's registers if this node needs them.

        A peer is a valid source of registers once it has stopped voting in the old epoch or entered the new epoch.
        """
        self.learn(message.configuration)
        if self.is_behind and message.configuration.epoch == self.known.epoch:
            self._ask(origin)

    def on_sealed(self) -> None:
        """Notify the peers that this member has stopped voting in the old epoch, so its registers can be copied."""
        self._tell_all()
        self._try_to_open()

    def on_behind(self, origin: str) -> None:
        """Send the latest configuration, once, to a node that made a request in an outdated epoch (K8)."""
        if origin and self._told.get(origin, 0) < self.known.epoch:
            self._told[origin] = self.known.epoch
            self._driver.reply(origin, Moved(self.known))

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """Handle a peer connecting or disconnecting. If this node is behind, request a connecting peer's registers.

        Either node may have missed an epoch change while they were disconnected.
        """
        self._told.pop(member, None)
        if is_up and (self.is_behind or self.is_learner):
            self._ask(member)
        elif member in self._followed and self.is_learner and not self.is_behind and self._driver.acceptor.is_partial:
            # Every lease that this node takes over from the others would differ from that copy, and stay in memory.
            self._unfollow(member)

    def _tell_all(self) -> None:
        for member in sorted(self._driver.reachable):
            self._driver.send(member, Moved(self.known))

    def _check(self) -> None:
        """Periodically check whether a new configuration was chosen without this node being notified.

        If the proposer crashed, the acceptors may not know that its proposal was chosen.
        """
        driver = self._driver
        if driver.is_stopped:
            return
        self._compare_epochs()
        register = driver.acceptor.registers.get(MEMBER_KEY)
        value = register.value if register is not None else None
        if driver.acceptor.next is None and value is not None and value.term > self.known.epoch:
            self._reads.read(MEMBER_KEY, self._on_read)
        driver.ports.call_later(CHECK_MS, self._check)

    def _compare_epochs(self) -> None:
        """Send the configuration to nodes in an earlier epoch, and query nodes in a later one (rule 4)."""
        self._told.clear()
        for node, epoch in self._driver.epochs.items():
            if epoch > self.known.epoch:
                self._ask(node, is_hasty=False)
            elif epoch not in (0, self.known.epoch):
                self._driver.send(node, Moved(self.known))

    def _on_read(self, reading: Reading) -> None:
        value = reading.value
        if value is None or value.term <= self.known.epoch:
            return
        if reading.state is ReadState.CHOSEN:
            self.learn(read_configuration(value))
        elif reading.state is ReadState.IN_TRANSITION:
            self.propose(value.body, lambda _: None)

    def propose(self, body: bytes, on_end: Callable[[Configuration | None], None]) -> None:
        """Propose a configuration, or complete another node's proposal for the next epoch (K1).

        ``on_end`` gets the chosen configuration, or None if the outcome is unknown.
        """
        driver = self._driver

        def end(attempt: Attempt) -> None:
            chosen = None
            if attempt.outcome is not None and attempt.outcome.is_chosen and attempt.decision is not None:
                chosen = read_configuration(attempt.decision.value)
                self.learn(chosen)
            on_end(chosen)

        if MEMBER_KEY in driver.attempts or not driver.is_quorum_connected() or driver.acceptor.next is not None:
            on_end(None)
        else:
            driver.start(MEMBER_KEY, nonce="", intent=Write(body, self.known.epoch), on_end=end)

    # --- copying ---------------------------------------------------------------------------------------------

    def on_follow(self, origin: str, message: FollowRequest) -> None:
        """Start copying registers ahead of a membership change, if requested, and reply with the current progress."""
        driver = self._driver
        if message.is_report_only and driver.acceptor.next is not None:
            # The sender's epoch has ended, and must not be mistaken for the current one.
            self.on_behind(origin)
            return
        to_check = self.compaction.to_check
        # The next change waits for a running compaction, because finishing it would restart every copy.
        if not message.is_report_only and not to_check:
            self._follow_until_ms = driver.ports.now_ms() + FOLLOW_MS
            self._follow()
        is_close = self.is_close() and not to_check
        epoch = driver.acceptor.epoch
        reaches = tuple(sorted(driver.reachable))
        copied, registers = self.progress()
        following = Following(
            request=message.request,
            epoch=epoch,
            is_close=is_close,
            copied=copied,
            registers=registers,
            to_check=to_check,
            reaches=reaches,
        )
        driver.reply(origin, following)

    def progress(self) -> tuple[int, int]:
        """Return the number of registers copied and the total to copy, for the peer that has the most registers."""
        most = max(self._followed.values(), key=lambda one: one.copy.registers, default=None)
        if most is None:
            return 0, 0
        return most.copy.count(self._driver.acceptor, is_complete=most.is_compared), most.copy.registers

    def is_close(self) -> bool:
        """Return whether this node was fully caught up with a majority within the last ``CLOSE_MS``."""
        driver = self._driver
        since_ms = driver.ports.now_ms() - CLOSE_MS
        close = {member for member, one in self._followed.items() if one.ended_ms >= since_ms}
        return self.known.quorum().is_met(close if self.is_learner else close | {driver.member})

    @property
    def last_request(self) -> int:
        """The number of this node's latest request for a page of registers."""
        return self._request

    def has_copied_since(self, request: int) -> bool:
        """Return whether this node has everything that a majority had stored when ``request`` was its latest."""
        copied = {member for member, one in self._followed.items() if one.ended_request > request}
        return self.known.quorum().is_met(copied if self.is_learner else copied | {self._driver.member})

    def highest_term(self) -> int:
        """Return the highest term of any lease that this node has stored or copied."""
        copied = (one.copy.highest_differing_term() for one in self._followed.values())
        return max([self._driver.acceptor.term_max, *copied])

    def _is_following(self) -> bool:
        return self.is_behind or self.is_learner or self._driver.ports.now_ms() < self._follow_until_ms

    def _follow(self) -> None:
        """If this node is copying registers, request updates from the current and the previous members."""
        if self._is_following():
            for member in (*self.known.members, *self.known.before):
                if member.uuid != self._driver.member:
                    self._ask(member.uuid, is_hasty=False)

    def _ask(self, member: str, *, is_hasty: bool = True) -> None:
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
        self._again_in(member, followed, PAGE_TIMEOUT_MS)
        if member in driver.reachable:
            epoch = self.known.epoch if self.is_behind else 0
            driver.send(member, followed.copy.request(self._request, epoch, wants_sums=followed.completion.wants_sums))

    def _again_in(self, member: str, followed: _Followed, delay_ms: float) -> None:
        def again() -> None:
            followed.timer = None
            if self._is_following():
                self._ask(member)
            else:
                self._unfollow(member)

        if followed.timer is not None:
            followed.timer.cancel()
        followed.timer = self._driver.ports.call_later(delay_ms, again)

    def _unfollow(self, member: str) -> None:
        followed = self._followed.pop(member)
        if followed.timer is not None:
            followed.timer.cancel()
        self.compaction.free([followed.copy.entries, followed.copy.differing])

    def _unfollow_all(self) -> None:
        for member in list(self._followed):
            self._unfollow(member)

    def on_copy_request(self, origin: str, message: CopyRequest) -> None:
        """Respond to a peer's ``CopyRequest`` with a page of this node's registers."""
        # V4: a member that has missed a whole epoch may have taken over leases of a later one.
        if self.is_learner or self.known.epoch <= self._driver.acceptor.epoch + 1:
            self._source.on_request(origin, message)
        self.on_behind(origin)

    def on_page(self, origin: str, message: CopyPage) -> None:
        """Store a page of registers received from a peer, and enter the new epoch if copying is complete."""
        self._driver.vacant.load([entry.key for entry in message.entries], partial(self._take_page, origin, message))

    def _take_page(self, origin: str, message: CopyPage) -> None:
        followed = self._followed.get(origin)
        if followed is None or followed.request != message.request:
            return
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
            if self.is_behind or not (followed.copy.is_first_pass or message.is_end):
                self._ask(origin)
            else:
                took_ms = self._driver.ports.now_ms() - followed.asked_ms
                factor = MEMBER_REST_FACTOR if self.is_member else LEARNER_REST_FACTOR
                self._again_in(origin, followed, min(REST_MAX_MS, factor * took_ms))
            return
        followed.ended_ms = self._driver.ports.now_ms()
        followed.ended_request = message.request
        if self.is_behind and followed.copy.lacks_timers(self.known.epoch):
            self._ask(origin)
            return
        self._again_in(origin, followed, LOOK_MS)
        self._try_to_open()

    def _complete(self, member: str, followed: _Followed, page: CopyPage) -> None:
        """Look for the leases that a copy lacks, because the sums have not confirmed it (V3)."""
        guide = self._guide()
        follows_guide = guide is not None and guide != member and not self._followed[guide].is_compared
        if follows_guide or (page.is_compacting and not self.is_behind):
            self._again_in(member, followed, LOOK_MS)
            return
        if not followed.completion.doubt(page.sums):
            self._again_in(member, followed, 0 if self.is_behind else LOOK_MS)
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
        """Return the member whose vacant leases this node takes over at once, or None if it must not (V4)."""
        driver = self._driver
        copies = {member: one.copy for member, one in self._followed.items()}
        is_needed = driver.acceptor.is_partial or any(copy.is_partial for copy in copies.values())
        is_allowed = is_superseded(driver.acceptor, driver.member, self.known, copies) and self._opening is None
        ready = [member for member, copy in copies.items() if copy.epoch and member in driver.reachable]
        if not (is_needed and is_allowed):
            return None
        return min(ready, key=lambda member: (-copies[member].epoch, member), default=None)

    def _take_over(self, member: str, entries: Sequence[Copied]) -> None:
        if entries and member == self._guide():
            take_over(self._driver, entries)

    def needs(self, key: str) -> bool:
        """Return whether a vacant lease must stay in memory, because a copy or the opening of an epoch uses it."""
        if self._opening is not None or self._source.needs(key):
            return True
        return any(one.copy.needs(key, self._driver.acceptor) for one in self._followed.values())

    def on_unloaded(self, key: str) -> None:
        """Tell the copies that a local register is now only on disk."""
        for one in self._followed.values():
            one.copy.on_unloaded(key)

    def on_discarded(self, key: str) -> None:
        """Tell the copies that a local register was deleted."""
        for one in self._followed.values():
            one.copy.on_discarded(key, self._driver.acceptor)

    # --- opening ---------------------------------------------------------------------------------------------

    def postpone(self, origin: str, message: Any) -> bool:
        """Queue a message for an epoch that this node is about to enter. Return whether the message was queued.

        Rejecting the message instead would make its sender wait for a timeout.
        """
        is_early = (
            type(message) in (Prepare, Accept, Peek, Renew, Release, Chosen) and message.epoch == self.known.epoch
        )
        if is_early and self.is_behind and self._driver.is_moving() and len(self._postponed) < POSTPONED_MAX:
            self._postponed.append((origin, message))
            return True
        return False

    def _handle_postponed(self) -> None:
        postponed, self._postponed = self._postponed, []
        for origin, message in postponed:
            self._driver.handle_late(origin, message)

    def _try_to_open(self) -> None:
        """If copying is complete, persist the copied registers (K3) and then the new configuration (K4)."""
        driver = self._driver
        target = self.known
        if not self.is_behind or self._opening is not None or not (driver.acceptor.is_sealed or self.is_learner):
            return
        # Skip copies that have not been compared yet: comparing them now would lengthen the pause.
        copies = {member: one.copy for member, one in self._followed.items() if one.is_compared}
        own = driver.acceptor
        # V3: the local registers may have changed since the sums confirmed a copy.
        copies = {member: copy for member, copy in copies.items() if copy.compare(own) and copy.is_confirmed(own)}
        copies[driver.member] = own_state(own)
        chosen = sources(target, copies)
        if not chosen:
            return
        others = [copies[member] for member in chosen if member != driver.member]
        planned = plan(driver.acceptor, target, others, driver.ports.now_ms(), is_source=driver.member in chosen)
        if planned.is_disputed and self._waits_for_more(chosen):
            return
        self._opening = target
        for record in to_write(driver.acceptor, planned.copies):
            driver.storage.append(record, lambda: None)
        # K9: use one transaction. A member that is still sealed after a crash is a copy source, so it must still have
        # every register.
        dropped = [key for key, copied in planned.copies.items() if copied.value is None]
        driver.storage.configure(target, lambda: self._open(target, planned), dropped)

    def _waits_for_more(self, chosen: tuple[str, ...]) -> bool:
        """Return whether to delay entering the new epoch until another member has sent its registers (rule 6).

        ``chosen`` lists the members already selected as sources. The node waits only if another member of the previous
        epoch is reachable, and for at most ``DISPUTE_MS``.
        """
        driver = self._driver
        target = self.known
        if not any(member.uuid in driver.reachable and member.uuid not in chosen for member in target.before):
            return False
        if self._disputed[0] != target.epoch:
            self._disputed = (target.epoch, driver.ports.now_ms() + DISPUTE_MS)
        # Each source is polled every LOOK_MS, and each reply repeats this check.
        return driver.ports.now_ms() < self._disputed[1]

    def _open(self, target: Configuration, planned: Plan) -> None:
        driver = self._driver
        self._opening = None
        if driver.is_stopped:
            return
        driver.open(target, planned)
        self.compaction.begin()
        for call in self.on_opened:
            call(target)
        self._follow_until_ms = 0
        self._unfollow_all()
        # A later configuration may have been chosen meanwhile.
        driver.seal(self.known)
        self._tell_all()
        self._follow()
        self._handle_postponed()
