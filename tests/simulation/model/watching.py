"""Instruments acceptors, proposers and clients, and records their actions as steps of the model.

- Recording never changes the run. The production objects run as usual, and their calls are only observed.
- An acceptor is inspected before and after each call, so a call that takes two steps is recorded as two.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any

from leaderlease.paxos.acceptor import NEVER, RELEASED, Acceptor, Ceiling, Record
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Renew, Renewed
from leaderlease.paxos.proposer import Intent, Transfer, Vacate
from leaderlease.paxos.register import MissedValue
from simulation.model.traces import FOREVER, Trace

State = tuple[Ballot, Ballot, Value | None, int]
"""The promised ballot, the accepted ballot and value, and the timer's expiry time."""


class Watcher:
    """Records the traces of selected registers.

    Args:
        traces: The trace for each register key.
        now_ms: Returns the true time.

    Attributes:
        sender: The member that sent the renewal being handled. Each sender numbers its own attempts, and after a holder
            switches nodes, the sender is no longer the owner of the ballot.
    """

    def __init__(self, traces: Mapping[str, Trace], now_ms: Callable[[], float]) -> None:
        self.traces = traces
        self._now_ms = now_ms
        self._before: dict[tuple[str, str], State] = {}
        self._sent: dict[tuple[str, int], int] = {}
        self._epochs: dict[str, tuple[int, bool]] = {}
        self._pages: dict[tuple[str, str], object] = {}
        self._learning: dict[str, set[str]] = {}
        self.sender = ""

    # --- acceptors -----------------------------------------------------------------------------------------------

    def began(self, name: str, acceptor: Acceptor, clock: Callable[[], int], rate: float = 1.0) -> None:
        """Instrument a member that has just started. After a restart, also record the state that it loaded."""
        epoch, was_closed = self._epochs.setdefault(name, (acceptor.epoch, False))
        learning = self._learning.pop(name, set())
        for key, trace in self.traces.items():
            promised, accepted, value, expires = _state(acceptor, key)
            was = self._before.get((name, key), (ZERO, ZERO, None, RELEASED))
            # Record writes that became durable before the crash but were never acknowledged.
            step = {"a": name, "prom": accepted, "ab": accepted, "v": value, "left": FOREVER}
            if acceptor.epoch > epoch:
                trace.add(self._now_ms(), "open", e=acceptor.epoch, **step)
            elif accepted != was[1] and key in learning:
                self._learned(name, key, (promised, accepted, value, expires), FOREVER)
            elif accepted != was[1] and (was_closed or not epoch):
                trace.add(self._now_ms(), "interrupt", **step)
            elif accepted != was[1]:
                kind = "drop" if value is None else "accept" if accepted.epoch == epoch else "undrop"
                trace.add(self._now_ms(), kind, **step)
            if promised != ZERO:
                is_released = _is_released(value, expires)
                left = FOREVER if is_released else _left_ms(expires, clock(), rate)
                trace.add(self._now_ms(), "restart", a=name, prom=promised, ab=accepted, v=value, left=left)
                if is_released:
                    # A release stored on disk is equivalent to receiving the same Release again.
                    trace.add(self._now_ms(), "release", a=name)
            self._before[name, key] = (promised, accepted, value, expires)
        if acceptor.epoch > epoch:
            self._epochs[name] = (acceptor.epoch, False)
        self._look_at_closing(name, acceptor)
        self._wrap(name, acceptor, clock, rate)
        self._wrap_changes(name, acceptor, clock, rate)

    def _look_at_closing(self, name: str, acceptor: Acceptor) -> None:
        if acceptor.is_closed and acceptor.epoch and not self._epochs[name][1]:
            self._epochs[name] = (acceptor.epoch, True)
            for trace in self.traces.values():
                trace.add(self._now_ms(), "close", a=name)

    def sends_page(self, name: str, acceptor: Acceptor) -> None:
        """Record that a member sends a ``CopyPage``, unless its content is the same as in the previous page."""
        if acceptor.epoch > 1 or (acceptor.epoch and acceptor.is_closed):
            for key, trace in self.traces.items():
                page = (self._epochs[name], _state(acceptor, key)[1], key in acceptor.guarded, acceptor.is_vacant(key))
                if self._pages.get((name, key)) != page:
                    self._pages[name, key] = page
                    trace.add(self._now_ms(), "page", a=name)

    def _wrap_changes(self, name: str, acceptor: Acceptor, clock: Callable[[], int], rate: float) -> None:
        carry_timers, drop = acceptor.carry_timers, acceptor.drop

        def watched_open(*args: Any) -> None:
            # This is the last step of opening an epoch. No request is answered between ``open`` and here.
            carry_timers(*args)
            self._epochs[name] = (acceptor.epoch, False)
            for key, trace in self.traces.items():
                promised, accepted, value, expires = self._before[name, key] = _state(acceptor, key)
                is_released = value is not None and acceptor.registers[key].is_released
                left = FOREVER if is_released else _left_ms(expires, clock(), rate)
                trace.add(
                    self._now_ms(), "open", a=name, e=acceptor.epoch, prom=promised, ab=accepted, v=value, left=left
                )
                if is_released:
                    trace.add(self._now_ms(), "release", a=name)

        def watched_drop(*args: Any) -> list[str]:
            dropped = drop(*args)
            for key in self.traces.keys() & dropped:
                self._before[name, key] = _state(acceptor, key)
                self.traces[key].add(self._now_ms(), "drop", a=name)
            return dropped

        acceptor.carry_timers = watched_open  # type: ignore[method-assign]
        acceptor.drop = watched_drop  # type: ignore[method-assign]

    def _wrap(self, name: str, acceptor: Acceptor, clock: Callable[[], int], rate: float) -> None:
        handle, persisted, renew, release = acceptor.handle, acceptor.persisted, acceptor.renew, acceptor.release

        def look(kind: str = "repeat") -> None:
            for key in self.traces:
                self._look(name, key, _state(acceptor, key), clock, rate, kind)

        def watched_handle(origin: str, msg: Any, now_ms: int) -> Any:
            look()
            effects = handle(origin, msg, now_ms)
            look()
            return effects

        def watched_persisted(record: Record | Ceiling, now_ms: int) -> Any:
            look()
            effects = persisted(record, now_ms)
            look()
            self._look_at_closing(name, acceptor)
            return effects

        def watched_renew(msg: Renew, now_ms: int) -> Renewed:
            answer = renew(msg, now_ms)
            if not answer.epoch:
                for position, item in enumerate(msg.items):
                    if item.key in self.traces and position not in answer.nacked + answer.unknown:
                        self._renewed(name, item.key, msg, item.counter, _state(acceptor, item.key), clock, rate)
            return answer

        def watched_release(msg: Any) -> Value | None:
            released = release(msg)
            look()
            return released

        def watched_repair(msg: MissedValue) -> Record | None:
            record = repair(msg)
            if record is not None:
                self._learning.setdefault(name, set()).add(msg.key)
            return record

        repair, acceptor.repair = acceptor.repair, watched_repair  # type: ignore[method-assign]
        acceptor.handle = watched_handle  # type: ignore[method-assign]
        acceptor.persisted = watched_persisted  # type: ignore[method-assign]
        acceptor.renew = watched_renew  # type: ignore[method-assign]
        acceptor.release = watched_release  # type: ignore[method-assign]

    def _look(self, name: str, key: str, state: State, clock: Callable[[], int], rate: float, kind: str) -> None:
        promised, accepted, value, expires = state
        before = self._before.get((name, key), (ZERO, ZERO, None, RELEASED))
        if state == before:
            return
        self._before[name, key] = state
        was_promised, was_accepted, _, was_expires = before
        trace, now_ms, left = self.traces[key], self._now_ms(), _left_ms(expires, clock(), rate)
        if accepted != was_accepted and key in self._learning.get(name, ()):
            self._learning[name].remove(key)
            self._learned(name, key, state, left)
            was_promised = max(was_promised, accepted)
        elif accepted != was_accepted:
            is_released = _is_released(value, expires)
            shown = FOREVER if is_released else left
            trace.add(now_ms, "accept", a=name, prom=accepted, ab=accepted, v=value, left=shown)
            if is_released:
                trace.add(now_ms, "release", a=name)
            was_promised = accepted
        elif expires > was_expires:
            trace.add(now_ms, kind, a=name, left=left)
        elif expires == RELEASED != was_expires:
            trace.add(now_ms, "release", a=name)
        if promised != was_promised:
            trace.add(now_ms, "promise", a=name, prom=promised, ab=accepted, v=value)

    def _learned(self, name: str, key: str, state: State, left: int) -> None:
        _, accepted, value, expires = state
        trace, is_released = self.traces[key], _is_released(value, expires)
        trace.add(self._now_ms(), "learn", a=name, ab=accepted, v=value, left=FOREVER if is_released else left)
        if is_released:
            trace.add(self._now_ms(), "release", a=name)

    def _renewed(
        self, name: str, key: str, msg: Renew, counter: int, state: State, clock: Callable[[], int], rate: float
    ) -> None:
        self._before[name, key] = state
        trace, now_ms = self.traces[key], self._now_ms()
        sent_ms = self._sent.get((self.sender, msg.attempt), math.floor(now_ms))
        ballot = Ballot(counter, msg.member, msg.incarnation)
        age, left = math.floor(now_ms) - sent_ms, _left_ms(state[3], clock(), rate)
        trace.add(now_ms, "renewed", a=name, b=ballot, age=age, left=left)

    # --- proposers -----------------------------------------------------------------------------------------------

    def begins(self, key: str, ballot: Ballot, nonce: str) -> None:
        """Record the candidate's nonce as the owner of a new ballot."""
        if key in self.traces:
            self.traces[key].owners[ballot] = nonce

    def proposes(self, msg: Accept, intent: Intent | None, has_released: Callable[[str], bool]) -> None:
        """Record the first Accept of a ballot as its proposal."""
        trace = self.traces.get(msg.key)
        if trace is None or trace.values.get(msg.ballot) == msg.value:
            return
        if isinstance(intent, Vacate | Transfer) and intent.nonce and has_released(intent.nonce):
            self.lets_go(msg.key, intent.nonce)
        trace.values.setdefault(msg.ballot, msg.value)
        if msg.next:
            trace.brought_by[msg.ballot.with_counter(msg.next)] = msg.ballot
        trace.add(self._now_ms(), "propose", b=msg.ballot, v=msg.value)

    def renews(self, msg: Renew) -> None:
        """Record that a member sends a renewal."""
        attempt = (self.sender, msg.attempt)
        if attempt in self._sent:
            return
        self._sent[attempt] = math.floor(self._now_ms())
        for item in msg.items:
            trace = self.traces.get(item.key)
            ballot = Ballot(item.counter, msg.member, msg.incarnation)
            if trace is not None and ballot in trace.values:
                trace.add(self._now_ms(), "send renew", c=trace.values[ballot].nonce, b=ballot, e=msg.epoch)

    # --- clients -------------------------------------------------------------------------------------------------

    def lets_go(self, key: str, nonce: str) -> None:
        """Record that a client has stopped holding the lease, or never will hold it."""
        trace = self.traces.get(key)
        if trace is not None and any(value.nonce == nonce for value in trace.values.values()):
            trace.add(self._now_ms(), "let go", c=nonce)

    def believes(self, key: str, nonce: str, term: int, left_ms: float) -> None:
        """Record that a client considers its lease valid for another ``left_ms`` of real time."""
        if key in self.traces:
            left = FOREVER if left_ms == math.inf else max(0, math.floor(left_ms))
            self.traces[key].add(self._now_ms(), "believe", c=nonce, t=term, left=left)


def _state(acceptor: Acceptor, key: str) -> State:
    register = acceptor.registers.get(key)
    if register is None:
        return (acceptor._initial_promise, ZERO, None, RELEASED)
    # K5: a promise of an earlier epoch is below every ballot that can still come, so it need not be erased.
    promised = register.promised if register.promised.epoch == acceptor.epoch else register.accepted
    # The model does not distinguish a released timer from an expired one.
    return (promised, register.accepted, register.value, register.expires_ms or RELEASED)


def _is_released(value: Value | None, expires_ms: int) -> bool:
    return expires_ms == RELEASED and value is not None and value.holder is not None


def _left_ms(expires_ms: int, clock_ms: int, rate: float) -> int:
    """Return a timer's remaining time, corrected for clock drift and rounded up."""
    if expires_ms == NEVER:
        return FOREVER
    return min(FOREVER, math.ceil(max(0, expires_ms - clock_ms) / rate) + 1)
