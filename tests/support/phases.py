"""The phases and allowed transitions of a node's per-lease state machine.

A step has two parts. First the event is handled (``EVENT_TRANSITIONS``). Then, if no attempt is in progress, the node
starts the work that is due (``DUE_WORK_TRANSITIONS``). Either part can also leave the phase unchanged. The usual path:

    IDLE --AcquireRequested--> WAITING --due work--> ACQUIRING --BallotFinished--> HOLDING --ReleaseRequested--> IDLE

The phase is derived from the state, and a running node never computes it. ``handle_checked`` asserts that a step makes
only these transitions, and ``test_phases.py`` that every transition can be reached.
"""

from enum import Enum
from typing import Final

from msgspec.structs import replace

from leaderlease.node.engine.lease import events
from leaderlease.node.engine.lease.effects import Effect
from leaderlease.node.engine.lease.events import Event
from leaderlease.node.engine.lease.machine import HANDLERS, handle
from leaderlease.node.engine.lease.state import (
    Acquiring,
    Confirming,
    Hints,
    LeaseState,
    Probing,
    Reacquiring,
    StepContext,
    Transferring,
    Vacating,
)
from leaderlease.node.engine.lease.step import Step


class Phase(Enum):
    """The activity that a node is currently performing for a lease.

    Renewals and reads continue while a ballot is in progress.
    """

    IDLE = "has no holder and no candidates"
    WAITING = "has candidates, but no holder"
    HOLDING = "renews the lease for one of its sessions"
    # An attempt is in progress:
    PROBING = "runs phase 1, and waits for a silent candidate to respond"
    ACQUIRING = "runs a ballot for a candidate"
    CONFIRMING = "renews a candidate's value once before granting it"
    REACQUIRING = "runs a higher ballot for its holder"
    TRANSFERRING = "runs a ballot for the successor that the holder named"
    VACATING = "runs a ballot that writes a release"


_NO_HOLDER: Final = {Phase.IDLE, Phase.WAITING}
_NO_ATTEMPT: Final = {Phase.IDLE, Phase.WAITING, Phase.HOLDING}
_SERVING_CANDIDATE: Final = {Phase.PROBING, Phase.ACQUIRING, Phase.CONFIRMING}

EVENT_TRANSITIONS: Final[dict[Phase, dict[type[events.Event], set[Phase]]]] = {
    Phase.IDLE: {
        events.AcquireRequested: {Phase.WAITING},
    },
    Phase.WAITING: {
        events.ReadFinished: _SERVING_CANDIDATE | {Phase.IDLE},
        events.AcquireCancelled: {Phase.IDLE},
        events.CandidatesChanged: {Phase.IDLE},
        events.SessionClosed: {Phase.IDLE},
        events.TimersStopped: {Phase.IDLE},
        events.ValueChosen: {Phase.IDLE},
    },
    Phase.HOLDING: {
        events.ReleaseRequested: _NO_HOLDER | {Phase.TRANSFERRING},
        events.AcquireCancelled: _NO_HOLDER,
        events.LeaseAbandoned: _NO_HOLDER,
        events.SessionClosed: _NO_HOLDER,
        events.TimersStopped: _NO_HOLDER,
        events.ValueChosen: _NO_HOLDER,
        events.ReadFinished: _SERVING_CANDIDATE,
    },
    Phase.PROBING: {
        events.BallotFinished: _NO_ATTEMPT | {Phase.ACQUIRING},
        events.AcquireRequested: {Phase.WAITING, Phase.HOLDING},
        events.SessionResponded: _NO_ATTEMPT | {Phase.ACQUIRING},
        events.WakeTimerFired: _NO_ATTEMPT,
    },
    Phase.ACQUIRING: {
        events.BallotFinished: _NO_ATTEMPT | {Phase.CONFIRMING},
    },
    Phase.CONFIRMING: {
        events.ConfirmationFinished: _NO_ATTEMPT | {Phase.ACQUIRING},
    },
    Phase.REACQUIRING: {
        events.AcquireCancelled: _NO_HOLDER,
        events.BallotFinished: _NO_ATTEMPT,
        events.ReleaseRequested: _NO_HOLDER | {Phase.TRANSFERRING},
    },
    Phase.TRANSFERRING: {
        events.BallotFinished: _NO_ATTEMPT | {Phase.CONFIRMING},
    },
    Phase.VACATING: {
        events.BallotFinished: _NO_ATTEMPT,
    },
}
"""The phases that an event can lead to. An event that is not listed never changes the phase."""

DUE_WORK_TRANSITIONS: Final[dict[Phase, set[Phase]]] = {
    Phase.IDLE: {Phase.VACATING},
    # Without a quorum, the requests that do not wait fail. This can empty the queue.
    Phase.WAITING: {Phase.VACATING} | _SERVING_CANDIDATE | {Phase.IDLE},
    Phase.HOLDING: {Phase.VACATING, Phase.REACQUIRING} | _SERVING_CANDIDATE,
}
"""The phases that can follow after any event. Releases come first, then the holder, then the next candidate."""

_PHASE_OF_ATTEMPT: Final = {
    Probing: Phase.PROBING,
    Acquiring: Phase.ACQUIRING,
    Confirming: Phase.CONFIRMING,
    Reacquiring: Phase.REACQUIRING,
    Transferring: Phase.TRANSFERRING,
    Vacating: Phase.VACATING,
}


def phase_of(lease: LeaseState) -> Phase:
    """Derive the current state machine phase from a lease's state."""
    if lease.attempt is not None:
        return _PHASE_OF_ATTEMPT[type(lease.attempt)]
    if lease.tenure is not None:
        return Phase.HOLDING
    return Phase.WAITING if lease.queue.size else Phase.IDLE


Transition = tuple[Phase, str, Phase]
"""The old phase, the name of the event or ``DUE_WORK``, and the new phase."""
DUE_WORK = "due work"

TABLE = {
    (old, event.__name__, new) for old, row in EVENT_TRANSITIONS.items() for event in row for new in row[event]
} | {(old, DUE_WORK, new) for old, row in DUE_WORK_TRANSITIONS.items() for new in row}


def transitions(before: LeaseState, event: Event, context: StepContext, *, after: LeaseState) -> set[Transition]:
    """Return the phase transitions that occurred in one step of the state machine.

    The event handler is run again in isolation to determine the intermediate phase.
    """
    step = Step(lease=replace(before), context=context, now_ms=context.now_ms, effects=[])
    HANDLERS[type(event)](step, event)
    between = phase_of(step.lease)
    parts = (phase_of(before), type(event).__name__, between), (between, DUE_WORK, phase_of(after))
    return {(old, cause, new) for old, cause, new in parts if old is not new}


def handle_checked(
    before: LeaseState, event: Event, context: StepContext, hints: Hints
) -> tuple[LeaseState, list[Effect]]:
    """Call ``handle``, and assert that the state table lists the transitions of the step."""
    after, effects = handle(before, event, context, hints)
    unlisted = transitions(before, event, context, after=after) - TABLE
    assert not unlisted, f"missing from the state table: {unlisted}"
    return after, effects
