"""From one epoch to the next: this node seals, copies and opens (protocol, section 6; K2 to K5, K8).

Rule 1: only a chosen configuration ends an epoch. This node learns of it from its proposer, a majority, or a former
        member.
Rule 2: a copy continues where it stopped, so a copy made before the change makes the change short.
Rule 3: no wait is unbounded: a late member copies from those that have opened.
Rule 4: any message about a change may be lost, so connected nodes compare their epochs regularly.
Rule 5: a copy in advance rests between pages, longer on a busy node, so that keepalives are answered in time.
Rule 6: if the sources disagree on a timer, a node waits briefly for the other members, whose time may be shorter.
"""

from collections.abc import Callable
from typing import Any, Final

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.engine.core.driver import PER_BOOT_BITS, Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.members.compaction import Compaction
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, read_configuration
from leaderlease.paxos.messages import (
    Accept,
    Chosen,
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
from leaderlease.paxos.reconfiguration import DISPUTE_MS, Copy, Plan, copy_page, own_state, plan, sources, to_write

LOOK_MS: Final = 100
"""How often a node asks for changes while it follows."""
PAGE_TIMEOUT_MS: Final = 1_000
"""Timeout after which a page is requested again."""
FOLLOW_MS: Final = 10_000
"""How long a member keeps copying after the last request to follow."""
CLOSE_MS: Final = 1_000
"""A node counts as caught up if its copy was complete within this time."""
LEARNER_REST_FACTOR: Final = 20
MEMBER_REST_FACTOR: Final = 2
"""A node rests this many times as long as a page took (rule 5). Members copy only while a caller waits for a change."""
REST_MAX_MS: Final = 100
POSTPONED_MAX: Final = 4_096
"""Messages of the next epoch that wait until this member opens it."""
COMPARED_PER_TURN: Final = 8_192
"""Own registers that are compared with a copy in one turn of the event loop."""
CHECK_MS: Final = 2_000
"""How often a member checks whether it has missed the choice of the next configuration (K2)."""


class _Followed:
    """The copy from one node, and the last request to it."""

    __slots__ = ("asked_ms", "copy", "ended_ms", "is_compared", "request", "timer")

    def __init__(self) -> None:
        self.copy = Copy()
        self.request = self.asked_ms = 0
        self.ended_ms = -CLOSE_MS
        self.is_compared = False
        self.timer: Timer | None = None


class Membership:
    """The latest configuration that this node knows, and the steps to open it.

    Attributes:
        known: The latest chosen configuration.
        on_known: Called with each new configuration, to connect to its members.
        on_opened: Called with each configuration in which this node begins to answer.
    """

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self.compaction = Compaction(driver)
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
            # The only member copies from itself: no page will prompt it.
            driver.ports.call_soon(self._try_to_open)

    @property
    def is_learner(self) -> bool:
        """Return whether this node has never had a vote."""
        return self._driver.acceptor.epoch == 0

    @property
    def is_member(self) -> bool:
        """Return whether this node is in the latest configuration."""
        return self.known.member(self._driver.member) is not None

    @property
    def is_behind(self) -> bool:
        """Return whether this node still has to open the latest configuration."""
        return self.is_member and self.known.epoch > self._driver.acceptor.epoch

    # --- sealing ---------------------------------------------------------------------------------------------

    def learn(self, configuration: Configuration) -> None:
        """Handle a chosen configuration, which ends the previous one (K2)."""
        driver = self._driver
        if configuration.cluster != self.known.cluster or configuration.epoch <= self.known.epoch:
            return
        self.known = configuration
        for call in self.on_known:
            call(configuration)
        driver.seal(configuration)
        self._tell_all()
        self._follow()

    def on_moved(self, origin: str, message: Moved) -> None:
        """Record that another node knows a configuration: once it has sealed or opened, it can be copied from."""
        self.learn(message.configuration)
        if self.is_behind and message.configuration.epoch == self.known.epoch:
            self._ask(origin)

    def on_sealed(self) -> None:
        """Let others copy this member's registers, which no longer change."""
        self._tell_all()
        self._try_to_open()

    def on_behind(self, origin: str) -> None:
        """Notify a node once that the epoch of its request has ended (K8)."""
        if origin and self._told.get(origin, 0) < self.known.epoch:
            self._told[origin] = self.known.epoch
            self._driver.reply(origin, Moved(self.known))

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """Handle a change of connectivity: after a reconnect, either node may have missed an epoch."""
        self._told.pop(member, None)
        if is_up and (self.is_behind or self.is_learner):
            self._ask(member)

    def _tell_all(self) -> None:
        for member in sorted(self._driver.reachable):
            self._driver.send(member, Moved(self.known))

    def _check(self) -> None:
        """Look for a chosen configuration whose proposer died: its acceptors may not know that it was chosen."""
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
        """Tell the nodes that are behind, and ask those that are ahead (rule 4)."""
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
        """Copy in advance of a member change, and report the progress."""
        driver = self._driver
        if message.is_report_only and driver.acceptor.next is not None:
            # The sender's epoch has ended, and must not be mistaken for the current one.
            self.on_behind(origin)
            return
        to_check = self.compaction.to_check
        # The next change waits for a compaction: its end would make every copy start again.
        if not message.is_report_only and not to_check:
            self._follow_until_ms = driver.ports.now_ms() + FOLLOW_MS
            self._follow()
        is_close = self.is_close() and not to_check
        epoch, reaches = driver.acceptor.epoch, tuple(sorted(driver.reachable))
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
        """Return how many registers this node has copied, and how many the most complete member has."""
        followed = [one.copy for one in self._followed.values()]
        most = max(followed, key=lambda copy: copy.registers, default=None)
        return (len(most.entries), most.registers) if most is not None else (0, 0)

    def is_close(self) -> bool:
        """Return whether this node recently had a complete copy from a majority."""
        driver = self._driver
        since_ms = driver.ports.now_ms() - CLOSE_MS
        close = {member for member, one in self._followed.items() if one.ended_ms >= since_ms}
        return self.known.quorum().is_met(close if self.is_learner else close | {driver.member})

    def _is_following(self) -> bool:
        return self.is_behind or self.is_learner or self._driver.ports.now_ms() < self._follow_until_ms

    def _follow(self) -> None:
        """Ask all nodes from which this node can copy, now or soon."""
        if self._is_following():
            for member in (*self.known.members, *self.known.before):
                if member.uuid != self._driver.member:
                    self._ask(member.uuid, is_hasty=False)

    def _ask(self, member: str, *, is_hasty: bool = True) -> None:
        """Ask one node for its changes. While an answer is due, ask again only if it is urgent."""
        driver = self._driver
        followed = self._followed.setdefault(member, _Followed())
        if (followed.timer is not None and not is_hasty) or driver.is_stopped:
            return
        self._request += 1
        followed.request, followed.asked_ms = self._request, driver.ports.now_ms()
        self._again_in(member, followed, PAGE_TIMEOUT_MS)
        if member in driver.reachable:
            driver.send(member, followed.copy.request(self._request, self.known.epoch if self.is_behind else 0))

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

    def on_copy_request(self, origin: str, message: CopyRequest) -> None:
        """Send a page of this node's registers."""
        self._driver.reply(origin, copy_page(self._driver.acceptor, message, self._driver.ports.now_ms()))
        self.on_behind(origin)

    def on_page(self, origin: str, message: CopyPage) -> None:
        """Handle a page of another node, and open the epoch if the copy is complete."""
        followed = self._followed.get(origin)
        if followed is None or followed.request != message.request:
            return
        followed.copy.take(message, self._driver.acceptor, self._driver.ports.now_ms())
        followed.is_compared = message.is_end and followed.copy.compare(self._driver.acceptor, COMPARED_PER_TURN)
        if not followed.is_compared:
            if self.is_behind or not (followed.copy.is_first_pass or message.is_end):
                self._ask(origin)
            else:
                took_ms = self._driver.ports.now_ms() - followed.asked_ms
                factor = MEMBER_REST_FACTOR if self.is_member else LEARNER_REST_FACTOR
                self._again_in(origin, followed, min(REST_MAX_MS, factor * took_ms))
            return
        followed.ended_ms = self._driver.ports.now_ms()
        if self.is_behind and followed.copy.lacks_timers(self.known.epoch):
            self._ask(origin)
            return
        self._again_in(origin, followed, LOOK_MS)
        self._try_to_open()

    # --- opening ---------------------------------------------------------------------------------------------

    def postpone(self, origin: str, message: Any) -> bool:
        """Keep a message from a member that has opened earlier; after a refusal it would wait for a timeout."""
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
            try:
                self._driver.on_message(origin, message)
            except RemoteProtocolError:
                # Its connection may be gone by now, so the invalid message is only counted.
                self._driver.stats.protocol_errors["peer"] += 1

    def _try_to_open(self) -> None:
        """Store the complete copy for the next epoch (K3), and then that this node is in that epoch (K4)."""
        driver, target = self._driver, self.known
        if not self.is_behind or self._opening is not None or not (driver.acceptor.is_sealed or self.is_learner):
            return
        # A copy that is not compared yet would be compared during the pause.
        copies = {member: one.copy for member, one in self._followed.items() if one.is_compared}
        copies[driver.member] = own_state(driver.acceptor)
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
        # K9: in one transaction. A member that is still sealed after a crash is a source, and must lack nothing.
        dropped = [key for key, copied in planned.copies.items() if copied.value is None]
        driver.storage.configure(target, lambda: self._open(target, planned), dropped)

    def _waits_for_more(self, chosen: tuple[str, ...]) -> bool:
        """Return whether another source is reachable and still has time to answer (rule 6)."""
        driver, target = self._driver, self.known
        if not any(member.uuid in driver.reachable and member.uuid not in chosen for member in target.before):
            return False
        if self._disputed[0] != target.epoch:
            self._disputed = (target.epoch, driver.ports.now_ms() + DISPUTE_MS)
        # Each source is asked again every LOOK_MS, and its answer leads here again.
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
        for member in list(self._followed):
            self._unfollow(member)
        # A later one may have been chosen meanwhile.
        driver.seal(self.known)
        self._tell_all()
        self._follow()
        self._handle_postponed()
