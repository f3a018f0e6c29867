"""Helpers that apply one event to the lease state machine and return the effects and the changed fields."""

from functools import reduce
from typing import Any

from msgspec.structs import asdict, replace

from leaderlease.node.engine.lease.candidates import EMPTY_QUEUE, Candidates
from leaderlease.node.engine.lease.effects import Effect, StartBallot
from leaderlease.node.engine.lease.events import Event, WakeTimerFired
from leaderlease.node.engine.lease.state import (
    NO_HINTS,
    Acquiring,
    Hints,
    LeaseState,
    Pause,
    QueuedCandidate,
    StepContext,
    Tenure,
)
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Holder, Value, digest
from leaderlease.paxos.messages import CandidateInfo, RenewItem
from leaderlease.paxos.proposer import Acquire, Prepared
from support.phases import handle_checked

KEY = "l/shop/lock"
NOW, WALL, YIELD_MS, DURATION_MS, LOCK_DELAY_MS = 50_000, 90_000, 4, 1_000, 70
TERM, CALLER, SEQ = 5, 8, 9
OLDER, BALLOT, NEWER = Ballot(10, "2", 1), Ballot(20, "1", 1), Ballot(30, "1", 1)
LOOK = WakeTimerFired(0)
"""An event that changes nothing itself, so the step shows what the lease does next."""
Result = tuple[list[Effect], dict[str, Any]]


class _AnyText:
    def __eq__(self, other: object) -> bool:
        return isinstance(other, str) and " " in other


TEXT: Any = _AnyText()
"""A placeholder that compares equal to any human-readable message."""


def _candidate(name: str, session: int) -> QueuedCandidate:
    holder = Holder(name, "", name[0] * 32)
    return QueuedCandidate(session, 10 + session, holder, True, DURATION_MS, LOCK_DELAY_MS, info=CandidateInfo(name))


ALICE, BOB, CAROL = _candidate("alice", 1), _candidate("bob", 2), _candidate("carol", 3)
POLLER = replace(_candidate("dave", 4), is_waiting=False)
HELD = Value(TERM, ALICE.holder, DURATION_MS, LOCK_DELAY_MS, WALL - 500)
LOCKED = replace(HELD, duration_ms=None)
BOBS = replace(HELD, term=TERM + 1, holder=BOB.holder)
VACANT = Value(TERM, None)


def tenure(value: Value = HELD, ballot: Ballot = BALLOT, who: QueuedCandidate = ALICE, **fields: Any) -> Tenure:
    """Return a node's record (``Tenure``) of a lease that has just been granted."""
    item = RenewItem(KEY, ballot.counter, digest(value))
    return Tenure(who.session, who.request, value, ballot, item, who.info, NOW, **fields)


def lease(*queue: QueuedCandidate, **fields: Any) -> LeaseState:
    """Return a lease state with the given candidates in its queue."""
    return LeaseState(KEY, queue=reduce(Candidates.joined, queue, EMPTY_QUEUE), **fields)


def reading(*queue: QueuedCandidate, **fields: Any) -> LeaseState:
    """Return a lease state whose candidates are waiting for a quorum read.

    The queue cannot advance in this state, so a step shows only the effects of the event itself.
    """
    return lease(*queue, is_reading=True, **fields)


def stepped(
    before: LeaseState, event: Event, hints: Hints = NO_HINTS, **context: Any
) -> tuple[LeaseState, list[Effect]]:
    """Apply ``event`` to the lease state at time ``NOW``, and return the new state and the effects."""
    return handle_checked(before, event, StepContext(NOW, WALL, yield_ms=YIELD_MS, **context), hints)


def on(before: LeaseState, event: Event, **context: Any) -> Result:
    """Apply ``event`` and return its effects and the changed fields, except the derived field ``wake_ms``."""
    after, effects = stepped(before, event, **context)
    fields = asdict(replace(after, wake_ms=before.wake_ms))
    changed = {name: value for name, value in fields.items() if value != getattr(before, name)}
    return effects, {name: tuple(value) if name == "queue" else value for name, value in changed.items()}


def gives(*effects: Effect, **changed: Any) -> Result:
    """Build the expected return value of ``on()`` from the given effects and changed fields."""
    return list(effects), changed


def waits(why: Pause, delay_ms: float, *effects: Effect, **changed: Any) -> Result:
    """Return the expected result of a state machine step that pauses the candidate queue."""
    return gives(*effects, pause=why, check_ms=NOW + delay_ms, **changed)


def promises_for(ballot: Ballot) -> Prepared:
    """Return the result of a phase 1 that has found no value."""
    return Prepared(ballot, frozenset("12"), ZERO, None)


def start(who: QueuedCandidate, **fields: Any) -> StartBallot:
    """Return the effect that starts a ballot for a candidate."""
    return StartBallot(
        who.nonce, Acquire(who.holder, DURATION_MS, LOCK_DELAY_MS, WALL, who.held_term), who.session, **fields
    )


def tries(who: QueuedCandidate, **changed: Any) -> Result:
    """Return the expected result of a state machine step that starts a ballot for the candidate ``who``."""
    return gives(start(who), attempt=Acquiring(who), **changed)


NOTHING = gives()
