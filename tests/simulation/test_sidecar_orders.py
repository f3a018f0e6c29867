"""An exhaustive search of event orderings in ``sidecar/lease/machine.py`` that checks the deadline invariant.

No other holder may start before a deadline that the sidecar has published, unless the application has released the
lease or is known to have exited. The modeled application reads every response and every file, and relies on the latest
deadline. The sidecar can be killed between any two effects. The quorum is assumed to be correct, so without a release
the next holder starts only after the lease expires.
"""

import math
from collections import deque
from collections.abc import Iterator
from functools import cache

import pytest
from msgspec import Struct
from msgspec.structs import replace

from leaderlease.sidecar.lease import effects, events, machine
from leaderlease.sidecar.lease.state import Application, State, StepContext, Term, TermPhase

VALIDITY, GRACE = 2, 1
STATES_MAX = 1_000_000
ALWAYS_POSSIBLE = (
    events.ResumeFailed(),
    events.TermLost(""),
    events.StepDownRequested("", ""),
    events.TimePassed(),
    events.ExitStarted(False),
)


class Rules(Struct, frozen=True):
    is_permanent: bool = False
    has_lock_delay: bool = False
    limits: tuple[float, ...] = (math.inf,)
    """Values of ``--max-remaining``. The first process uses the first value, and later processes may use any."""
    is_down_at_grant: bool = False

    @property
    def term(self) -> Term:
        return Term(nonce="n", number=1, is_permanent=self.is_permanent, has_lock_delay=self.has_lock_delay)


class Record(Struct, frozen=True):
    work: float | None
    horizon: float
    is_listening: bool
    is_locked: bool


class World(Struct, frozen=True, cache_hash=True, gc=False):
    """The model's state during one term. Times are relative to the current time, so they decrease as time passes."""

    sidecar: State | None
    limit: float
    is_granted: bool = False
    validity: float = 0
    record: Record | None = None
    file: float = 0
    """The deadline published in the leader file."""
    is_file_stuck: bool = False
    promised: float = 0
    is_alive: bool = True
    has_lock: bool = False
    has_died: bool = False
    has_consented: bool = False
    """Whether the application has called ``release`` or its pod has terminated."""
    is_released: bool = False


class Violated(Exception):
    pass


def _published(world: World, rules: Rules) -> float:
    if world.sidecar is None or world.sidecar.phase is not TermPhase.LEADING:
        return 0
    limit = machine.limit_ms(world.sidecar, _context_now(world))
    return world.validity if rules.is_permanent else min(world.validity, limit)


def _context(state: State, event: object, validity: float, file: float, limit: float) -> StepContext:
    is_valid = (state.is_holding and not state.is_expiring) or isinstance(event, events.TermGranted)
    return StepContext(
        now_ms=0,
        remaining_ms=validity if is_valid and not isinstance(event, events.TermLost) else 0,
        is_in_file=file > 0,
        latest_term=1,
        grace_ms=GRACE,
        remaining_max_ms=limit,
    )


@cache
def _step(state: State, event: object, validity: float, file: float, limit: float) -> machine.StepResult:
    """Run one step of the state machine.

    The result can be cached because the step is a pure function, and many model states give it the same inputs.
    """
    return machine.handle(state, event, _context(state, event, validity, file, limit))


def _context_now(world: World) -> StepContext:
    return _context(world.sidecar, None, world.validity, world.file, world.limit)


def _carry_out(world: World, rules: Rules, effect: object) -> World:
    match effect:
        case effects.SaveRecord():
            seen, horizon = world.sidecar.application, machine.horizon_ms(world.sidecar, _context_now(world))
            return replace(world, record=Record(None, horizon, seen.is_listening, seen.is_locked))
        case effects.MarkReleased(work) if world.record is not None:
            return replace(world, record=replace(world.record, work=work))
        case effects.EraseRecord():
            return replace(world, record=None)
        case effects.PublishState() if not world.is_file_stuck:
            return replace(world, file=_published(world, rules))
        case effects.ReleaseTerm():
            if world.promised > 0:
                raise Violated("released before a published deadline")
            return replace(world, is_released=True)
    return world


def _handle(world: World, rules: Rules, event: object) -> Iterator[World]:
    """Yield the state after the event, and each state that results from killing the sidecar before an effect."""
    before = world.sidecar
    state, todo = _step(before, event, world.validity, world.file, world.limit)
    if state != before:
        world = replace(world, sidecar=state)
    killed_in = None
    for effect in todo:
        if world is not killed_in:
            killed_in = world
            yield replace(world, sidecar=None)
        if isinstance(effect, effects.ReleaseTerm) and before.term is not None and not world.has_consented:
            if rules.is_permanent:
                raise Violated("a permanent lock was released without its application")
            if rules.has_lock_delay and before.reason in (machine.LOCK_FREED, machine.PORT_CLOSED):
                raise Violated("a death skipped the lock delay")
            if before.application.is_draining and not before.has_proof:
                raise Violated("a draining holder was released on a timer")
        world = _carry_out(world, rules, effect)
    if state.has_proof:
        yield from _handle(world, rules, events.TimePassed())
    else:
        yield world


def _later(world: World) -> World:
    def sooner(time: float) -> float:
        return max(0, time - 1)

    state = world.sidecar
    if state is not None:
        at, until = sooner(state.release_at_ms), sooner(state.inherited_until_ms)
        # One step stands for the whole wait for the hook, which would otherwise multiply the states.
        abandon_at = 0 if state.abandon_at_ms < math.inf else math.inf
        state = replace(state, release_at_ms=at, inherited_until_ms=until, abandon_at_ms=abandon_at)
    return replace(
        world, sidecar=state, validity=sooner(world.validity), file=sooner(world.file), promised=sooner(world.promised)
    )


def _restart(world: World, rules: Rules) -> Iterator[World]:
    world, record = replace(world, sidecar=State()), world.record
    if record is None:
        yield world
        return
    found = events.TermInherited(
        term=rules.term,
        work_ms=record.work,
        horizon_ms=record.horizon,
        identity="me",
        is_listening=record.is_listening,
        is_locked=record.is_locked,
    )
    yield from _handle(world, rules, found)


def _happenings(world: World, rules: Rules) -> Iterator[tuple[World, object]]:
    """Yield each event that the running sidecar can receive, together with the model's state at that moment."""
    state, full = world.sidecar, math.inf if rules.is_permanent else VALIDITY
    if not world.is_granted or (state.phase is TermPhase.RESUMING and world.validity > 0):
        yield replace(world, is_granted=True, validity=full), events.TermGranted(rules.term)
    if state.is_holding and not state.is_expiring and world.validity > 0:
        yield replace(world, validity=full), events.TermRenewed()
    for event in ALWAYS_POSSIBLE:
        yield world, event
    if not state.application.is_terminating:
        yield world, events.TerminationStarted(has_drain=False)
        yield world, events.TerminationStarted(has_drain=True)
    yield world, events.HealthChanged(not state.application.is_healthy, "")
    # A port can close while the application works.
    yield world, events.PortChecked(not state.application.is_listening)
    has_ended = state.application.is_terminating and not world.is_alive
    yield replace(world, has_consented=world.has_consented or has_ended), events.LockChecked(world.has_lock)
    yield replace(world, is_alive=False, promised=0, has_consented=True), events.ExitStarted(True)
    if world.is_alive:
        yield replace(world, promised=0, has_consented=True), events.WorkEnded("")


def _moves(world: World, rules: Rules, *, uses_lock: bool) -> Iterator[tuple[str, World]]:
    yield "time passes", _later(world)
    yield "the file breaks or works again", replace(world, is_file_stuck=not world.is_file_stuck)
    if world.is_alive and not world.has_died:
        yield "the application dies", replace(world, is_alive=False, has_lock=False, has_died=True, promised=0)
    if not world.is_alive and not world.has_consented:
        yield "the application starts", replace(world, is_alive=True, has_lock=uses_lock)
    if world.sidecar is None:
        for limit in rules.limits:
            yield from (("the sidecar starts", after) for after in _restart(replace(world, limit=limit), rules))
        return
    yield "the sidecar is killed", replace(world, sidecar=None)
    for before, event in _happenings(world, rules):
        try:
            for after in _handle(before, rules, event):
                yield (
                    type(event).__name__,
                    replace(after, sidecar=None) if isinstance(event, events.ExitStarted) else after,
                )
        except Violated as error:
            raise Violated(f"{type(event).__name__}: {error}") from None


def _read(world: World, rules: Rules) -> World:
    """Let the application read its deadline, and clear text fields that would only enlarge the state space."""
    if world.is_alive:
        world = replace(world, promised=max(world.promised, world.file, _published(world, rules)))
    state = world.sidecar
    if state is None:
        return world
    reason = state.reason if rules.has_lock_delay and state.reason in (machine.LOCK_FREED, machine.PORT_CLOSED) else ""
    seen = replace(state.application, is_port_missing=False, is_lock_missing=False)
    return replace(world, sidecar=replace(state, reason=reason, successor="", application=seen))


def _can_be_released(world: World) -> bool:
    is_known = world.record is not None or (world.sidecar is not None and world.sidecar.term is not None)
    return not world.is_granted or (world.validity > 0 and is_known)


def explore(rules: Rules, *, uses_lock: bool) -> int:
    """Explore all reachable states and return the number of states in which the lease was released.

    Raises:
        Violated: The invariant does not hold. The message lists the shortest event sequence that violates it.
    """
    sidecar = State(application=Application(is_lock_missing=rules.is_down_at_grant))
    first = World(sidecar, rules.limits[0], has_lock=uses_lock)
    paths, waiting, releases = {first: ""}, deque([first]), 0
    reached: set[World] = set()
    _step.cache_clear()  # A test may have changed the machine.
    while waiting:
        world = waiting.popleft()
        try:
            moves = list(_moves(world, rules, uses_lock=uses_lock))
        except Violated as error:
            raise Violated(f"{paths[world]}{error}") from None
        for words, moved in moves:
            if moved in reached:
                continue
            reached.add(moved)
            if (after := _read(moved, rules)) in paths:
                continue
            paths[after] = f"{paths[world]}{words}, "
            if after.is_released:
                releases += 1
                assert after.promised == 0 or after.has_consented, paths[after]
            elif _can_be_released(after):
                waiting.append(after)
        assert len(paths) < STATES_MAX
    return releases


@pytest.mark.parametrize("uses_lock", [False, pytest.param(True, marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "rules",
    [Rules(), Rules(limits=(1,)), Rules(has_lock_delay=True), Rules(is_permanent=True, limits=(1,))],
    ids=["timed", "limited", "lock delay", "permanent"],
)
def test_h23_no_order_of_events_releases_the_lease_before_the_published_deadline(rules: Rules, uses_lock: bool) -> None:
    assert explore(rules, uses_lock=uses_lock) > 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "rules", [Rules(limits=(1, math.inf)), Rules(is_down_at_grant=True)], ids=["another limit", "down at the grant"]
)
def test_h23_sidecar_honors_a_published_deadline_even_if_later_deadlines_are_shorter(
    rules: Rules, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine, "WHILE_DOWN_MS", 1)
    assert explore(rules, uses_lock=True) > 0


@pytest.mark.slow
@pytest.mark.parametrize("rules", [Rules(), Rules(limits=(1,))], ids=["timed", "limited"])
def test_h23_sidecar_honors_a_published_deadline_after_it_has_stopped_renewing(
    rules: Rules, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine, "RELEASE_SOON_MS", 0)
    assert explore(rules, uses_lock=False) > 0


def test_model_checker_detects_a_sidecar_that_releases_its_lease_too_early(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(machine, "_last_deadline_ms", lambda state, context: context.now_ms + context.grace_ms)
    with pytest.raises(Violated, match="TermGranted, StepDownRequested, time passes, TimePassed: released before"):
        explore(Rules(), uses_lock=False)
