"""All leases that this node proposes for: passes events to their state machines, and carries out the effects.

Rule 1: nothing is decided here, and nothing but ``step`` changes a state (``engine/lease.py``).
Rule 2: events are handled one by one. Events that an effect causes wait for their turn.
Rule 3: a lease without holder, candidates and duties costs only its register.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection
from itertools import chain
from typing import Any, Final

from leaderlease.node.engine.core.background import STEP_ITEMS, Job, in_steps
from leaderlease.node.engine.core.chosen import released_term
from leaderlease.node.engine.core.client_session import LEASE, Session
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.core.relayed import plain_name
from leaderlease.node.engine.grants.prepared import PreparedLeases
from leaderlease.node.engine.lease import effects, events, state
from leaderlease.node.engine.lease.events import Event
from leaderlease.node.engine.lease.holding import RANK_MS
from leaderlease.node.engine.lease.machine import step
from leaderlease.node.engine.lease.state import Around, Lease, Order, places
from leaderlease.node.engine.lease.turn import key_of
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Chosen, Release
from leaderlease.paxos.proposer import Attempt, Outcome, Phase
from leaderlease.paxos.register import Record, Register
from leaderlease.wire.session import Denied, Failed, Granted, KeptAlive, LeaseConfirmed, Lost

SILENT_MS: Final = 1_000
"""A candidate that has been silent this long is probed before it gets a lease."""
GONE_MS: Final = 15_000
"""A silent candidate that cannot be probed is skipped after this time: 1.5 times the longest keepalive interval."""
ROUND_TRIP_MAX_MS: Final = 100
"""A node with a slower round trip to any member does not stand by: the others would wait too long for it."""

OnEnd = Callable[[int, str, str], None]
"""Called with (term, "", "") on success, or (0, error code, text)."""
OnCount = Callable[[bool, str, str], None]
"""Called when a confirming round has ended: whether a majority renewed, who refused, and how many answered."""
Confirm = Callable[[str, Ballot, Value, OnCount], None]
Describe = Callable[[list[state.Candidate]], tuple[state.Candidate, ...]]
"""Returns the present description of candidates."""


class Leases:
    """The state machines of one node.

    Attributes:
        states: By register; a lease that is not there is idle.
        confirm: Renews one value once, and counts the answers.
        preference_of: Returns the preference of a lease; empty if it has none.
        on_granted: Called with each lease that is granted here.
    """

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self.states: dict[str, Lease] = {}
        self.sessions: dict[int, Session] = {}
        self.confirm: Confirm = lambda key, ballot, value, on_count: on_count(False, "", "")
        self.preference_of: Callable[[str], str] = lambda name: ""
        self.on_granted: Callable[[str], None] = lambda key: None
        self.prepared = PreparedLeases(lambda key: self.take(key, events.Wanted()))
        self._rank_of: dict[str, int] = {}
        self._timers: dict[str, Timer] = {}
        self._callers: dict[int, OnEnd] = {}
        self._last_caller = 0
        self._events: deque[tuple[str, Event]] = deque()
        self._is_busy = False
        self._effects: dict[type, Callable[[str, Any], None]] = {
            effects.Start: self._start,
            effects.StandBy: self._stand_by,
            effects.Abandon: self._abandon,
            effects.Ask: self._ask,
            effects.Confirm: self._confirm,
            effects.Read: self._read,
            effects.Hold: self._hold,
            effects.Keep: self._keep,
            effects.Drop: self._drop,
            effects.Deny: self._deny,
            effects.Fail: self._fail,
            effects.Announce: self._announce,
            effects.StopTimers: self.stop_timers,
            effects.Answer: self._answer,
            effects.Prepare: lambda key, effect: self.prepared.want(key),
        }
        self.begin()

    def begin(self) -> None:
        """Record the members, and drop ballots that were prepared with the previous ones (K7)."""
        self._rank_of = {member: rank for rank, member in enumerate(self._driver.quorum.ordered)}
        self.prepared.clear()
        keys = [key for key, lease in self.states.items() if lease.prepared or lease.standby]
        self._driver.background.run(in_steps(keys, lambda key: self.take(key, events.Opened(self._driver.epoch))))

    # --- events ----------------------------------------------------------------------------------------------

    def take(self, key: str, event: Event) -> None:
        """Pass an event to a lease, and carry out its effects."""
        self._events.append((key, event))
        if self._is_busy:
            return
        self._is_busy = True
        try:
            while self._events:
                self._step(*self._events.popleft())
        finally:
            self._is_busy = False

    def _step(self, key: str, event: Event) -> None:
        before = self.states.get(key) or Lease(key)
        after, wanted = step(before, event, self._around(before, event))
        if after.is_idle():
            self.states.pop(key, None)
        else:
            self.states[key] = after
        if before.prepared is not None and after.prepared is None and not _uses_prepared(wanted):
            self.prepared.take(key)
        if after.wake_ms != before.wake_ms or (after.wake_ms and key not in self._timers):
            self._wake_at(key, after.wake_ms)
        if type(event) is events.Wanted and not wanted:
            self.prepared.ended(key, None)
        for effect in wanted:
            self._effects[type(effect)](key, effect)

    def _around(self, lease: Lease, event: Event) -> Around:
        driver, key = self._driver, lease.key
        now_ms = driver.ports.now_ms()
        register = driver.acceptor.registers.get(key)
        accepted, value, remaining_ms, term = ZERO, None, 0, 0
        promised, chosen, order = ZERO, ZERO, None
        if register is not None and register.value is not None:
            accepted, value, term = register.accepted, register.value, register.value.term
            remaining_ms = register.remaining_ms(now_ms)  # type: ignore[assignment]
            is_awaited = lease.queue and lease.queue.has_other_than(value.nonce)
            if is_awaited or (remaining_ms and type(event) is events.Asked):
                view = driver.chosen.views.get(key[len(LEASE) :])
                promised, chosen, order = register.promised, view.ballot if view else ZERO, self._order(register)
        nodes = len(self._rank_of)
        return Around(
            now_ms,
            driver.ports.wall_ms(),
            accepted,
            value,
            remaining_ms,
            driver.is_quorum_connected(),
            driver.is_disk_stalled(),
            driver.ports.random(),
            (self._rank_of.get(driver.member, 0) + term) % nodes * RANK_MS,
            nodes,
            self.preference_of(key[len(LEASE) :]),
            self._silence(lease, now_ms) if lease.queue else "",
            promised,
            chosen,
            order,
        )

    def _order(self, register: Register) -> Order:
        driver = self._driver
        peers = driver.quorum.members - {driver.member}
        slowest_ms = max((driver.round_trip_ms.get(peer, 0) for peer in peers), default=0)
        # Versions that report no epoch refuse renewals after any newer promise.
        keeps_renewing = register.since is not None and all(driver.epochs.get(peer) for peer in peers)
        return Order(
            *places(self._rank_of, driver.member, register.accepted, register.promised),
            RANK_MS + min(slowest_ms, ROUND_TRIP_MAX_MS),
            keeps_renewing and slowest_ms <= ROUND_TRIP_MAX_MS,
        )

    def _silence(self, lease: Lease, now_ms: int) -> str:
        who = lease.queue.next
        session = self.sessions.get(who.session) if who is not None else None
        if session is None or now_ms - session.heard_ms < SILENT_MS:
            return ""
        if session.can_be_asked:
            return "ask"
        return "gone" if now_ms - session.heard_ms >= GONE_MS else ""

    def spoke(self, session: Session) -> None:
        """Handle a message from a client that was probed."""
        asked, session.asked = session.asked, set()
        self._driver.background.run(in_steps(sorted(asked), lambda key: self.take(key, events.Spoke(session.number))))

    def ask(self, key: str, session: Session) -> None:
        """Ask a client for a message, unless it was asked since its last one. One answer serves all its leases."""
        if not session.asked:
            session.push(KeptAlive(0, 0, asks=True))
        session.asked.add(key)

    def _ask(self, key: str, effect: effects.Ask) -> None:
        session = self.sessions.get(effect.session)
        if session is not None and effect.is_told:
            self.ask(key, session)
        elif session is not None:
            session.asked.add(key)

    def _wake_at(self, key: str, at_ms: float) -> None:
        timer = self._timers.pop(key, None)
        if timer is not None:
            timer.cancel()
        if at_ms:
            delay_ms = at_ms - self._driver.ports.now_ms()
            self._timers[key] = self._driver.ports.call_later(delay_ms, lambda: self._woken(key, at_ms))

    def _woken(self, key: str, at_ms: float) -> None:
        del self._timers[key]
        self.take(key, events.Woken(at_ms))

    def expired(self, key: str) -> None:
        """Record that this node's own timer for a lease has expired."""
        is_mine = self._driver.acceptor.registers[key].accepted.member == self._driver.member
        if is_mine or key in self.states:
            self.take(key, events.Expired(is_mine))

    def on_accepted(self, record: Record) -> None:
        """Let waiting candidates see a value that reached this disk after the news that it was chosen."""
        lease = self.states.get(record.key)
        if lease is not None and lease.queue and lease.attempt is None:
            view = self._driver.chosen.views.get(record.key[len(LEASE) :])
            if view is not None and view.ballot == record.accepted:
                self.take(record.key, events.Woken(0))

    def close(self, session: Session) -> None:
        """Handle a closed connection: stop its renewals here. Its leases stay until they expire."""
        session.is_closed = True
        keys = Counter(chain(session.waits.values(), session.tenures))
        session.waits.clear()

        def close_one(key: str) -> int:
            self.take(key, events.Closed(session.number))
            return keys[key] - 1

        def close_all() -> Job:
            yield from in_steps(keys, close_one)
            self.sessions.pop(session.number, None)

        self._driver.background.run(close_all())

    def update(self, key: str, requests: Collection[tuple[int, int]], described: Describe) -> Job:
        """Describe some candidates of a lease again, ``STEP_ITEMS`` in each step, those at the head first."""
        lease = self.states.get(key)
        ordered = [key_of(who) for who in lease.queue if key_of(who) in requests] if lease is not None else []
        for start in range(0, len(ordered), STEP_ITEMS):
            if start:
                yield 0
            if (lease := self.states.get(key)) is None:
                return
            found = [who for request in ordered[start : start + STEP_ITEMS] if (who := lease.queue.get(*request))]
            self.take(key, events.Redeclared(described(found)))

    def end_for_others(self, key: str, nonce: str) -> None:
        """Handle the release of a lease by its nonce: stop renewals and attempts for it, and notify its client."""
        if is_known_here(self.states.get(key), nonce):
            self.take(key, events.Released(0, nonce, "", False, 0))

    def caller(self, on_end: OnEnd) -> int:
        """Return a number for the caller that waits for a lease to be ended."""
        self._last_caller += 1
        self._callers[self._last_caller] = on_end
        return self._last_caller

    # --- ballots ---------------------------------------------------------------------------------------------

    def _start(self, key: str, effect: effects.Start) -> None:
        driver, session = self._driver, self.sessions.get(effect.session)
        seq, since_ms = 0, driver.ports.now_ms()

        def on_accept() -> None:
            nonlocal seq, since_ms
            seq, since_ms = session.last_seq if session is not None else 0, driver.ports.now_ms()

        def on_end(attempt: Attempt) -> None:
            is_prepared = attempt.phase is Phase.PREPARED and effect.intent is None
            if effect.intent is None:
                self.prepared.ended(key, attempt.keep() if is_prepared else None)
            value = attempt.decision.value if attempt.decision is not None else None
            answered = attempt.accepted if value is not None else attempt.promises
            ended = events.Ended(
                attempt.outcome,
                attempt.ballot,
                value,
                attempt.seen()[1],
                _free_in_ms(attempt),
                seq,
                driver.ports.now_ms() - since_ms,
                attempt.quorum.missing(answered) if attempt.outcome is None else "",
                is_prepared,
            )
            self.take(key, ended)

        prepared = self.prepared.take(key) if effect.is_prepared else None
        prepared = effect.standby or prepared
        # K7: promises of an earlier epoch are void.
        if prepared is not None and effect.intent is not None and prepared.ballot.epoch == driver.epoch:
            attempt = Attempt.go_on(key, driver.epoch, driver.quorum, prepared, driver.configuration.floor)
            driver.resume(attempt, effect.intent, on_end, on_accept)
        else:
            driver.start(key, effect.nonce, effect.intent, on_end, on_accept)

    def _stand_by(self, key: str, effect: effects.StandBy) -> None:
        def on_end(attempt: Attempt) -> None:
            if attempt.phase is Phase.PREPARED:
                self.take(key, events.StoodBy(effect.accepted, attempt.keep()))

        self._driver.start(key, effect.nonce, None, on_end)

    def _abandon(self, key: str, effect: effects.Abandon) -> None:
        attempt = self._driver.abandon(key)
        if attempt is not None and attempt.phase is Phase.ACCEPTING and not effect.value.is_permanent:
            self.stop_timers(key, effects.StopTimers(frozenset({attempt.ballot}), effect.value))

    def _confirm(self, key: str, effect: effects.Confirm) -> None:
        session = self.sessions.get(effect.session)
        seq = session.last_seq if session is not None else 0

        def on_count(is_renewed: bool, refused: str, missing: str) -> None:
            self.take(key, events.Counted(is_renewed, refused, seq, missing))

        self.confirm(key, effect.ballot, effect.value, on_count)

    def _read(self, key: str, effect: effects.Read) -> None:
        def on_read(reading: Reading) -> None:
            is_available = reading.state is not ReadState.UNAVAILABLE
            elsewhere = tuple(reading.waiting_elsewhere(self._driver.member))
            told = (reading.value, reading.is_vacant, reading.remaining_ms, elsewhere)
            missing = "" if is_available else self._driver.quorum.missing(reading.answered)
            self.take(key, events.Heard(is_available, *told, missing))

        self._reads.read(key, on_read, is_complete=effect.is_complete)

    # --- answers to clients ----------------------------------------------------------------------------------

    def _hold(self, key: str, effect: effects.Hold) -> None:
        who, tenure, session = effect.candidate, effect.tenure, self.sessions.get(effect.tenure.session)
        if session is None or session.is_closed:
            return
        session.waits.pop(who.request, None)
        session.hold(key, tenure)
        value, name = tenure.value, key[len(LEASE) :]
        told = (effect.seq, session.ordinal, who.renew_deadline_ms, who.retry_period_ms, value.lock_delay_ms)
        session.push(Granted(who.request, name, tenure.nonce, value.term, value.duration_ms, *told))
        self.on_granted(key)

    def _keep(self, key: str, effect: effects.Keep) -> None:
        session = self.sessions.get(effect.tenure.session)
        if session is not None and key in session.tenures:
            session.keep(key, effect.tenure)
            if effect.seq:
                session.push(LeaseConfirmed(key[len(LEASE) :], effect.tenure.nonce, effect.seq))

    def _drop(self, key: str, effect: effects.Drop) -> None:
        session = self.sessions.get(effect.tenure.session)
        if session is not None:
            session.drop(key)
            session.push(Lost(key[len(LEASE) :], effect.tenure.nonce, effect.reason, session.ordinal))

    def _deny(self, key: str, effect: effects.Deny) -> None:
        session = self._leave(effect.candidate)
        if session is not None:
            holder, term = (effect.seen.holder, effect.seen.term) if effect.seen is not None else (None, 0)
            told = (session.shown(holder), term, effect.retry_after_ms)
            session.push(Denied(effect.candidate.request, key[len(LEASE) :], *told))

    def _fail(self, key: str, effect: effects.Fail) -> None:
        session = self._leave(effect.candidate)
        if session is not None:
            text = effect.text or self._driver.quorum.missing(self._driver.connected)
            name = key[len(LEASE) :]
            if effect.code != "quorum" and not text.startswith(name):
                text = f"{name}: {text}"
            session.push(Failed(effect.candidate.request, effect.code, text))

    def _leave(self, who: state.Candidate) -> Session | None:
        session = self.sessions.get(who.session)
        if session is not None:
            session.waits.pop(who.request, None)
        return session

    def _answer(self, key: str, effect: effects.Answer) -> None:
        on_end = self._callers.pop(effect.caller, None)
        if on_end is not None:
            on_end(effect.term, effect.code, f"{key[len(LEASE) :]}: {effect.text}" if effect.text else "")

    # --- messages to and from members -------------------------------------------------------------------------

    def _announce(self, key: str, effect: effects.Announce) -> None:
        driver = self._driver
        driver.broadcast(Chosen(driver.epoch, key, effect.ballot, effect.value, effect.reason))
        driver.chosen.record(key[len(LEASE) :], effect.ballot, effect.value, effect.reason)

    def stop_timers(self, key: str, effect: effects.StopTimers) -> None:
        """Notify all members that the holder has released a value."""
        driver = self._driver
        for ballot in sorted(effect.ballots):
            release = Release(driver.epoch, key, ballot, digest(effect.value), effect.successor)
            driver.broadcast(release)
            self.on_release(driver.member, release)

    def on_release(self, origin: str, message: Release) -> None:
        """A holder has released its lease: stop the timer here."""
        driver = self._driver
        value = driver.released.take(message)
        if value is None:
            return
        driver.chosen.ended(message.key[len(LEASE) :], value.term, "released")
        is_mine = origin == driver.member
        if is_mine or message.key in self.states:
            self.take(message.key, events.TimersStopped(message.ballot, value, is_mine, plain_name(message.successor)))

    def on_chosen(self, origin: str, message: Chosen) -> None:
        """Another node has seen a ballot chosen."""
        driver = self._driver
        driver.proposer.observe(message.ballot)
        if message.epoch != driver.epoch or not message.key.startswith(LEASE):
            return
        ballot, value = message.ballot, message.value
        register = driver.acceptor.registers.get(message.key)
        if register is not None and register.accepted == ballot and register.value == value:
            # Share the register's equal objects: a second copy per lease would take a fifth of a node's memory.
            ballot, value = register.accepted, register.value
        name = message.key[len(LEASE) :]
        view = driver.chosen.views.get(name)
        before = view.holder.nonce if view is not None and view.holder is not None else ""
        term = view.term if view is not None else 0
        driver.chosen.record(name, ballot, value, message.reason)
        if message.key in self.states:
            ended = before if released_term(value, message.reason) == term and before != value.nonce else ""
            self.take(message.key, events.Learned(ballot, value, ended))
        holder = value.holder if before and value.duration_ms is not None else None
        if holder is not None and holder.nonce == before and driver.chosen.has_released(name, holder):
            # Granted for a closed connection, while its holder released an earlier ballot.
            self.stop_timers(message.key, effects.StopTimers(frozenset({ballot}), value))


def is_known_here(lease: Lease | None, nonce: str) -> bool:
    """Return whether this node renews a lease for this nonce, or tries to acquire one for it."""
    if lease is None:
        return False
    is_tried = isinstance(lease.attempt, state.ForCandidate) and lease.attempt.candidate.nonce == nonce
    return is_tried or (lease.tenure is not None and lease.tenure.nonce == nonce)


def _uses_prepared(wanted: list[effects.Effect]) -> bool:
    return any(isinstance(effect, effects.Start) and effect.is_prepared for effect in wanted)


def _free_in_ms(attempt: Attempt) -> int | None:
    """Return when enough blocking guards will have expired; None if they never do."""
    if not attempt.guarded or attempt.outcome is Outcome.COMPLETED:
        return None
    guards = {member: live.remaining_ms for member, live in attempt.guarded.items()}
    others = dict.fromkeys(attempt.quorum.members - guards.keys(), 0)
    free_in_ms = attempt.quorum.free_in_ms(others | guards)
    # Enough members are free, but a guard still ended the attempt. Retry when the first guard expires.
    return min((wait for wait in guards.values() if wait is not None), default=None) if free_in_ms == 0 else free_in_ms
