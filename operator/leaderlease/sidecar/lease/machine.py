"""One lease of a sidecar as a state machine: a state and an event go in, a state and its effects come out.

Rule 1: no other holder begins before a deadline that the sidecar has published, unless the application has released or
        has provably ended (H23). Proof is the file lock, the drain check, or SIGTERM without either.
Rule 2: a permanent lock has no deadline. Neither a timer nor the death of the application releases it.
Rule 3: the death of the application does not shorten a lock delay: such a lease expires.
Rule 4: a terminating holder keeps renewing until its application has ended.
Rule 5: a nonce is stored before its term is announced, and marked before its end is announced (H18).
Rule 6: an inherited nonce continues only under its own term. Otherwise its lease expires: the application may have been
        promised more than the record says.
Rule 7: proof counts only if ``leader.json`` stops reporting the term in the same turn. Otherwise the application, or
        its next process, can read the term there again. After a slow write, a proof that still holds is repeated.
Rule 8: a candidate whose application seems to be down is elected if no other waits. It steps down again unless the
        application returns soon, because nodes never take a lease from a holder. Until then it publishes only
        short deadlines, because its release has to wait for them.

| Event                   | LEADING              | STOPPING             | RESUMING             | ABANDONED |
|-------------------------|----------------------|----------------------|----------------------|-----------|
| step-down, unhealthy    | STOPPING             |                      |                      |           |
| port closes             | STOPPING (or rule 3) | (rule 3)             | ABANDONED            |           |
| proof                   | release              | release              | release              | release   |
| deadline has passed     |                      | release              |                      | release   |
| lost                    | IDLE or ABANDONED    | IDLE or ABANDONED    |                      |           |
| granted                 |                      |                      | LEADING              | LEADING   |
"""

import math
from typing import Final, assert_never

from msgspec.structs import replace

from leaderlease.sidecar.lease import events
from leaderlease.sidecar.lease.effects import Announce, Effect, Erase, LetExpire, Mark, Release, Save
from leaderlease.sidecar.lease.state import Application, Around, Phase, State, Term

Step = tuple[State, tuple[Effect, ...]]

START_MS: Final = 5_000.0
START_AS_LEADER_MS: Final = 60_000.0
"""The waits of rule 8. The second is for an application that listens only as leader, and starts after the grant."""
WHILE_DOWN_MS: Final = 3_000.0
"""No deadline is further away during the first of these waits."""

STILL_DOWN: Final = "the application has not returned since it crashed"
PORT_CLOSED: Final = "the application has closed its port"
LOCK_FREED: Final = "the application has ended: no process holds its lock file"
RELEASED: Final = "the application released it"
SHUTDOWN: Final = "the sidecar is shutting down"
OUTLIVED: Final = "the application did not end in time, so the lease is not released but expires"
AWAITED: Final = "the application has not released the permanent lock of the previous process"


def step(state: State, event: events.Event, around: Around) -> Step:
    """Return the state after an event, and what the sidecar must do for it."""
    match event:
        case events.Inherited():
            return _inherit(state, event, around), ()
        case events.Granted(term):
            return _resume(state, term, around) if state.phase is Phase.RESUMING else _begin(state, term, around)
        case events.NotResumed(reason):
            return _give_up(state, reason) if state.phase is Phase.RESUMING else (state, ())
        case events.Renewed():
            return state, (Save(), Announce()) if state.phase is Phase.LEADING else ()
        case events.Lost(reason):
            return _lose(state, reason, around) if state.is_renewing else (state, ())
        case events.AskedToStepDown(successor, reason):
            return _step_down(state, successor, reason, around) if state.is_renewing else (state, ())
        case events.HealthChanged(is_healthy, reason):
            return _check_health(_observe(state, is_healthy=is_healthy), reason, around)
        case events.PortSeen(is_open):
            return _check_port(state, is_open, around)
        case events.LockSeen(is_held):
            return _check_lock(state, is_held, around)
        case events.WorkEnded(successor):
            return _prove(replace(state, successor=successor or state.successor), RELEASED, around)
        case events.ProofHolds():
            return _prove(state, state.reason, around)
        case events.Terminating():
            return _observe(state, is_terminating=True), ()
        case events.Exiting(has_ended):
            return _exit(_observe(state, is_terminating=True), has_ended)
        case events.TimePassed():
            return _check_time(state, around)
        case _:
            assert_never(event)


def due_ms(state: State) -> float:
    """Return when the term is released without proof; infinity for never (rule 4)."""
    return math.inf if state.application.is_terminating else state.release_at_ms


def limit_ms(state: State, around: Around) -> float:
    """Return how far away a published deadline may be. Within a term, it never falls (rule 8)."""
    return min(around.remaining_max_ms, WHILE_DOWN_MS if state.awaits_application else math.inf)


def horizon_ms(state: State, around: Around) -> float:
    """Return for how long after the end of this process its deadlines, or those that it inherited, can last."""
    return max(around.remaining_max_ms, state.inherited_until_ms - around.now_ms)


# --- the beginning of a term -------------------------------------------------------------------------------------


def _inherit(state: State, found: events.Inherited, around: Around) -> State:
    state = _observe(replace(state, term=found.term), is_listening=found.is_listening, is_locked=found.is_locked)
    if found.work_ms is None:
        return replace(state, phase=Phase.RESUMING, inherited_until_ms=around.now_ms + found.horizon_ms)
    return replace(
        state,
        phase=Phase.ABANDONED,
        release_at_ms=around.now_ms + found.work_ms,
        successor=found.identity,
        reason=AWAITED if found.term.is_permanent else "",
    )


def _begin(state: State, term: Term, around: Around) -> Step:
    if not state.application.wants_lease:
        return state, (Release(term, ""),)
    # A new grant also proves that an abandoned term has ended.
    wait_ms = math.inf if term.is_permanent else _time_to_start_ms(state.application)
    state = State(
        phase=Phase.LEADING,
        term=term,
        application=state.application,
        start_by_ms=around.now_ms + wait_ms,
        awaits_application=wait_ms == START_MS,
    )
    return state, (Save(), Announce("elected"))


def _time_to_start_ms(application: Application) -> float:
    """Return how long a new holder waits for an application that seems to be down (rule 8)."""
    if application.is_ready:
        return math.inf
    return START_MS if application.is_lock_missing or application.listens_as_standby else START_AS_LEADER_MS


def _resume(state: State, term: Term, around: Around) -> Step:
    if term.number != _term(state).number:
        return _idle(state, ""), (Erase(), Announce(), Release(term, ""))
    until_ms = min(state.inherited_until_ms, around.now_ms + around.remaining_ms)
    state = replace(state, phase=Phase.LEADING, term=term, inherited_until_ms=until_ms)
    if state.application.is_healthy is False:
        return _check_health(state, "", around)
    return state, (Save(), Announce("elected"))


def _give_up(state: State, reason: str) -> Step:
    """End an inherited term that the quorum has not confirmed (rule 6)."""
    if _term(state).is_permanent:
        return replace(state, phase=Phase.ABANDONED, reason=AWAITED), (Mark(math.inf), Announce())
    return _idle(state, reason), (Erase(), Announce())


# --- what the application does -----------------------------------------------------------------------------------


def _check_health(state: State, reason: str, around: Around) -> Step:
    if state.application.is_healthy:
        if not state.is_suspended:
            return state, ()
        return replace(state, phase=Phase.LEADING, is_suspended=False, reason=""), (Save(), Announce("elected"))
    if state.phase is not Phase.LEADING:
        return state, ()
    reason = "the application fails its health check" + (f": {reason}" if reason else "")
    if _term(state).is_permanent:
        # No timer ends this, so it must end when the application recovers. The record stays valid for the same reason.
        return replace(state, phase=Phase.STOPPING, is_suspended=True, reason=reason), (Announce("stopping"),)
    return _step_down(state, "", reason, around)


def _check_port(state: State, is_open: bool, around: Around) -> Step:
    before = state.application
    if is_open == before.is_listening:
        return state, ()
    if is_open:
        as_standby = before.listens_as_standby or state.phase is Phase.IDLE
        return _remember(_observe(state, is_listening=True, listens_as_standby=as_standby, is_port_missing=False))
    # An application that listens only as leader closes its port after each term, and so does one that shuts down.
    is_missing = before.listens_as_standby or state.phase in (Phase.LEADING, Phase.RESUMING)
    if before.is_terminating or (state.term is not None and state.term.is_permanent):
        is_missing = False
    state = _observe(state, is_listening=False, is_port_missing=is_missing)
    if not is_missing or state.term is None:
        return _remember(state)
    if state.term.has_lock_delay or state.phase is Phase.RESUMING:
        return _abandon(state, PORT_CLOSED)
    # A closed port does not prove that the work has ended.
    return _step_down(state, "", PORT_CLOSED, around) if state.phase is Phase.LEADING else (state, ())


def _check_lock(state: State, is_held: bool, around: Around) -> Step:
    if is_held == state.application.is_locked:
        return state, ()
    state = _observe(state, is_locked=is_held, is_lock_missing=not is_held)
    if is_held or state.term is None or state.term.is_permanent:
        return _remember(state)
    if state.term.has_lock_delay:
        return _abandon(state, LOCK_FREED)
    return _prove(state if state.is_renewing else replace(state, successor=""), LOCK_FREED, around)


def _remember(state: State) -> Step:
    """Let the next process know what this one has seen of the application. End the short deadlines of rule 8."""
    if state.phase is not Phase.LEADING:
        return state, ()
    if state.awaits_application and state.application.is_ready:
        return replace(state, awaits_application=False), (Save(), Announce())
    return state, (Save(),)


# --- the end of a term -------------------------------------------------------------------------------------------


def _step_down(state: State, successor: str, reason: str, around: Around) -> Step:
    state = replace(state, successor=successor or state.successor)
    if state.phase is Phase.STOPPING and not state.is_suspended:
        return state, ()
    at_ms = _last_deadline_ms(state, around)
    state = replace(state, phase=Phase.STOPPING, release_at_ms=at_ms, is_suspended=False, reason=reason)
    return state, (Mark(at_ms - around.now_ms), Announce("stopping"))


def _last_deadline_ms(state: State, around: Around) -> float:
    """Return the time until which the application may work if leadership ends now (rules 1 and 2)."""
    if _term(state).is_permanent:
        return math.inf
    # A lost lease has no validity left, although the application was promised some.
    left_ms = min(around.remaining_ms or math.inf, limit_ms(state, around))
    return max(around.now_ms + max(left_ms, around.grace_ms), state.inherited_until_ms)


def _lose(state: State, reason: str, around: Around) -> Step:
    term, effects = _term(state), (Erase(), Announce("lost"))
    if term.is_permanent or term.has_lock_delay or math.isinf(around.remaining_max_ms):
        return _idle(state, reason), effects
    # The published deadlines end long before the lease would expire.
    at_ms = state.release_at_ms if state.phase is Phase.STOPPING else _last_deadline_ms(state, around)
    return replace(state, phase=Phase.ABANDONED, release_at_ms=at_ms, reason=reason), effects


def _abandon(state: State, reason: str) -> Step:
    """Let the term expire (rule 3). It is still released if the pod ends first, as in a rollout."""
    effects = (Erase(), Announce("stopped"), LetExpire(_term(state))) if state.is_renewing else (Erase(), Announce())
    return replace(state, phase=Phase.ABANDONED, release_at_ms=math.inf, reason=reason), effects


def _prove(state: State, reason: str, around: Around) -> Step:
    """Stop leading, because the work has ended. The release follows in the next step (rule 7)."""
    if state.term is None:
        return _idle(state, state.reason), ()
    at_ms = _last_deadline_ms(state, around) if state.phase is Phase.LEADING else state.release_at_ms
    phase = Phase.STOPPING if state.is_renewing else Phase.ABANDONED
    state = replace(state, phase=phase, release_at_ms=at_ms, has_proof=True, is_suspended=False, reason=reason)
    return state, (Mark(at_ms - around.now_ms), Announce())


def _check_time(state: State, around: Around) -> Step:
    if state.phase is Phase.LEADING and not state.application.is_ready and around.now_ms >= state.start_by_ms:
        return _step_down(state, "", STILL_DOWN, around)
    is_proven = state.has_proof and not around.is_in_file
    if not is_proven and around.now_ms < due_ms(state):
        if state.phase is Phase.ABANDONED and around.latest_term > _term(state).number:
            return _idle(state, ""), (Erase(), Announce())
        return replace(state, has_proof=False), ()
    # The application's own release is on the path of every handover, so it does not wait for a list of candidates.
    is_chosen = bool(state.successor) or state.reason == RELEASED or not state.is_renewing
    return _release(state, state.successor if is_chosen else None)


def _release(state: State, successor: str | None) -> Step:
    announce = Announce("released" if state.is_renewing else "")
    return _idle(state, state.reason), (Mark(0.0), announce, Release(_term(state), successor))


def _exit(state: State, has_ended: bool) -> Step:
    if state.term is None:
        return state, ()
    if has_ended:
        return _release(replace(state, reason=SHUTDOWN), (state.successor or None) if state.is_renewing else "")
    record = Mark(math.inf) if state.term.is_permanent else Erase()
    return _idle(state, OUTLIVED), (record, Announce("stopped" if state.is_renewing else ""))


# --- helpers -----------------------------------------------------------------------------------------------------


def _idle(state: State, reason: str) -> State:
    return State(application=state.application, reason=reason)


def _observe(state: State, **seen: bool) -> State:
    application: Application = replace(state.application, **seen)
    return replace(state, application=application)


def _term(state: State) -> Term:
    assert state.term is not None
    return state.term
