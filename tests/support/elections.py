"""The pure election of a Lease endpoint, under a clock that the test moves."""

import itertools

from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.election import effects, events, machine, records
from leaderlease.endpoint.election.state import ClaimPhase, Context, Settings, State
from leaderlease.endpoint.messages import Record, Refusal, Write
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire.spec import Spec

SERVED = "kube-system/controller"
DURATION_MS = 16_000
GRACE_MS = 2_000
TERM = 7
START_MS = 1_000_000.0
START_UNIX_MS = 1_800_000_000_000.0
CLOSED = Spec(DURATION_MS)
OPEN = Spec(DURATION_MS, replaces=SERVED)


class Election:
    """One endpoint's state machine.

    Attributes:
        jump_ms: How far the wall clock has been set forward.
        answers: The answer to each write that has one.
        last: The effects of the last step.
    """

    def __init__(self, *, is_sealed: bool = True) -> None:
        self.settings = Settings(
            lease="shop/billing", serve_as=SERVED, identity="pod", is_sealed=is_sealed, grace_ms=GRACE_MS, rho_ppm=500
        )
        self.state = State()
        self.now_ms = START_MS
        self.jump_ms = 0.0
        self.remaining_ms = validity_ms(DURATION_MS)
        self.trouble = ""
        self.answers: dict[int, Record | Refusal] = {}
        self.last: tuple[effects.Effect, ...] = ()
        self._requests = itertools.count(1)

    @property
    def context(self) -> Context:
        """What the next step knows."""
        return Context(
            settings=self.settings,
            now_ms=self.now_ms,
            unix_ms=START_UNIX_MS + self.now_ms - START_MS + self.jump_ms,
            remaining_ms=self.remaining_ms,
            trouble=self.trouble,
        )

    def step(self, event: events.Event) -> tuple[effects.Effect, ...]:
        """Handle an event, and return its effects."""
        self.state, self.last = machine.handle(self.state, event, self.context)
        assert (self.state.claim is None) == (self.state.phase is ClaimPhase.FREE)
        for effect in self.last:
            if isinstance(effect, effects.Answer):
                assert effect.request not in self.answers
                self.answers[effect.request] = effect.answer
        return self.last

    def kinds(self, event: events.Event) -> list[type]:
        """Handle an event, and return the types of its effects."""
        return [type(effect) for effect in self.step(event)]

    def write(self, write: Write) -> int:
        """Let a write arrive, and return its number."""
        request = next(self._requests)
        self.step(events.Written(request, write))
        return request

    def renew(self, write: Write) -> Code | None:
        """Let a write arrive and its renewal succeed. Return the code of its refusal, if any."""
        request = self.write(write)
        self.step(events.Renewed(request))
        return self.code(request)

    def grant(self, duration_ms: int | None = DURATION_MS) -> tuple[effects.Effect, ...]:
        """Grant the present attempt."""
        return self.step(events.Granted(attempt=self.state.attempt, term=TERM, duration_ms=duration_ms))

    def wait(self, time_ms: float) -> list[type]:
        """Let time pass with a punctual timer, and return the types of the effects."""
        until_ms = self.now_ms + time_ms
        kinds = []
        while (due_ms := machine.due_ms(self.state)) <= until_ms:
            self.now_ms = due_ms
            kinds += self.kinds(events.TimePassed())
            assert machine.due_ms(self.state) > due_ms
        self.now_ms = until_ms
        return kinds + self.kinds(events.TimePassed())

    def read(self, reading: records.Reading | None = None) -> Record:
        """Return the answer to a GET."""
        return records.record(self.state, reading, self.context)

    def code(self, request: int) -> Code | None:
        """Return the code with which a write was refused, or None if it was accepted."""
        answer = self.answers[request]
        return answer.code if isinstance(answer, Refusal) else None


def claimed(asked_s: int = 15) -> Election:
    """Return an election in which the first write of the client ``a`` has just been accepted."""
    election = Election()
    request = election.write(Write(holder="a", duration_s=asked_s))
    election.step(events.DeclarationRead(1, OPEN))
    election.grant()
    election.step(events.DeclarationRead(1, OPEN))
    election.step(events.Renewed(request))
    assert election.code(request) is None
    return election
