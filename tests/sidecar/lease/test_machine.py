"""Tests of single steps of ``sidecar/lease/machine.py``, including every cell of the table in its docstring."""

import math
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.sidecar.lease import events, machine
from leaderlease.sidecar.lease.effects import Effect, ReleaseTerm
from leaderlease.sidecar.lease.state import State, StepContext, Term

TIMED = Term(nonce="n", number=1, is_permanent=False, has_lock_delay=False)
DELAYED = replace(TIMED, has_lock_delay=True)
CONTEXT = StepContext(
    now_ms=1_000, remaining_ms=9_000, is_in_file=False, latest_term=1, grace_ms=2_000, remaining_max_ms=math.inf
)
STEP_DOWN, LOST = events.StepDownRequested("pod-b", "asked"), events.TermLost("revoked")
PORT_OPENS, PORT_CLOSES = events.PortChecked(True), events.PortChecked(False)
LOCK_TAKEN, LOCK_FREED = events.LockChecked(True), events.LockChecked(False)
UNHEALTHY = events.HealthChanged(False, "status 503")
ROWS = {
    "step-down, unhealthy": (TIMED, [STEP_DOWN, UNHEALTHY], {}),
    "port closes": (TIMED, [PORT_CLOSES], {}),
    "crash with a lock delay": (DELAYED, [PORT_CLOSES, LOCK_FREED], {}),
    "proof": (TIMED, [LOCK_FREED, events.WorkEnded(""), events.ProofConfirmed(), events.ExitStarted(True)], {}),
    "time of release has come": (TIMED, [events.TimePassed()], {"now_ms": 10_000}),
    "lost": (TIMED, [LOST], {}),
    "lost, with --max-remaining": (TIMED, [LOST], {"remaining_max_ms": 3_000}),
    "lost, with a lock delay": (DELAYED, [LOST], {"remaining_max_ms": 3_000}),
    "granted": (TIMED, [events.TermGranted(TIMED)], {}),
}
"""For each row of the table: the term, the events that the row stands for, and the changes to ``CONTEXT``."""


def _after(state: State, *happened: events.Event, **context: Any) -> tuple[State, list[Effect]]:
    """Apply the events as ``Candidate.handle`` does, and return the last state and all effects."""
    effects: list[Effect] = []
    for event in happened:
        state, todo = machine.handle(state, event, replace(CONTEXT, **context))
        effects += todo
        if state.has_proof:
            state, todo = machine.handle(state, events.TimePassed(), replace(CONTEXT, **context))
            effects += todo
    return state, effects


def _in_phase(phase: str, term: Term = TIMED, seen: tuple[events.Event, ...] = (PORT_OPENS, LOCK_TAKEN)) -> State:
    """Return a state in which the application may work until 10,000 ms. ``seen`` happens before the term begins."""
    found = events.TermInherited(
        term=term, work_ms=None, horizon_ms=9_000, identity="me", is_listening=True, is_locked=True
    )
    paths = {
        "LEADING": [events.TermGranted(term)],
        "STOPPING": [events.TermGranted(term), STEP_DOWN],
        "RESUMING": [found],
        "ABANDONED": [replace(found, work_ms=9_000)],
    }
    state, _ = _after(State(), *seen, *paths[phase])
    assert state.phase.name == phase
    return state


def _cells() -> list[tuple[str, str, str]]:
    lines = [line.split("|")[1:-1] for line in machine.__doc__.splitlines() if line.startswith("| ")]
    (_, *phases), *rows = ([cell.strip() for cell in line] for line in lines)
    assert [row for row, *_ in rows] == list(ROWS)
    return [
        (row, phase, cell) for row, *cells in rows for phase, cell in zip(phases, cells, strict=True) if cell != "-"
    ]


def _outcome(before: State, event: events.Event, **context: Any) -> str:
    """Describe a step in the words of the table."""
    state, effects = _after(before, event, **{"now_ms": 2_000, **context})
    if any(isinstance(effect, ReleaseTerm) for effect in effects):
        assert (state.phase.name, effects[-1].term) == ("IDLE", before.term)
        return "release"
    if (state.phase, machine.due_ms(state)) == (before.phase, machine.due_ms(before)):
        return ""
    return "expire" if (state.phase.name, machine.due_ms(state)) == ("ABANDONED", math.inf) else state.phase.name


@pytest.mark.parametrize(("row", "phase", "cell"), _cells())
def test_event_has_outcome_shown_in_state_table(row: str, phase: str, cell: str) -> None:
    term, causes, context = ROWS[row]
    for event in causes:
        assert _outcome(_in_phase(phase, term), event, **context) == cell, event
