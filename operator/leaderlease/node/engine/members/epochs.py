"""Moves a node from one membership epoch to the next (protocol, section 6; K2 to K5, K8).

The node stops voting in the old epoch ("closes" it), copies the registers from its peers (``copying``), and then starts
voting in the new epoch ("opens" it).

- An epoch ends only when a new configuration is chosen. A node learns of the new configuration from the proposer, from
  a majority read, or from a former member.
- No member waits indefinitely. A lagging member copies from the members that have already opened the epoch.
- Any message about a change may be lost, so connected nodes compare their epochs regularly.
- If the source members disagree about a lease's remaining time, the node waits briefly for the other members, which may
  report a shorter time.
"""

from collections.abc import Callable
from typing import Any, Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import EpochListener
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.members.compaction import Compaction
from leaderlease.node.engine.members.comparisons import Comparisons
from leaderlease.node.engine.members.copying import Copying
from leaderlease.node.engine.members.differences import Differences
from leaderlease.node.engine.members.source import CopySource
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, read_configuration
from leaderlease.paxos.messages import (
    Accept,
    Chosen,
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
from leaderlease.paxos.reconfiguration import DISPUTE_MS, Plan, own_state, plan, sources, to_write

POSTPONED_MAX: Final = 4_096
"""Maximum number of messages for the next epoch that are queued until this member opens it."""
CHECK_MS: Final = 2_000
"""How often a member checks whether it has missed the choice of the next configuration (K2)."""


class Membership:
    """Tracks the latest known configuration, and moves this node into that configuration's epoch.

    Attributes:
        known: The latest chosen configuration.
        opening: The configuration whose registers are being written to disk, or None.
    """

    def __init__(
        self, driver: Driver, reads: Reads, comparisons: Comparisons, differences: Differences, listener: EpochListener
    ) -> None:
        self._driver = driver
        self._reads = reads
        self._source = CopySource(driver)
        self.compaction = Compaction(driver, self._source.is_awaited)
        self.known = driver.acceptor.next or driver.configuration
        self.listener = listener
        self._differences = differences
        self._first_epoch = driver.acceptor.epoch
        self.copying = Copying(driver, comparisons, self, free=self.compaction.free, on_copied=self._try_to_open)
        self._postponed: list[tuple[str, Any]] = []
        self._told: dict[str, int] = {}
        self.opening: Configuration | None = None
        self._disputed: tuple[int, int] = (0, 0)
        """The epoch for which this node has waited for more sources, and until when."""
        driver.ports.call_later(CHECK_MS, self._check)
        if self.is_behind or self.is_learner:
            driver.ports.call_soon(self.copying.follow)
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

    # --- closing ---------------------------------------------------------------------------------------------

    def move_to(self, configuration: Configuration) -> None:
        """Record a newly chosen configuration, stop voting in the previous epoch, and notify the peers (K2)."""
        driver = self._driver
        if configuration.cluster != self.known.cluster or configuration.epoch <= self.known.epoch:
            return
        self.known = configuration
        self.listener.on_known(configuration)
        if driver.acceptor.spared is not None:
            # V3: a copy has not noticed what the compaction dropped, so the sums might never confirm it.
            self.copying.unfollow_all()
        driver.close_epoch(configuration)
        self._tell_all()
        self.copying.follow()

    def on_moved(self, origin: str, message: Moved) -> None:
        """Record a new configuration reported by a peer, and request the peer's registers if this node needs them.

        A peer is a valid source of registers once it has stopped voting in the old epoch or entered the new epoch.
        """
        self.move_to(message.configuration)
        if self.is_behind and message.configuration.epoch == self.known.epoch:
            self.copying.on_moved(origin)

    def on_epoch_closed(self) -> None:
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
        self.copying.on_peer_change(member, is_up)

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
        """Send the configuration to nodes in an earlier epoch, and query nodes in a later one."""
        self._told.clear()
        for node, epoch in self._driver.epochs.items():
            if epoch > self.known.epoch:
                self.copying.ask(node, is_hasty=False)
            elif epoch not in (0, self.known.epoch):
                self._driver.send(node, Moved(self.known))

    def _on_read(self, reading: Reading) -> None:
        value = reading.value
        if value is None or value.term <= self.known.epoch:
            return
        if reading.state is ReadState.CHOSEN:
            self.move_to(read_configuration(value))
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
                self.move_to(chosen)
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
            self.copying.follow_in_advance()
        is_close = self.copying.is_close() and not to_check
        epoch = driver.acceptor.epoch
        reaches = tuple(sorted(driver.reachable))
        copied, registers = self.copying.progress()
        following = Following(
            request=message.request,
            epoch=epoch,
            is_close=is_close,
            copied=copied,
            registers=registers,
            to_check=to_check,
            reaches=reaches,
            is_restarted=epoch == self._first_epoch,
            is_comparing=self._differences.is_comparing(),
        )
        driver.reply(origin, following)

    def on_copy_request(self, origin: str, message: CopyRequest) -> None:
        """Respond to a peer's ``CopyRequest`` with a page of this node's registers."""
        # V4: a member that has missed a whole epoch may have taken over leases of a later one.
        if self.is_learner or self.known.epoch <= self._driver.acceptor.epoch + 1:
            self._source.on_request(origin, message)
        self.on_behind(origin)

    def needs(self, key: str) -> bool:
        """Return whether a vacant lease must stay in memory, because a copy or the opening of an epoch uses it."""
        return self.opening is not None or self._source.needs(key) or self.copying.needs(key)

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
        if not self.is_behind or self.opening is not None or not (driver.acceptor.is_closed or self.is_learner):
            return
        copies = self.copying.confirmed()
        copies[driver.member] = own_state(driver.acceptor)
        chosen = sources(target, copies)
        if not chosen:
            return
        others = [copies[member] for member in chosen if member != driver.member]
        planned = plan(driver.acceptor, target, others, driver.ports.now_ms(), is_source=driver.member in chosen)
        if planned.is_disputed and self._waits_for_more(chosen):
            return
        self.opening = target
        for record in to_write(driver.acceptor, planned.copies):
            driver.storage.append(record, lambda: None)
        # K9: use one transaction. A member that is still in the closed epoch after a crash is a copy source, so it must
        # still have every register.
        dropped = [key for key, copied in planned.copies.items() if copied.value is None]
        driver.storage.configure(target, lambda: self._open(target, planned), dropped)

    def _waits_for_more(self, chosen: tuple[str, ...]) -> bool:
        """Return whether to delay entering the new epoch until another member has sent its registers.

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
        self.opening = None
        if driver.is_stopped:
            return
        driver.open(target, planned)
        self.compaction.begin()
        self.listener.on_opened(target)
        self.copying.end()
        # A later configuration may have been chosen meanwhile.
        driver.close_epoch(self.known)
        self._tell_all()
        self.copying.follow()
        self._handle_postponed()
