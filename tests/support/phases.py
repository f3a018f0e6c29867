"""Checks the lease state machine's transitions against the table in ``node/engine/lease/phases.py``."""

from msgspec.structs import replace

from leaderlease.node.engine.lease.effects import Effect
from leaderlease.node.engine.lease.events import Event
from leaderlease.node.engine.lease.machine import HANDLERS, handle
from leaderlease.node.engine.lease.phases import DUE_WORK_TRANSITIONS, EVENT_TRANSITIONS, Phase, phase_of
from leaderlease.node.engine.lease.state import Hints, Lease, StepContext
from leaderlease.node.engine.lease.step import Step

Transition = tuple[Phase, str, Phase]
"""The old phase, the name of the event or ``DUE_WORK``, and the new phase."""
DUE_WORK = "due work"

TABLE = {
    (old, event.__name__, new) for old, row in EVENT_TRANSITIONS.items() for event in row for new in row[event]
} | {(old, DUE_WORK, new) for old, row in DUE_WORK_TRANSITIONS.items() for new in row}


def transitions(before: Lease, event: Event, context: StepContext, *, after: Lease) -> set[Transition]:
    """Return the phase transitions that occurred in one step of the state machine.

    The event handler is run again in isolation to determine the intermediate phase.
    """
    step = Step(lease=replace(before), context=context, now_ms=context.now_ms, effects=[])
    HANDLERS[type(event)](step, event)
    between = phase_of(step.lease)
    parts = (phase_of(before), type(event).__name__, between), (between, DUE_WORK, phase_of(after))
    return {(old, cause, new) for old, cause, new in parts if old is not new}


def handle_checked(before: Lease, event: Event, context: StepContext, hints: Hints) -> tuple[Lease, list[Effect]]:
    """Call ``handle``, and assert that the state table lists the transitions of the step."""
    after, effects = handle(before, event, context, hints)
    unlisted = transitions(before, event, context, after=after) - TABLE
    assert not unlisted, f"missing from the state table: {unlisted}"
    return after, effects
