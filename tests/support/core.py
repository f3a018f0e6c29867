"""A deterministic harness for the pure Paxos core, in which the test controls every message and every fsync.

Members are named "1" to "5", so that a ballot can be written as one number, the counter times ten plus the member:
``Ballot(1, "3", 1)`` is 13 (``number_of``). The harness uses no randomness and reads no clock. A test delivers, drops
and duplicates messages, crashes nodes and advances time, each with one call. A ``Referee`` checks every step.
"""

import hashlib
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from typing import Any

from leaderlease.paxos.acceptor import Acceptor, Ceiling, Effect, Halt, Persist, Record, Respond
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Holder, Value, digest
from leaderlease.paxos.majority import Quorum, quorum_of
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Guarded,
    Nack,
    Peek,
    Peeked,
    Prepare,
    Promise,
    Release,
    Renew,
    Renewed,
    RenewItem,
    SyncPage,
    SyncRequest,
)
from leaderlease.paxos.proposer import Acquire, Attempt, Intent, Phase, Proposer
from support.referee import Referee

KEY = "l/shop/lock"
DURATION_MS = 1_000


def holder(name: str, life: int = 1) -> Holder:
    """Return a holder whose nonce is unique for each combination of ``name`` and ``life``."""
    return Holder(name, "", hashlib.blake2b(f"{name} {life}".encode(), digest_size=16).hexdigest())


ALICE, BOB, CHARLIE, DAVE = map(holder, ("alice", "bob", "charlie", "dave"))


def number_of(ballot: Ballot) -> int:
    """Return a ballot in short notation: 13 is counter 1 of member 3."""
    return ballot.counter * 10 + int(ballot.member or 0)


def ballot_of(number: int, incarnation: int = 1) -> Ballot:
    """Return the ballot whose short notation is ``number``."""
    return Ballot(number // 10, str(number % 10), incarnation) if number else ZERO


@dataclass(eq=False)
class Envelope:
    """A message in flight. ``hops`` is the length of the causal chain of messages, including this one."""

    source: str
    target: str
    message: Any
    hops: int


@dataclass
class Disk:
    """The state that survives a crash, and the queue of writes that are not yet durable."""

    records: dict[str, Record] = field(default_factory=dict)
    ceiling: int = 0
    incarnation: int = 0
    queue: deque[tuple[Record | Ceiling, int]] = field(default_factory=deque)
    is_manual: bool = False

    def write(self, record: Record | Ceiling) -> None:
        """Make a record durable."""
        if isinstance(record, Ceiling):
            self.ceiling = max(self.ceiling, record.counter)
        else:
            self.records[record.key] = record


@dataclass
class Round:
    """A Renew request, the simulated time at which it was sent, and each member's response."""

    renew: Renew
    sent_ms: int
    answers: dict[str, Renewed] = field(default_factory=dict)

    def acknowledged(self, position: int = 0) -> set[str]:
        """Return the members that acknowledged the item at ``position``."""
        return {
            member
            for member, answer in self.answers.items()
            if not answer.epoch and position not in answer.nacked + answer.unknown
        }


class Node:
    """One member: its disk, and the acceptor and proposer of its current incarnation."""

    def __init__(self, world: World, member: str) -> None:
        self.world = world
        self.member = member
        self.disk = Disk()
        self.rate = 1.0
        self.is_up = False
        self.boot()

    def boot(self) -> None:
        """Start the node with a new incarnation number, which is persisted first. The clock restarts near zero."""
        self.disk.incarnation += 1
        self.disk.queue.clear()
        self.booted_ms = self.world.now_ms
        self.acceptor = Acceptor(self.world.epoch, self.disk.records.values(), self.disk.ceiling, self.clock_ms())
        self.proposer = Proposer(self.member, self.disk.incarnation)
        self.attempts: dict[tuple[str, Ballot], Attempt] = {}
        self.rounds: dict[int, Round] = {}
        self.peeks: dict[str, Peeked] = {}
        self.learned: dict[str, Value] = {}
        self.halted = ""
        self.is_up = True

    def clock_ms(self) -> int:
        """Return this machine's own monotonic clock, in whole milliseconds."""
        return int((self.world.now_ms - self.booted_ms) * self.rate)

    def register(self, key: str = KEY) -> Any:
        """Return the acceptor's register."""
        return self.acceptor.registers[key]

    def promised(self, key: str = KEY) -> int:
        """Return the promised ballot in short notation."""
        return number_of(self.acceptor.registers[key].promised) if key in self.acceptor.registers else 0

    def accepted(self, key: str = KEY) -> tuple[int, str]:
        """Return the accepted ballot and the holder's name: ``(13, "alice")``."""
        register = self.acceptor.registers.get(key)
        if register is None or register.value is None:
            return (0, "")
        value = register.value
        return (number_of(register.accepted), value.holder.name if value.holder is not None else "")


class World:
    """The members, the messages in flight between them, and the true time.

    Args:
        size: The number of members, named "1" to str(size).
        duration_ms: The lease duration that ``ask`` requests. None means a permanent lock.
        quorum: A quorum system to use instead of a simple majority, for joint configurations.
    """

    def __init__(self, size: int = 5, duration_ms: int | None = DURATION_MS, quorum: Quorum | None = None) -> None:
        self.now_ms = 1_000_000
        self.epoch = 1
        self.duration_ms = duration_ms
        names = [str(number) for number in range(1, size + 1)]
        self.quorum = quorum or quorum_of(names)
        self.referee = Referee(self.quorum)
        self.wire: list[Envelope] = []
        self.sent: Counter[type] = Counter()
        self.hops_at_end: dict[Ballot, int] = {}
        self.started_ms: dict[Ballot, int] = {}
        self.on_step: Callable[[], None] = lambda: None
        self._next_round = 0
        self.nodes = {name: Node(self, name) for name in names}

    def __getitem__(self, member: int | str) -> Node:
        return self.nodes[str(member)]

    # --- proposing ----------------------------------------------------------------------------------------

    def ask(
        self,
        member: int | str,
        who: Holder,
        *,
        intent: Intent | None = None,
        key: str = KEY,
        duration_ms: int | None = -1,
    ) -> Attempt:
        """Start a Paxos round at a member by sending Prepare messages. By default, acquire the lease for ``who``."""
        wanted = self.duration_ms if duration_ms == -1 else duration_ms
        return self.begin(member, who.nonce, intent or Acquire(who, wanted), key)

    def prepare_ahead(self, member: int | str, key: str = KEY) -> Attempt:
        """Start phase 1 before any client requests the lease."""
        return self.begin(member, "", None, key)

    def begin(self, member: int | str, nonce: str, intent: Intent | None, key: str = KEY) -> Attempt:
        """Start a Paxos round at the given member, using a new ballot."""
        node = self[member]
        attempt = Attempt(key, node.proposer.next_ballot(), self.epoch, self.quorum, nonce, intent)
        self.started_ms[attempt.ballot] = self.now_ms
        self._run(node, attempt, attempt.start(), 0)
        return attempt

    def propose(self, member: int | str, attempt: Attempt, intent: Intent) -> None:
        """Start phase 2 of an attempt that was prepared in advance. The lease's validity is measured from now."""
        self.started_ms[attempt.ballot] = self.now_ms
        self._run(self[member], attempt, attempt.propose(intent), 0)

    def repeat(self, member: int | str, attempt: Attempt) -> None:
        """Resend the unanswered requests of an attempt."""
        self._run(self[member], attempt, attempt.repeat(), 0)

    def _run(self, node: Node, attempt: Attempt, sends: Iterable[tuple[str, Any]], hops: int) -> None:
        node.attempts[attempt.key, attempt.ballot] = attempt
        for target, message in sends:
            self.send(node.member, target, message, hops)

    def acquire(self, member: int | str, who: Holder, **options: Any) -> Attempt:
        """Request the lease and deliver all resulting messages."""
        attempt = self.ask(member, who, **options)
        self.settle()
        return attempt

    def announce(self, member: int | str, attempt: Attempt) -> None:
        """Send all members a ``Chosen`` message with the value that was chosen in ``attempt``."""
        assert attempt.decision is not None
        chosen = Chosen(self.epoch, attempt.key, attempt.ballot, attempt.decision.value, "acquired")
        for target in self.nodes:
            self.send(self[member].member, target, chosen)

    def renew(self, member: int | str, attempt: Attempt) -> Round:
        """Send all members a ``Renew`` message for the value that was chosen in ``attempt``."""
        self._next_round += 1
        node, ballot = self[member], attempt.ballot
        assert attempt.decision is not None
        item = RenewItem(attempt.key, ballot.counter, digest(attempt.decision.value))
        renew = Renew(self.epoch, self._next_round, ballot.member, ballot.incarnation, (item,))
        node.rounds[renew.attempt] = Round(renew, self.now_ms)
        for target in sorted(self.quorum.members):
            self.send(node.member, target, renew)
        return node.rounds[renew.attempt]

    def release(self, member: int | str, attempt: Attempt) -> None:
        """Notify all members that the holder has released the lease."""
        assert attempt.decision is not None
        message = Release(self.epoch, attempt.key, attempt.ballot, digest(attempt.decision.value))
        for target in self.nodes:
            self.send(self[member].member, target, message)

    def believe(self, who: Holder, attempt: Attempt, sent_ms: int | None = None, rate: float = 1.0) -> bool:
        """Report a holder's grant or renewal to the safety checker. Return False if the reply arrived too late."""
        assert attempt.decision is not None
        sent = self.started_ms[attempt.ballot] if sent_ms is None else sent_ms
        return self.referee.believe(who.nonce, attempt.key, attempt.decision.value, sent, self.now_ms, rate)

    # --- messages and disks -------------------------------------------------------------------------------

    def send(self, source: str, target: str, message: Any, hops: int = 0) -> None:
        """Queue a message for delivery."""
        self.sent[type(message)] += 1
        self.wire.append(Envelope(source, target, message, hops + 1))

    def deliver(
        self,
        kind: type | tuple[type, ...] = object,
        to: Collection[int | str] | None = None,
        source: int | str | None = None,
    ) -> int:
        """Deliver the matching messages that are in flight now, in order, and return their number."""
        chosen = self._matching(kind, to, source)
        for envelope in chosen:
            if envelope in self.wire:  # A restart on the way may have emptied the wire.
                self.deliver_one(envelope)
        return len(chosen)

    def deliver_one(self, envelope: Envelope, *, keep: bool = False) -> None:
        """Deliver one message. If ``keep`` is true, a duplicate stays in flight."""
        if not keep:
            self.wire = [other for other in self.wire if other is not envelope]
        node = self.nodes.get(envelope.target)
        if node is not None and node.is_up:
            self._receive(node, envelope)
            self.on_step()

    def drop(
        self,
        kind: type | tuple[type, ...] = object,
        to: Collection[int | str] | None = None,
        source: int | str | None = None,
    ) -> int:
        """Drop the matching messages that are in flight now, and return their number."""
        chosen = self._matching(kind, to, source)
        self.wire = [envelope for envelope in self.wire if not any(envelope is lost for lost in chosen)]
        return len(chosen)

    def settle(self, among: Collection[int | str] | None = None) -> None:
        """Deliver messages until none is in flight. With ``among``, drop those to or from other members."""
        names = {str(member) for member in among} if among is not None else set(self.nodes)
        while self.wire:
            envelope = self.wire[0]
            if envelope.source in names and envelope.target in names:
                self.deliver_one(envelope)
            else:
                self.wire.pop(0)

    def fsync(self, member: int | str, count: int = 1) -> None:
        """Make a member's oldest queued records durable, and send the replies that waited for them."""
        node = self[member]
        for _ in range(count):
            record, hops = node.disk.queue.popleft()
            node.disk.write(record)
            self.referee.durable(node.member, record)
            self._carry_out(node, node.acceptor.persisted(record, node.clock_ms()), hops)
            self.on_step()
            if not node.disk.queue:
                return

    def _matching(
        self, kind: type | tuple[type, ...], to: Collection[int | str] | None, source: int | str | None
    ) -> list[Envelope]:
        targets = None if to is None else {str(member) for member in to}
        return [
            envelope
            for envelope in self.wire
            if isinstance(envelope.message, kind)
            and (targets is None or envelope.target in targets)
            and (source is None or envelope.source == str(source))
        ]

    # --- faults and time ----------------------------------------------------------------------------------

    def advance(self, elapsed_ms: int) -> None:
        """Advance the simulated time."""
        self.now_ms += elapsed_ms

    def crash(self, *members: int | str) -> None:
        """Crash members, discarding all state that is not on their disks."""
        for member in members:
            node = self[member]
            node.is_up = False
            node.disk.queue.clear()

    def restart(self, *members: int | str) -> None:
        """Restart members with only the state on their disks."""
        for member in members:
            self.crash(member)
            self[member].boot()

    # --- what the driver does -----------------------------------------------------------------------------

    def _carry_out(self, node: Node, effects: Iterable[Effect], hops: int) -> None:
        for effect in effects:
            if isinstance(effect, Persist):
                node.disk.queue.append((effect.record, hops))
            elif isinstance(effect, Respond):
                self.referee.answered(node.member, effect.reply, node.disk)
                if effect.origin:
                    self.send(node.member, effect.origin, effect.reply, hops)
            elif isinstance(effect, Halt):
                node.halted, node.is_up = effect.reason, False
                return
        while node.disk.queue and not node.disk.is_manual and node.is_up:
            self.fsync(node.member)

    def _receive(self, node: Node, envelope: Envelope) -> None:
        message, source, hops = envelope.message, envelope.source, envelope.hops
        now_ms = node.clock_ms()
        match message:
            case Prepare() | Accept():
                node.proposer.observe(message.ballot)
                self._carry_out(node, node.acceptor.handle(source, message, now_ms), hops)
            case Peek():
                self._carry_out(node, node.acceptor.handle(source, message, now_ms), hops)
            case SyncRequest():
                self._carry_out(node, node.acceptor.sync(source, message), hops)
            case Renew():
                self.send(node.member, source, node.acceptor.renew(message, now_ms), hops)
            case Release():
                node.acceptor.release(message)
            case Promise() | Guarded() | Nack() | Accepted():
                self._answer(node, source, message, hops)
            case Renewed():
                if (round_ := node.rounds.get(message.attempt)) is not None:
                    round_.answers[source] = message
            case Peeked():
                node.peeks[source] = message
            case Chosen():
                node.learned[message.key] = message.value
            case SyncPage():
                for entry in message.entries:
                    late_copy = Accept(self.epoch, entry.key, entry.ballot, entry.value)
                    self._carry_out(node, node.acceptor.handle("", late_copy, now_ms), hops)

    def _answer(self, node: Node, source: str, message: Promise | Guarded | Nack | Accepted, hops: int) -> None:
        if isinstance(message, Nack):
            node.proposer.observe(message.promised)
        attempt = node.attempts.get((message.key, message.ballot))
        if attempt is None:
            return
        was_done = attempt.phase is Phase.DONE
        match message:
            case Promise():
                sends = attempt.on_promise(source, message)
            case Guarded():
                sends = attempt.on_guarded(source, message)
            case Nack():
                sends = attempt.on_nack(source, message)
            case Accepted():
                sends = attempt.on_accepted(source, message)
        for target, send in sends:
            self.send(node.member, target, send, hops)
        if attempt.phase is Phase.DONE and not was_done:
            self.hops_at_end[attempt.ballot] = hops
            if attempt.outcome is not None and attempt.outcome.is_chosen:
                assert attempt.decision is not None
                self.referee.is_really_chosen(attempt.key, attempt.ballot, attempt.decision.value)
