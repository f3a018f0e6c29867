"""Random sequences of writes, results and delays keep the guarantee of the Lease endpoint."""

import math

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from leaderlease.conventions.endpoint import ANSWER_MAX_MS, Code
from leaderlease.endpoint.election import effects, events, machine
from leaderlease.endpoint.messages import Record, Refusal, Write
from leaderlease.paxos.lease import validity_ms
from support.elections import CLOSED, DURATION_MS, GRACE_MS, OPEN, Election

WRITES = st.builds(
    Write,
    holder=st.sampled_from(["a", "a", "a", "b", "", None]),
    duration_s=st.sampled_from([15, 15, 15, 1, 60, None]),
    version=st.sampled_from(["", "", "1", "2"]),
)


class Guarantee(RuleBasedStateMachine):
    """Plays the quorum and the clients, and tracks until when a client may believe that it leads."""

    def __init__(self) -> None:
        super().__init__()
        self.election = Election()
        self.asked: list[tuple[effects.Effect, float]] = []
        self.arrived_ms: dict[int, float] = {}
        self.term = 0
        self.is_held = False
        self.valid_until_ms = -math.inf
        self.believes_until_ms = -math.inf
        self.claimants: dict[int, str] = {}

    def step(self, event: events.Event) -> None:
        election = self.election
        election.remaining_ms = max(0.0, self.valid_until_ms - election.now_ms) if self.is_held else 0.0
        for effect in election.step(event):
            match effect:
                case effects.Answer(request, answer):
                    assert election.now_ms - self.arrived_ms.pop(request) < ANSWER_MAX_MS
                    if isinstance(answer, Record):
                        self.accept(answer)
                case effects.Release():
                    assert self.is_held
                    assert election.now_ms >= self.believes_until_ms
                    self.is_held = False
                case effects.ReadDeclaration() | effects.Acquire() | effects.Renew():
                    self.asked.append((effect, election.now_ms))

    def accept(self, answer: Record) -> None:
        now_ms = self.election.now_ms
        if not answer.holder:
            self.believes_until_ms = now_ms + GRACE_MS
            return
        assert self.is_held
        assert self.claimants.setdefault(self.term, answer.holder) == answer.holder
        assert now_ms + answer.duration_s * 1_000 <= self.valid_until_ms
        self.believes_until_ms = max(self.believes_until_ms, now_ms + answer.duration_s * 1_000)

    @rule(write=WRITES, is_quick=st.booleans())
    def write(self, write: Write, is_quick: bool) -> None:
        request = len(self.election.answers) + len(self.arrived_ms)
        self.arrived_ms[request] = self.election.now_ms
        self.step(events.Written(request, write))
        while is_quick and self.asked:
            self.answer(0, "good")

    @precondition(lambda self: self.asked)
    @rule(index=st.integers(0, 3), outcome=st.sampled_from(["good", "good", "bad", "none"]))
    def answer(self, index: int, outcome: str) -> None:
        effect, sent_ms = self.asked.pop(index % len(self.asked))
        if isinstance(effect, effects.Renew):
            if outcome == "good" and self.is_held:
                self.valid_until_ms = max(self.valid_until_ms, sent_ms + validity_ms(DURATION_MS))
                self.step(events.Renewed(effect.request))
        elif outcome == "none":
            self.step(events.Failed(effect.attempt, Refusal(Code.NO_MAJORITY, "")))
        elif isinstance(effect, effects.ReadDeclaration):
            self.step(events.DeclarationRead(effect.attempt, OPEN if outcome == "good" else CLOSED))
        elif self.election.now_ms < self.believes_until_ms:
            # A lost lease has not expired yet.
            self.step(events.Failed(effect.attempt, Refusal(Code.HELD_ELSEWHERE, "")))
        else:
            assert not self.is_held
            duration_ms = DURATION_MS if outcome == "good" else 3_000
            self.term += 1
            self.is_held = True
            self.valid_until_ms = sent_ms + validity_ms(duration_ms)
            self.step(events.Granted(attempt=effect.attempt, term=self.term, duration_ms=duration_ms))

    @rule(time_ms=st.sampled_from([1, 300, 449, 2_000, 14_000, 16_000]))
    def wait(self, time_ms: int) -> None:
        election = self.election
        until_ms = election.now_ms + time_ms
        while (due_ms := machine.due_ms(election.state)) <= until_ms:
            election.now_ms = due_ms
            self.step(events.TimePassed())
        election.now_ms = until_ms

    @precondition(lambda self: self.is_held)
    @rule()
    def lose(self) -> None:
        self.is_held = False
        self.step(events.Lost(self.election.state.attempt))

    @invariant()
    def held_lease_is_never_forgotten(self) -> None:
        """A timer or a request is pending that will end it."""
        assert not self.is_held or self.asked or machine.due_ms(self.election.state) < math.inf


TestNoLeaseIsReleasedWhileItsClientMayBelieve = Guarantee.TestCase
TestNoLeaseIsReleasedWhileItsClientMayBelieve.settings = settings(max_examples=100, deadline=None)
