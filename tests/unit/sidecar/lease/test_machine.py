"""Tests of single steps of ``sidecar/lease/machine.py``, including every cell of the table in its docstring."""

import math
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.sidecar.lease import events, machine
from leaderlease.sidecar.lease.effects import (
    Effect,
    EraseRecord,
    MarkReleased,
    Notice,
    PublishState,
    ReleaseTerm,
    SaveRecord,
    StopRenewing,
)
from leaderlease.sidecar.lease.state import State, StepContext, Term

TIMED = Term(nonce="n", number=1, is_permanent=False, has_lock_delay=False)
DELAYED, PERMANENT = replace(TIMED, has_lock_delay=True), replace(TIMED, is_permanent=True)
CONTEXT = StepContext(
    now_ms=1_000, remaining_ms=9_000, is_in_file=False, latest_term=1, grace_ms=2_000, remaining_max_ms=math.inf
)
STEP_DOWN, LOST = events.StepDownRequested("pod-b", "asked"), events.TermLost("revoked")
PORT_OPENS, PORT_CLOSES = events.PortChecked(True), events.PortChecked(False)
LOCK_TAKEN, LOCK_FREED = events.LockChecked(True), events.LockChecked(False)
HEALTHY, UNHEALTHY = events.HealthChanged(True, ""), events.HealthChanged(False, "status 503")
WORK_ENDED, EXITS = events.WorkEnded(""), events.ExitStarted(True)
DRAINS, SIGTERM = events.TerminationStarted(has_drain=True), events.TerminationStarted(has_drain=False)
STOPS_LAST = events.TerminationStarted(has_drain=False, is_last=True)
HOOK = events.StopHookRan()
ROWS = {
    "step-down, unhealthy": (TIMED, [STEP_DOWN, UNHEALTHY], {}),
    "port closes": (TIMED, [PORT_CLOSES], {}),
    "crash with a lock delay": (DELAYED, [PORT_CLOSES, LOCK_FREED], {}),
    "proof": (TIMED, [LOCK_FREED, WORK_ENDED, events.ProofConfirmed(), EXITS], {}),
    "time of release has come": (TIMED, [events.TimePassed()], {"now_ms": 10_000}),
    "lost": (TIMED, [LOST], {}),
    "lost, with --max-remaining": (TIMED, [LOST], {"remaining_max_ms": 3_000}),
    "lost, with a lock delay": (DELAYED, [LOST], {"remaining_max_ms": 3_000}),
    "granted": (TIMED, [events.TermGranted(TIMED)], {}),
}
"""For each row of the table: the term, the events that the row stands for, and the changes to ``CONTEXT``."""


def _after(state: State, *happened: events.Event, **context: Any) -> tuple[State, list[Effect]]:
    """Apply the events as ``LeaseDriver.handle`` does, and return the last state and all effects."""
    effects: list[Effect] = []
    for event in happened:
        state, todo = machine.handle(state, event, replace(CONTEXT, **context))
        effects += todo
        if state.has_proof:
            state, todo = machine.handle(state, events.TimePassed(), replace(CONTEXT, **context))
            effects += todo
    return state, effects


def _in_phase(phase: str, term: Term = TIMED, seen: tuple[events.Event, ...] = (PORT_OPENS, LOCK_TAKEN)) -> State:
    """Return a state in the given phase, in which the application's deadline is at 10,000 ms.

    The events in ``seen`` are applied before the term starts.
    """
    found = events.TermInherited(
        term=term, work_ms=None, horizon_ms=9_000, identity="me", is_listening=True, is_locked=True
    )
    paths = {
        "IDLE": [],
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
    """Apply ``event`` and return the outcome in the notation of the state table in ``machine.py``."""
    state, effects = _after(before, event, **{"now_ms": 2_000, **context})
    if any(isinstance(effect, ReleaseTerm) for effect in effects):
        assert (state.phase.name, effects[-1].term) == ("IDLE", before.term)
        return "release"
    if (state.phase, machine.due_ms(state)) == (before.phase, machine.due_ms(before)):
        return ""
    return "expire" if (state.phase.name, machine.due_ms(state)) == ("ABANDONED", math.inf) else state.phase.name


@pytest.mark.parametrize(("row", "phase", "cell"), _cells())
def test_state_machine_matches_the_transition_table(row: str, phase: str, cell: str) -> None:
    term, causes, context = ROWS[row]
    for event in causes:
        before = _in_phase(phase, term)
        if event == PORT_CLOSES:
            before = replace(before, application=replace(before.application, is_locked=False))
        assert _outcome(before, event, **context) == cell, event


@pytest.mark.parametrize(
    ("phase", "term", "happened", "expected"),
    [
        ("IDLE", TIMED, [UNHEALTHY, events.TermGranted(TIMED)], [ReleaseTerm(TIMED, "")]),
        ("IDLE", TIMED, [WORK_ENDED], []),
        ("LEADING", TIMED, [events.ResumeFailed()], []),
        ("STOPPING", TIMED, [events.TermRenewed()], []),
        ("LEADING", TIMED, [DRAINS, PORT_CLOSES], [SaveRecord()]),
        ("LEADING", PERMANENT, [PORT_CLOSES, LOCK_FREED], [SaveRecord(), SaveRecord()]),
        (
            "LEADING",
            PERMANENT,
            [UNHEALTHY, HEALTHY, HEALTHY],
            [PublishState(Notice.STOPPING), SaveRecord(), PublishState(Notice.ELECTED)],
        ),
        ("LEADING", DELAYED, [LOCK_FREED], [EraseRecord(), PublishState(Notice.STOPPED), StopRenewing(DELAYED)]),
        ("RESUMING", DELAYED, [LOCK_FREED], [EraseRecord(), PublishState()]),
        (
            "RESUMING",
            replace(TIMED, number=0),
            [events.TermGranted(TIMED)],
            [EraseRecord(), PublishState(), ReleaseTerm(TIMED, "")],
        ),
    ],
)
def test_sidecar_state_machine_returns_expected_effects_for_each_event_sequence(
    phase: str, term: Term, happened: list[events.Event], expected: list[Effect]
) -> None:
    assert _after(_in_phase(phase, term), *happened)[1] == expected


@pytest.mark.parametrize(
    ("phase", "event", "successor"),
    [
        ("LEADING", WORK_ENDED, ""),
        ("LEADING", PORT_CLOSES, None),
        ("STOPPING", events.WorkEnded("pod-c"), "pod-c"),
        ("STOPPING", LOCK_FREED, "pod-b"),
        ("STOPPING", EXITS, "pod-b"),
        ("ABANDONED", WORK_ENDED, "me"),
        ("ABANDONED", LOCK_FREED, ""),
        ("ABANDONED", EXITS, ""),
    ],
)
def test_choice_of_successor_depends_on_why_the_lease_is_released(
    phase: str, event: events.Event, successor: str | None
) -> None:
    state, effects = _after(_in_phase(phase), event)
    effects += _after(state, events.TimePassed(), now_ms=10_000)[1]
    assert effects[-1] == ReleaseTerm(TIMED, successor)


@pytest.mark.parametrize(
    ("phase", "term", "happened", "reason"),
    [
        ("LEADING", TIMED, [PORT_CLOSES], machine.PORT_CLOSED),
        ("LEADING", DELAYED, [PORT_CLOSES], machine.PORT_CLOSED),
        ("LEADING", TIMED, [LOCK_FREED, WORK_ENDED], machine.LOCK_FREED),
        ("LEADING", DELAYED, [LOCK_FREED], machine.LOCK_FREED),
        ("LEADING", TIMED, [UNHEALTHY, events.ProofConfirmed()], UNHEALTHY.reason),
        ("LEADING", PERMANENT, [UNHEALTHY], UNHEALTHY.reason),
        ("LEADING", PERMANENT, [UNHEALTHY, HEALTHY], ""),
        ("LEADING", TIMED, [EXITS], machine.SHUTDOWN),
        ("LEADING", TIMED, [events.ExitStarted(False)], machine.OUTLIVED),
        ("RESUMING", PERMANENT, [events.ResumeFailed()], machine.AWAITED),
        ("ABANDONED", PERMANENT, [], machine.AWAITED),
        ("ABANDONED", TIMED, [], ""),
    ],
)
def test_sidecar_state_includes_reason_why_leadership_ended(
    phase: str, term: Term, happened: list[events.Event], reason: str
) -> None:
    state, _ = _after(_in_phase(phase, term), *happened)
    assert state.reason.endswith(reason) if reason else not state.reason


@pytest.mark.parametrize(
    ("phase", "after", "due_ms"),
    [
        ("LEADING", "STOPPING", 11_000),
        ("STOPPING", "STOPPING", 10_000),
        ("RESUMING", "ABANDONED", math.inf),
        ("ABANDONED", "ABANDONED", 10_000),
    ],
)
def test_h23_lease_is_not_released_early_while_the_leader_file_still_claims_leadership(
    phase: str, after: str, due_ms: float
) -> None:
    state, effects = _after(_in_phase(phase), WORK_ENDED, now_ms=2_000, is_in_file=True)
    assert (state.phase.name, machine.due_ms(state)) == (after, due_ms)
    assert effects == [MarkReleased(due_ms - 2_000), PublishState()]


def test_h18_released_permanent_lock_is_not_resumed_when_the_application_recovers() -> None:
    state, _ = _after(_in_phase("LEADING", PERMANENT), UNHEALTHY, WORK_ENDED, is_in_file=True)
    assert _outcome(state, HEALTHY) == ""


def test_losing_the_lease_during_a_step_down_does_not_reschedule_the_release() -> None:
    state, _ = _after(_in_phase("STOPPING"), LOST, now_ms=5_000, remaining_ms=0, remaining_max_ms=9_000)
    assert machine.due_ms(state) == 10_000


@pytest.mark.parametrize(("event", "outcome"), [(PORT_CLOSES, "expire"), (LOCK_FREED, "release")])
def test_restarted_sidecar_needs_only_one_check_to_detect_that_the_application_crashed(
    event: events.Event, outcome: str
) -> None:
    assert _outcome(_in_phase("RESUMING", seen=()), event) == outcome


def test_resumed_lease_uses_the_lock_delay_that_the_node_returns() -> None:
    state, _ = _after(_in_phase("RESUMING"), events.TermGranted(DELAYED))
    assert _outcome(state, LOCK_FREED) == "expire"


def test_new_leader_steps_down_if_its_application_does_not_recover() -> None:
    """The application counts as down until it holds its lock file, even if its port is open.

    In contrast to other leaders, the holder of a permanent lock does not step down.
    """
    crashed, late_ms = (LOCK_TAKEN, LOCK_FREED), CONTEXT.now_ms + machine.START_MS
    state, _ = _after(_in_phase("LEADING", TIMED, crashed), PORT_OPENS)
    state, _ = _after(state, events.TimePassed(), now_ms=late_ms)
    assert (machine.due_ms(state), state.successor, state.reason) == (
        late_ms + machine.WHILE_DOWN_MS,
        "",
        machine.STILL_DOWN,
    )
    assert _outcome(_in_phase("LEADING", PERMANENT, crashed), events.TimePassed(), now_ms=late_ms) == ""


# --- shutdown ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("term", "seen", "happened", "due_ms"),
    [
        (TIMED, (), [SIGTERM], 10_000),
        (DELAYED, (), [SIGTERM], 10_000),
        (PERMANENT, (), [SIGTERM], math.inf),
        (TIMED, (), [STOPS_LAST], 3_800),
        (PERMANENT, (), [STOPS_LAST], 3_800),
        (TIMED, (PORT_OPENS,), [STOPS_LAST, PORT_CLOSES], 3_800),
        (TIMED, (), [STOPS_LAST, PORT_OPENS, PORT_CLOSES], 10_000),
        (TIMED, (), [STOPS_LAST, LOCK_TAKEN], math.inf),
        (PERMANENT, (), [STOPS_LAST, LOCK_FREED], 3_800),
    ],
)
def test_h23_without_proof_sigterm_is_a_step_down_that_only_the_kubelet_can_shorten(
    term: Term, seen: tuple[events.Event, ...], happened: list[events.Event], due_ms: float
) -> None:
    state, effects = _after(_in_phase("LEADING", term, seen), *happened)
    assert (state.phase.name, machine.due_ms(state)) == ("STOPPING", due_ms)
    assert [effect for effect in effects[1:] if effect != StopRenewing(term)] == [PublishState(Notice.STOPPING)]


@pytest.mark.parametrize(
    ("term", "happened", "context", "stops"),
    [
        (TIMED, [SIGTERM], {}, True),
        (DELAYED, [SIGTERM], {}, True),
        (TIMED, [STEP_DOWN, SIGTERM], {}, True),
        (TIMED, [SIGTERM], {"remaining_max_ms": 4_000}, True),
        (TIMED, [SIGTERM], {"grace_ms": 9_000}, True),
        (TIMED, [STOPS_LAST, PORT_OPENS], {}, True),
        (TIMED, [SIGTERM], {"grace_ms": 9_001}, False),
        (TIMED, [SIGTERM], {"remaining_ms": machine.RELEASE_SOON_MS}, False),
        (TIMED, [STOPS_LAST], {}, False),
        (TIMED, [STEP_DOWN], {}, False),
        (TIMED, [STEP_DOWN, DRAINS], {}, False),
        (TIMED, [LOCK_TAKEN, STEP_DOWN, SIGTERM], {}, False),
        (PERMANENT, [SIGTERM], {"remaining_ms": math.inf}, False),
    ],
)
def test_h23_renewals_stop_only_if_a_terminating_sidecar_no_longer_needs_them(
    term: Term, happened: list[events.Event], context: dict[str, float], stops: bool
) -> None:
    state, effects = _after(_in_phase("LEADING", term, ()), *happened, *[events.TimePassed()] * 2, **context)
    assert (state.phase.name, effects.count(StopRenewing(term))) == ("STOPPING", stops)


@pytest.mark.parametrize(("seen", "event"), [((), DRAINS), ((LOCK_TAKEN,), SIGTERM), ((LOCK_TAKEN,), STOPS_LAST)])
def test_terminating_sidecar_that_will_get_proof_keeps_leading(
    seen: tuple[events.Event, ...], event: events.Event
) -> None:
    state, effects = _after(_in_phase("LEADING", TIMED, seen), event)
    assert (state.phase.name, machine.due_ms(state), effects) == ("LEADING", math.inf, [])


@pytest.mark.parametrize(
    "happened",
    [
        [LOCK_TAKEN, HOOK, STEP_DOWN],
        [LOCK_TAKEN, STEP_DOWN, HOOK],
        [STEP_DOWN, HOOK, LOCK_TAKEN],
        [LOCK_TAKEN, HOOK, UNHEALTHY],
        [LOCK_TAKEN, HOOK, PORT_CLOSES],
        [LOCK_TAKEN, PORT_CLOSES, HOOK],
    ],
)
@pytest.mark.parametrize("term", [TIMED, DELAYED])
def test_h23_after_the_stop_hook_only_proof_releases_while_the_lock_file_is_held(
    term: Term, happened: list[events.Event]
) -> None:
    """The record makes a restarted sidecar wait too."""
    state, effects = _after(_in_phase("LEADING", term, (PORT_OPENS,)), *happened)
    assert [effect for effect in effects if isinstance(effect, MarkReleased)][-1] == MarkReleased(math.inf)
    state, effects = _after(state, events.TimePassed(), now_ms=1e9)
    assert (state.phase.name, effects) == ("STOPPING", [])
    assert _outcome(state, WORK_ENDED) == "release"
    assert _outcome(state, LOCK_FREED) == ("expire" if term.has_lock_delay else "release")


@pytest.mark.parametrize("phase", ["LEADING", "STOPPING"])
def test_h23_port_that_closes_without_the_stop_hook_does_not_skip_the_lock_delay(phase: str) -> None:
    state, effects = _after(_in_phase(phase, DELAYED), PORT_CLOSES, PORT_OPENS, events.TimePassed())
    assert (state.phase.name, machine.due_ms(state), effects[0]) == ("STOPPING", math.inf, MarkReleased(math.inf))
    assert _outcome(state, LOCK_FREED) == "expire"
    assert _outcome(state, events.TimePassed(), now_ms=CONTEXT.now_ms + machine.HOOK_LATE_MS) == "expire"


def test_h23_lost_lease_is_not_released_after_the_stop_hook_while_the_lock_file_is_held() -> None:
    state, _ = _after(_in_phase("LEADING"), HOOK, LOST, remaining_max_ms=3_000)
    assert (state.phase.name, machine.due_ms(state)) == ("ABANDONED", math.inf)


@pytest.mark.parametrize("seen", [HOOK, LOCK_TAKEN])
def test_stop_hook_or_lock_file_alone_changes_no_handover(seen: events.Event) -> None:
    state, effects = _after(_in_phase("LEADING", TIMED, ()), seen, STEP_DOWN)
    assert (machine.due_ms(state), effects[-2]) == (10_000, MarkReleased(9_000))


def test_term_that_is_resumed_after_sigterm_is_not_reported() -> None:
    state = _in_phase("RESUMING")
    state = replace(state, application=replace(state.application, is_locked=False))
    state, effects = _after(state, SIGTERM, events.TermGranted(TIMED))
    assert (machine.due_ms(state), effects) == (10_000, [MarkReleased(9_000), PublishState(Notice.STOPPING)])


@pytest.mark.parametrize("term", [DELAYED, PERMANENT])
@pytest.mark.parametrize("happened", [[SIGTERM, LOCK_FREED], [LOCK_FREED, SIGTERM, LOCK_FREED]])
def test_free_lock_file_ends_every_kind_of_lease_after_sigterm(term: Term, happened: list[events.Event]) -> None:
    state, _ = _after(_in_phase("LEADING", term), *happened[:-1])
    assert _outcome(state, happened[-1]) == "release"


def test_terminating_sidecar_does_not_name_itself_as_successor() -> None:
    assert _after(_in_phase("ABANDONED"), SIGTERM, WORK_ENDED)[1][-1] == ReleaseTerm(TIMED, "")


@pytest.mark.parametrize(
    ("term", "happened", "timeout_ms", "delay_ms"),
    [
        (TIMED, [SIGTERM], 9_000, 9_000),
        (TIMED, [SIGTERM], 8_000, CONTEXT.grace_ms),
        (TIMED, [SIGTERM], 500, 500),
        (TIMED, [STOPS_LAST], 8_000, 8_000),
        (TIMED, [DRAINS], 8_000, 8_000),
        (DELAYED, [LOCK_TAKEN, LOCK_FREED, SIGTERM], 8_000, 8_000),
        (PERMANENT, [SIGTERM], 8_000, 8_000),
        (TIMED, [WORK_ENDED, SIGTERM], 8_000, 0),
    ],
)
def test_terminating_sidecar_stays_only_while_it_can_expect_to_release(
    term: Term, happened: list[events.Event], timeout_ms: float, delay_ms: float
) -> None:
    state, _ = _after(_in_phase("LEADING", term, ()), *happened)
    assert machine.exit_delay_ms(state, CONTEXT, timeout_ms) == delay_ms
