"""The steps of migration and rollback, as a pure state machine (L22 to L24).

A round begins with ``START`` and ends with a ``Rest``. Each state holds one request, and :func:`advance` takes its
answer. At most one side can elect, although several operators may run rounds at once, stop at any step, and have stale
views. ``tests/simulation/test_seal_orders.py`` explores that.

- A round reads the Lease first and the declaration second, and each write is conditional on what it has read. So of an
  opening and an unsealing that overlap, one fails: In has changed the Lease, or Out the declaration. The nodes count an
  equal write of another operator as success. That is enough, because it came after the read.
- The view chooses the direction, and safety does not depend on it. Still, Out needs a list from the API server, so that
  a stale cache or an outage closes nothing.
- A round also writes the ordinary changes of the declaration, so they cannot interrupt its own In. They copy
  ``replaces`` from the generation that they replace.
- The finalizer is added before the Lease is sealed, and removed when the Lease is seen unsealed.
- If the quorum cannot take over, the Lease ends up unsealed, so that the old election works.
"""

from collections.abc import Callable
from enum import Enum
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.seals import condition_texts
from leaderlease.controller.seals.values import (
    Answer,
    CheckPolicy,
    Declared,
    EndpointState,
    LeaseRecord,
    ListPods,
    Pause,
    ReadDeclaration,
    ReadLease,
    Request,
    Rest,
    Seal,
    SetFinalizer,
    StepFailed,
    Unseal,
    Verdict,
    View,
    Win,
    WriteDeclaration,
    is_unsealing,
    unsealing_spec,
)
from leaderlease.conventions.endpoint import least_duration_s, outlasts_program
from leaderlease.paxos.lease import RHO_PPM_DEFAULT
from leaderlease.wire.session import Spec

RECHECK_S: Final = 10.0
"""How often the Lease and the declaration are read while nothing changes. The Lease is not watched."""
POLL_S: Final = 1.0
"""How often they are read while a migration waits."""
STOPPING_S: Final = 2.0
"""How long a holder may go on working after it has released the Lease, as client-go does."""
ABANDONED_S: Final = 30.0
"""How long an expired Lease must stay untouched before it is sealed for pods that do not run.

Such a pod must not end a working election, but its program may exit because the endpoint refuses it.
"""
REFUSED_S: Final = 30.0
"""The pause after the nodes have refused to open the declaration."""


class Step(Enum):
    """What a round is doing. The value completes the sentence "the operator could not ..."."""

    READ_LEASE = "read the Lease"
    READ_DECLARATION = "read the declaration"
    REDECLARE = "declare the lease"
    IN_CHECK_POLICY = "check the admission policy before sealing"
    IN_ADD_FINALIZER = "add the finalizer before sealing"
    IN_CLOSE = "close the declaration before sealing"
    IN_SEAL = "seal the Lease"
    IN_WAIT = "wait for the former holder"
    IN_VERIFY_POLICY = "check the admission policy after sealing"
    IN_VERIFY_LEASE = "read the sealed Lease"
    IN_OPEN = "open the declaration"
    IN_EXPLAIN = "read the declaration after a refusal"
    OUT_LIST_PODS = "list the pods"
    OUT_CLOSE = "close the declaration"
    OUT_WIN = "win the lease before unsealing"
    OUT_UNSEAL = "unseal the Lease"
    OUT_HOLD_OFF = "wait after a refusal"
    RESTORE = "restore the seal"
    ADD_FINALIZER = "add the finalizer"
    REMOVE_FINALIZER = "remove the finalizer"
    CHECK_POLICY = "check the admission policy"
    DONE = "finish"


class State(msgspec.Struct, frozen=True):
    """A round that waits for the answer to ``request``.

    Attributes:
        lease: The Lease, as this round has last read or written it. None if it could not be read.
        declared: The same for the declaration.
        failure: Why the Lease could not be read. The round still brings the declaration up to date.
        refusal: Why the quorum must not take over.
        verdict: What the condition should say from now on. None leaves it as it is.
    """

    step: Step
    request: Request
    lease: LeaseRecord | None = None
    declared: Declared | None = None
    failure: StepFailed | None = None
    refusal: Verdict | None = None
    verdict: Verdict | None = None


START: Final = State(Step.READ_LEASE, ReadLease())


def advance(state: State, answer: Answer, view: View) -> State:
    """Return the state after the answer to ``state.request``, which must not be a ``Rest``."""
    if isinstance(answer, StepFailed):
        return _after_failure(state, answer, view)
    if isinstance(answer, LeaseRecord) and state.step is not Step.IN_VERIFY_LEASE:
        state = replace(state, lease=answer)
    elif isinstance(answer, Declared) and state.step is not Step.IN_EXPLAIN:
        state = replace(state, declared=answer)
    return _AFTER[state.step](state, answer, view)


def _ask(state: State, step: Step, request: Request, verdict: Verdict | None = None) -> State:
    return replace(state, step=step, request=request, verdict=verdict)


def _rest(seconds: float = 0.0, verdict: Verdict | None = None) -> State:
    return State(Step.DONE, Rest(seconds), verdict=verdict)


def _known(state: State) -> tuple[LeaseRecord, Declared]:
    if state.lease is None or state.declared is None:
        raise ValueError(f"internal error: step {state.step.name} ran before the Lease and the declaration were read")
    return state.lease, state.declared


def _is_open(declared: Declared, view: View) -> bool:
    return declared.spec is not None and declared.spec.replaces == view.replaces


def _is_intact(lease: LeaseRecord, view: View) -> bool:
    return lease.sealed_by == view.name and not lease.holder


def _opened(view: View) -> Spec:
    return replace(view.wanted, replaces=view.replaces)


# --- reading, and choosing a direction -----------------------------------------------------------------------


def _read_declaration(state: State, _: LeaseRecord, view: View) -> State:
    return _ask(state, Step.READ_DECLARATION, ReadDeclaration())


def _redeclare(state: State, declared: Declared, view: View) -> State:
    """Bring the declaration up to date, without opening or closing it."""
    wanted = _opened(view) if _is_open(declared, view) else view.wanted
    is_in_out = is_unsealing(declared.spec) and state.lease is not None and state.lease.sealed_by == view.name
    if (declared.spec != wanted or declared.needs_mark) and not is_in_out:
        return _ask(state, Step.REDECLARE, WriteDeclaration(wanted, declared))
    return _choose(state, declared, view)


def _choose(state: State, declared: Declared, view: View) -> State:
    lease = state.lease
    if lease is None:
        return _report_unread_lease(state, declared, view)
    is_open = _is_open(declared, view)
    state = replace(state, refusal=why_refused(lease, view, is_open=is_open))
    if not is_open and lease.sealed_by != view.name:
        return _while_unsealed(state, lease, view)
    if view.endpoints is EndpointState.NONE:
        return _ask(state, Step.OUT_LIST_PODS, ListPods())
    if is_open and _is_intact(lease, view):
        if view.has_finalizer:
            return _rest(RECHECK_S, condition_texts.quorum_elects(view))
        return _ask(state, Step.ADD_FINALIZER, SetFinalizer(is_wanted=True))
    if state.refusal is not None:
        return _close_for_out(state, view)
    return _ask(state, Step.IN_CHECK_POLICY, CheckPolicy(lease))


def why_refused(lease: LeaseRecord, view: View, *, is_open: bool) -> Verdict | None:
    """Return why the Lease must not be sealed (L24)."""
    if not view.is_allowed:
        return condition_texts.not_allowed(view)
    # A seal without an annotation is ours if the declaration is open.
    if lease.sealed_by is not None and lease.sealed_by != view.name and (lease.sealed_by or not is_open):
        return condition_texts.sealed_by_another(view, lease.sealed_by)
    if lease.mirrored_by not in ("", view.name):
        return condition_texts.mirror_of_another(view, lease.mirrored_by)
    return None


def why_too_short(lease: LeaseRecord, view: View) -> Verdict | None:
    """Return why the endpoint would refuse the program that holds the Lease (L12). No step depends on this."""
    asked_s, duration_ms = lease.asked_s, view.wanted.duration_ms
    if asked_s is None or duration_ms is None or outlasts_program(duration_ms, asked_s, RHO_PPM_DEFAULT):
        return None
    least_s = least_duration_s(asked_s, RHO_PPM_DEFAULT)
    return condition_texts.too_short(view, duration_ms=duration_ms, asked_s=asked_s, least_s=least_s)


def _while_unsealed(state: State, lease: LeaseRecord, view: View) -> State:
    if state.refusal is None and not view.is_deleted and _may_begin(lease, view):
        return _ask(state, Step.IN_CHECK_POLICY, CheckPolicy(lease))
    if view.has_finalizer:
        return _ask(state, Step.REMOVE_FINALIZER, SetFinalizer(is_wanted=False))
    if state.refusal is not None:
        return _rest(RECHECK_S, state.refusal)
    # Users should learn of a missing policy before they roll out.
    return _ask(state, Step.CHECK_POLICY, CheckPolicy(lease, is_exact=False))


def _may_begin(lease: LeaseRecord, view: View) -> bool:
    """Return whether the Lease may be sealed: nobody may still lead by it when the quorum elects (L22, step 1)."""
    if view.endpoints is EndpointState.NOT_RUNNING:
        return lease.quiet_s >= (lease.duration_s if lease.holder else 0) + ABANDONED_S
    return view.endpoints is EndpointState.RUNNING and lease.is_free


def _report_unsealed(state: State, is_enforced: bool, view: View) -> State:
    lease, _ = _known(state)
    if not is_enforced:
        return _rest(RECHECK_S, condition_texts.policy_missing(view))
    too_short = why_too_short(lease, view)
    if view.endpoints is EndpointState.NONE:
        return _rest(RECHECK_S, too_short or condition_texts.api_server_elects(view, lease))
    if view.endpoints is EndpointState.NOT_RUNNING:
        return _rest(RECHECK_S, too_short or condition_texts.not_running(view))
    return _rest(POLL_S, (too_short or condition_texts.waiting_for_holder(view, lease)) if lease.holder else None)


# --- In: the quorum begins to elect (L22); restoring a seal (L24) --------------------------------------------


def _begin_in(state: State, is_enforced: bool, view: View) -> State:
    lease, declared = _known(state)
    is_open = _is_open(declared, view)
    if not is_enforced:
        state = replace(state, refusal=condition_texts.policy_missing(view))
        if is_open or lease.sealed_by == view.name:
            return _close_for_out(state, view)
        return _while_unsealed(state, lease, view)
    if not is_open and not lease.is_free:
        return _rest(POLL_S, condition_texts.waiting_for_holder(view, lease))
    # The cache may show a finalizer that is gone, so the request is made in any case.
    return _ask(state, Step.IN_ADD_FINALIZER, SetFinalizer(is_wanted=True))


def _close_for_in(state: State, _: None, view: View) -> State:
    lease, declared = _known(state)
    if _is_open(declared, view):
        return _ask(state, Step.RESTORE, Seal(lease), condition_texts.seal_broken(view))
    return _ask(state, Step.IN_CLOSE, WriteDeclaration(view.wanted, declared), condition_texts.sealing(view))


def _seal_lease(state: State, _: Declared, view: View) -> State:
    return _ask(state, Step.IN_SEAL, Seal(_known(state)[0]))


def _wait_for_former_holder(state: State, _: LeaseRecord, view: View) -> State:
    return _ask(state, Step.IN_WAIT, Pause(STOPPING_S))


def _verify_policy(state: State, _: None, view: View) -> State:
    return _ask(state, Step.IN_VERIFY_POLICY, CheckPolicy(_known(state)[0]))


def _verify_lease(state: State, is_enforced: bool, view: View) -> State:
    return _ask(state, Step.IN_VERIFY_LEASE, ReadLease()) if is_enforced else _rest()


def _open_declaration(state: State, found: LeaseRecord, view: View) -> State:
    lease, declared = _known(state)
    if found.version != lease.version or not _is_intact(found, view):
        return _give_up(Step.IN_SEAL, StepFailed("another client or an admission webhook changes the Lease"), view)
    return _ask(state, Step.IN_OPEN, WriteDeclaration(_opened(view), declared))


def _explain_refusal(state: State, found: Declared, view: View) -> State:
    """Go back, unless the opening has only lost against another write."""
    return _close_for_out(state, view) if found == state.declared else _rest()


def _finish_in(state: State, _: Declared | LeaseRecord, view: View) -> State:
    return _rest(verdict=condition_texts.quorum_elects(view))


# --- Out: the API server elects again (L23) ------------------------------------------------------------------


def _begin_out(state: State, has_endpoint: bool, view: View) -> State:
    return _rest(POLL_S) if has_endpoint else _close_for_out(state, view)


def _close_for_out(state: State, view: View) -> State:
    lease, declared = _known(state)
    if lease.sealed_by != view.name:
        return _ask(state, Step.OUT_CLOSE, WriteDeclaration(view.wanted, declared))
    verdict = (
        condition_texts.seal_not_enforced(view, lease)
        if lease.holder
        else condition_texts.unsealing(view, state.refusal)
    )
    return _ask(state, Step.OUT_CLOSE, WriteDeclaration(unsealing_spec(view.wanted), declared), verdict)


def _win(state: State, _: Declared, view: View) -> State:
    return _ask(state, Step.OUT_WIN, Win()) if _known(state)[0].sealed_by == view.name else _rest()


def _remove_seal(state: State, has_won: bool, view: View) -> State:
    return _ask(state, Step.OUT_UNSEAL, Unseal(_known(state)[0])) if has_won else _rest()


def _finish_out(state: State, _: None, view: View) -> State:
    if state.refusal is not None and state.refusal.reason is SealReason.REQUEST_FAILED:
        # Without this pause, the next round would seal the Lease again before a candidate has taken it.
        return _ask(state, Step.OUT_HOLD_OFF, Pause(REFUSED_S), state.refusal)
    return _rest()


def _start_again(state: State, _: None, view: View) -> State:
    return _rest()


# --- failures ------------------------------------------------------------------------------------------------


def _after_failure(state: State, failure: StepFailed, view: View) -> State:
    if state.step is Step.READ_LEASE:
        return _ask(replace(state, failure=failure), Step.READ_DECLARATION, ReadDeclaration())
    if state.step is Step.IN_OPEN and failure.is_refused:
        refusal = condition_texts.not_opened(view, failure.message)
        return _ask(replace(state, refusal=refusal), Step.IN_EXPLAIN, ReadDeclaration())
    is_unsealed = state.lease is not None and state.lease.sealed_by != view.name
    is_finished = view.is_deleted and view.endpoints is EndpointState.NONE
    if state.step is Step.READ_DECLARATION and is_unsealed and view.has_finalizer and is_finished:
        # No seal is left to remove or restore, so the deletion does not wait for a quorum that may be gone.
        return _ask(state, Step.REMOVE_FINALIZER, SetFinalizer(is_wanted=False))
    return _give_up(state.step, failure, view)


def _report_unread_lease(state: State, declared: Declared, view: View) -> State:
    if not view.is_allowed and not view.has_finalizer and not _is_open(declared, view):
        return _rest(RECHECK_S, condition_texts.not_allowed(view))
    return _give_up(Step.READ_LEASE, state.failure or StepFailed(""), view)


def _give_up(step: Step, failure: StepFailed, view: View) -> State:
    verdict = condition_texts.failed(view, step.value, failure.message)
    if step is Step.RESTORE:
        verdict = Verdict(SealReason.SEAL_BROKEN, f"{condition_texts.seal_broken(view).message}; {verdict.message}")
    return State(Step.DONE, Rest(failure=failure), verdict=verdict)


_AFTER: Final[dict[Step, Callable[[State, Any, View], State]]] = {
    Step.READ_LEASE: _read_declaration,
    Step.READ_DECLARATION: _redeclare,
    Step.REDECLARE: _choose,
    Step.IN_CHECK_POLICY: _begin_in,
    Step.IN_ADD_FINALIZER: _close_for_in,
    Step.IN_CLOSE: _seal_lease,
    Step.IN_SEAL: _wait_for_former_holder,
    Step.IN_WAIT: _verify_policy,
    Step.IN_VERIFY_POLICY: _verify_lease,
    Step.IN_VERIFY_LEASE: _open_declaration,
    Step.IN_OPEN: _finish_in,
    Step.IN_EXPLAIN: _explain_refusal,
    Step.OUT_LIST_PODS: _begin_out,
    Step.OUT_CLOSE: _win,
    Step.OUT_WIN: _remove_seal,
    Step.OUT_UNSEAL: _finish_out,
    Step.OUT_HOLD_OFF: _start_again,
    Step.RESTORE: _finish_in,
    Step.ADD_FINALIZER: _start_again,
    Step.REMOVE_FINALIZER: _start_again,
    Step.CHECK_POLICY: _report_unsealed,
}
"""For each step, the function that takes its answer."""
