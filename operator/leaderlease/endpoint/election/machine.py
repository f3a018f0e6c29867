"""The endpoint's election. Each step takes a state and an event, and returns a new state and effects.

The client cannot be told to stop. So a claimed lease is released only when the client has released it (L5), has been
silent for the whole duration (L6), or has ended (L8). In every other case it stays held, or expires (L4).

| Event                   | FREE     | CLAIMING        | CLAIMED        | CLOSING           |
|-------------------------|----------|-----------------|----------------|-------------------|
| write with a holder     | CLAIMING | 409             | renewal or 409 | 409               |
| release                 | 409      | 409             | CLOSING        | 409               |
| all checks have passed  | -        | CLAIMED         | -              | -                 |
| a check or request ends | -        | FREE            | -              | -                 |
| the lease is lost       | -        | FREE            | FREE           | FREE              |
| its time has come       | -        | -               | release, FREE  | release, FREE     |
| the program has ended   |          | FREE (1)        | CLOSING (1)    |                   |
| a client connects       |          |                 |                | expire, FREE (2)  |

(1) Nothing changes if the claim is that of the previous process, and the claimant has not written since.
(2) Only if the lease is closing because the endpoint exits: the connection shows that the program still runs.
"""

import math
from typing import Final, assert_never

from msgspec.structs import replace

from leaderlease.base.parsing.times import format_duration
from leaderlease.base.parsing.values import shown
from leaderlease.conventions.endpoint import ANSWER_MAX_MS, Code, least_duration_s
from leaderlease.conventions.sidecar import OUTLIVE_KUBELET_MS
from leaderlease.endpoint.election import checks, events, records
from leaderlease.endpoint.election.effects import (
    Acquire,
    Announce,
    Answer,
    Effect,
    Erase,
    LetExpire,
    ReadDeclaration,
    Release,
    Renew,
    Resume,
    Store,
)
from leaderlease.endpoint.election.state import Claim, ClaimPhase, Context, Pending, Stage, State
from leaderlease.endpoint.messages import Refusal, Write
from leaderlease.wire.spec import Spec

Step = tuple[State, tuple[Effect, ...]]

WAIT_MS: Final = ANSWER_MAX_MS - 50
"""How long a request waits for the quorum. The rest of its time is for reading it and sending the answer (L11)."""
PENDING_MAX: Final = 64
"""The most writes that wait for a renewal. An elector has one at a time."""


def handle(state: State, event: events.Event, context: Context) -> Step:
    """Return the state after ``event``, and the effects to carry out.

    Whatever is due happens first, so that a timer that fires late changes no decision.
    """
    state, late = _refuse_late_writes(state, context)
    state, released = _release_if_due(state, context)
    state, effects = _dispatch(state, event, context)
    return state, (*late, *released, *effects)


def due_ms(state: State) -> float:
    """Return when the machine next needs ``TimePassed``, or infinity."""
    return min([_release_due_ms(state), *(one.until_ms for one in state.pending)])


def _dispatch(state: State, event: events.Event, context: Context) -> Step:
    claim = state.claim
    match event:
        case events.Written():
            return _on_write(state, event.request, event.write, context)
        case events.Inherited():
            return _inherit(state, event, context)
        case events.ProgramEnded():
            return _exit(replace(state, is_exiting=True), context)
        case events.ClientConnected() if state.is_end_assumed:
            # The signal was for the endpoint alone, and the program may still believe that it leads.
            return _free(state, _no_majority(context), LetExpire("the program is still running"))
        case events.TimePassed() | events.ClientConnected():
            return state, ()
        case _ if claim is None:
            return state, ()
        case events.Renewed():
            return _on_renewed(state, claim, event.request, context)
        case _ if event.attempt != state.attempt:
            return state, ()
        case events.DeclarationRead():
            return _on_declaration(state, claim, event.spec, context)
        case events.Granted():
            return _on_granted(state, claim, event, context)
        case events.Failed():
            return _give_up_claim(state, event.refusal)
        case events.Lost():
            return _free(state, _no_majority(context), Erase())
        case _:
            assert_never(event)


# --- writes --------------------------------------------------------------------------------------------------


def _on_write(state: State, request: int, write: Write, context: Context) -> Step:
    claim = state.claim
    lease = context.settings.serve_as
    if claim is None:
        refusal = _why_no_claim(state, write, context)
        if refusal is None:
            return _begin_claim(state, request, write, context)
    elif state.phase is ClaimPhase.CLAIMING:
        refusal = _no_majority(context) if context.trouble else Refusal(Code.BUSY, f"{lease} is being acquired")
    elif state.phase is ClaimPhase.CLOSING:
        refusal = Refusal(Code.BUSY, f"{lease} is being released")
    elif _is_renewal(claim, write):
        return _renew(state, claim, request, write, context)
    elif write.holder:
        refusal = Refusal(
            Code.OTHER_CLAIMANT,
            f"{lease} is held by {shown(claim.claimant)} through this endpoint, and not by {shown(write.holder)}; "
            f"it is released {format_duration(claim.granted_ms)} after that holder's last write",
        )
    elif (refusal := _check_version(claim, write)) is None:
        state, effects = _close(state, context, is_end_assumed=False)
        return state, (*effects, Answer(request, records.vacant(claim.term)))
    return state, (Answer(request, refusal),)


def _is_renewal(claim: Claim, write: Write) -> bool:
    if write.holder is not None:
        return write.holder == claim.claimant
    # fabric8's release is a PATCH that only lowers the duration (L5).
    return not write.duration_s == records.VACANT_DURATION_S < claim.asked_s


def _check_version(claim: Claim, write: Write) -> Refusal | None:
    if write.version in ("", str(claim.term)):
        return None
    return Refusal(
        Code.OUTDATED_VERSION,
        f"metadata.resourceVersion: {shown(write.version)} is not the current version, which is {claim.term}; read the "
        "Lease again",
    )


def _no_majority(context: Context) -> Refusal:
    why = context.trouble or f"the nodes did not answer within {format_duration(WAIT_MS)}"
    return Refusal(Code.NO_MAJORITY, f"no majority of the quorum has confirmed {context.settings.lease}: {why}")


# --- claiming (L2) -------------------------------------------------------------------------------------------


def _why_no_claim(state: State, write: Write, context: Context) -> Refusal | None:
    if not write.holder:
        return Refusal(
            Code.NO_HOLDER,
            f"spec.holderIdentity: a value is required, because this pod does not hold {context.settings.serve_as}",
        )
    if state.is_exiting:
        return Refusal(Code.BUSY, "the Lease endpoint is shutting down")
    return checks.check_claimant(write.holder) or checks.check_asked(write.duration_s, context.settings.rho_ppm)


def _begin_claim(state: State, request: int, write: Write, context: Context) -> Step:
    claim = Claim(claimant=write.holder or "", asked_s=write.duration_s or 0)
    waiting = Pending(request=request, asked_s=claim.asked_s, until_ms=context.now_ms + WAIT_MS)
    attempt = state.attempt + 1
    state = replace(
        state, phase=ClaimPhase.CLAIMING, claim=claim, stage=Stage.DECLARATION, attempt=attempt, pending=(waiting,)
    )
    return state, (ReadDeclaration(attempt),)


def _on_declaration(state: State, claim: Claim, spec: Spec | None, context: Context) -> Step:
    settings = context.settings
    if refusal := checks.check_open(spec, settings):
        return _give_up_claim(state, refusal)
    if state.stage is Stage.RECHECK:
        return _complete_claim(state, claim, context)
    # The node refuses a lease that is not declared, unless it declares leases automatically.
    if spec is not None and (refusal := checks.check_duration(spec.duration_ms, claim.asked_s, settings)):
        return _give_up_claim(state, refusal)
    return replace(state, stage=Stage.GRANT), (Acquire(state.attempt, _duration_to_ask_s(claim, context)),)


def _duration_to_ask_s(claim: Claim, context: Context) -> int:
    return least_duration_s(claim.asked_s, context.settings.rho_ppm) or claim.asked_s


def _on_granted(state: State, asked: Claim, grant: events.Granted, context: Context) -> Step:
    claim = replace(
        asked,
        term=grant.term,
        granted_ms=grant.duration_ms or 0,
        acquired_unix_ms=context.unix_ms,
        renewed_unix_ms=context.unix_ms,
    )
    if state.stage is Stage.RESUME:
        if grant.term == asked.term:
            return _complete_claim(state, claim, context)
        # No check has passed for this term, and the client may still believe in the previous one.
        return _free(state, _no_majority(context), Erase(), LetExpire(f"term {asked.term} could not be resumed"))
    state = replace(state, claim=claim, stage=Stage.RECHECK)
    if refusal := checks.check_duration(grant.duration_ms, claim.asked_s, context.settings):
        return _give_up_claim(state, refusal)
    if context.settings.is_sealed:
        # The operator closes the declaration, and then wins the lease. So one of the two sees the other (L21, L23).
        return state, (ReadDeclaration(state.attempt),)
    return _complete_claim(state, claim, context)


def _complete_claim(state: State, claim: Claim, context: Context) -> Step:
    claim = replace(claim, heard_ms=context.now_ms)
    renewals = (Renew(one.request, one.until_ms - context.now_ms) for one in state.pending)
    return replace(state, phase=ClaimPhase.CLAIMED, claim=claim, stage=None), (Store(claim), Announce(claim), *renewals)


def _give_up_claim(state: State, refusal: Refusal) -> Step:
    """End an attempt. No client has seen its grant, so that can be released at once."""
    if state.stage is Stage.RECHECK:
        return _free(state, refusal, Release(refusal.message))
    return _free(state, refusal, *([Erase()] if state.stage is Stage.RESUME else []))


def _inherit(state: State, saved: events.Inherited, context: Context) -> Step:
    claim = Claim(claimant=saved.claimant, asked_s=saved.asked_s, term=saved.term, is_inherited=True)
    attempt = state.attempt + 1
    state = replace(state, phase=ClaimPhase.CLAIMING, claim=claim, stage=Stage.RESUME, attempt=attempt)
    return state, (Resume(attempt, _duration_to_ask_s(claim, context)),)


# --- renewing (L3) -------------------------------------------------------------------------------------------


def _renew(state: State, claim: Claim, request: int, write: Write, context: Context) -> Step:
    settings = context.settings
    asked_s = claim.asked_s if write.duration_s is None else write.duration_s
    refusal = checks.check_asked(asked_s, settings.rho_ppm) or checks.check_duration(
        claim.granted_ms, asked_s, settings
    )
    if refusal is not None:
        # The duration is fixed for the term. If this write counted as a sign of life, it would never end (L6).
        return state, (Answer(request, refusal),)
    state = replace(state, claim=replace(claim, heard_ms=context.now_ms, is_inherited=False))
    refusal = _check_version(claim, write)
    if refusal is None and len(state.pending) >= PENDING_MAX:
        refusal = Refusal(Code.BUSY, f"{PENDING_MAX} other writes of {settings.serve_as} are waiting for the quorum")
    if refusal is not None:
        return state, (Answer(request, refusal),)
    waiting = Pending(request=request, asked_s=asked_s, until_ms=context.now_ms + WAIT_MS)
    return replace(state, pending=(*state.pending, waiting)), (Renew(request, WAIT_MS),)


def _on_renewed(state: State, claim: Claim, request: int, context: Context) -> Step:
    waiting = next((one for one in state.pending if one.request == request), None)
    if waiting is None:
        return state, ()
    state = replace(state, pending=tuple(one for one in state.pending if one is not waiting))
    if context.remaining_ms < waiting.asked_s * 1_000:
        return state, (Answer(request, _no_majority(context)),)
    claim = replace(claim, asked_s=waiting.asked_s, renewed_unix_ms=context.unix_ms)
    return replace(state, claim=claim), (Store(claim), Answer(request, records.claimed(claim)))


def _refuse_late_writes(state: State, context: Context) -> Step:
    late = [one for one in state.pending if one.until_ms <= context.now_ms]
    if not late:
        return state, ()
    state = replace(state, pending=tuple(one for one in state.pending if one not in late))
    return state, tuple(Answer(one.request, _no_majority(context)) for one in late)


# --- releasing (L4 to L6, L8) --------------------------------------------------------------------------------


def _close(state: State, context: Context, *, is_end_assumed: bool) -> Step:
    refusal = Refusal(Code.BUSY, f"{context.settings.serve_as} is being released")
    answers = (Answer(one.request, refusal) for one in state.pending)
    # The kubelet may have sent SIGTERM at the end of the grace period, while the program still runs (L8).
    release_ms = context.now_ms + max(context.settings.grace_ms, OUTLIVE_KUBELET_MS if is_end_assumed else 0)
    closing = replace(state, phase=ClaimPhase.CLOSING, pending=(), release_ms=release_ms, is_end_assumed=is_end_assumed)
    return closing, (Erase(), *answers)


def _exit(state: State, context: Context) -> Step:
    if state.claim is not None and state.claim.is_inherited:
        # The restart has closed the program's connections, so nothing would show that it still runs.
        return state, ()
    if state.phase is ClaimPhase.CLAIMED:
        return _close(state, context, is_end_assumed=True)
    if state.phase is ClaimPhase.CLAIMING:
        return _give_up_claim(state, Refusal(Code.BUSY, "the Lease endpoint is shutting down"))
    return state, ()


def _release_due_ms(state: State) -> float:
    if state.phase is ClaimPhase.CLAIMED and state.claim is not None:
        return records.silence_ends_ms(state.claim)
    return state.release_ms if state.phase is ClaimPhase.CLOSING else math.inf


def _release_if_due(state: State, context: Context) -> Step:
    if state.claim is None or context.now_ms < _release_due_ms(state):
        return state, ()
    if state.phase is ClaimPhase.CLAIMED:
        reason = f"the program has not written the Lease for {format_duration(state.claim.granted_ms)}"
    else:
        reason = "the program has ended" if state.is_end_assumed else "the program has released the Lease"
    return _free(state, _no_majority(context), Erase(), Release(reason))


def _free(state: State, refusal: Refusal, *effects: Effect) -> Step:
    """Become free, and refuse the writes that wait."""
    answers = (Answer(one.request, refusal) for one in state.pending)
    return State(attempt=state.attempt, is_exiting=state.is_exiting), (*effects, *answers)
