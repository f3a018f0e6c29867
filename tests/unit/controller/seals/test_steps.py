"""Single rounds of migration and rollback: which requests they make, and what they report."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.seals.steps import ABANDONED_S, RECHECK_S, REFUSED_S, START, State, Step, advance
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
    Rest,
    Seal,
    SetFinalizer,
    StepFailed,
    Unseal,
    Verdict,
    View,
    Win,
    WriteDeclaration,
    unsealing_spec,
)
from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.wire.session import Spec

CLOSED = Spec(16_000, source="kubernetes")
OPEN = replace(CLOSED, replaces="shop/lock")
VIEW = View(name="shop/billing", replaces="shop/lock", wanted=CLOSED, endpoints=EndpointState.RUNNING)
FREE = LeaseRecord(version="1")
HELD = LeaseRecord(version="1", holder="old", duration_s=15)
SEALED = LeaseRecord(version="1", sealed_by="shop/billing")
READS = [Step.READ_LEASE, Step.READ_DECLARATION]
IN = [step for step in Step if step.name.startswith("IN_") and step is not Step.IN_EXPLAIN]
UNSEALING = [Step.OUT_CLOSE, Step.OUT_WIN, Step.OUT_UNSEAL]
OUT = [Step.OUT_LIST_PODS, *UNSEALING]


class Round:
    """Runs one round against a Lease and a declaration that nobody else writes.

    Args:
        answers: Replace the answers of some steps. Their requests then have no effect.
        drift: Changes the view before each step.
    """

    def __init__(
        self,
        lease: LeaseRecord,
        spec: Spec | None,
        answers: dict[Step, Answer] | None = None,
        drift: Callable[[View], View] = lambda view: view,
        **changes: Any,
    ) -> None:
        self.lease = lease
        self.declared = Declared(spec, 1, "node")
        self.view = replace(VIEW, **changes)
        self.states: list[State] = []
        state = START
        while not isinstance(state.request, Rest):
            self.states.append(state)
            answer = answers[state.step] if answers and state.step in answers else self._serve(state)
            self.view = drift(self.view)
            state = advance(state, answer, self.view)
        self.rest = state.request
        self.verdicts = [one.verdict for one in (*self.states, state) if one.verdict is not None]
        self.steps = [one.step for one in self.states]

    def _serve(self, state: State) -> Answer:
        match state.request:
            case Seal(lease):
                assert lease.version == self.lease.version
                self.lease = LeaseRecord(version=f"{lease.version}+", sealed_by=self.view.name)
                return self.lease
            case Unseal():
                self.lease = replace(self.lease, sealed_by=None)
            case WriteDeclaration(spec, after):
                assert after == self.declared
                self.declared = Declared(spec, after.generation + 1, after.origin)
                return self.declared
            case SetFinalizer(is_wanted):
                self.view = replace(self.view, has_finalizer=is_wanted)
        simple: dict[type, Answer] = {
            ReadLease: self.lease,
            ReadDeclaration: self.declared,
            CheckPolicy: True,
            ListPods: False,
            Win: True,
        }
        return simple.get(type(state.request))

    @property
    def verdict(self) -> Verdict:
        """The last verdict."""
        return self.verdicts[-1]


@pytest.mark.parametrize("lease", [LeaseRecord(), FREE, replace(HELD, quiet_s=15.0), SEALED])
def test_l22_lease_that_is_absent_released_or_expired_is_sealed_after_the_finalizer(lease: LeaseRecord) -> None:
    done = Round(lease, CLOSED)
    assert done.steps == READS + IN
    assert (done.declared.spec, done.lease.sealed_by, done.view.has_finalizer) == (OPEN, "shop/billing", True)
    assert [one.reason for one in done.verdicts] == [SealReason.SEALING, SealReason.QUORUM_ELECTS]


def test_l22_lease_with_a_holder_is_left_alone_for_its_duration() -> None:
    done = Round(replace(HELD, quiet_s=14.9), CLOSED)
    assert done.steps == [*READS, Step.CHECK_POLICY]
    assert done.verdict.reason is SealReason.WAITING_FOR_HOLDER
    assert "'old' holds Lease shop/lock" in done.verdict.message


@pytest.mark.parametrize(("lease", "is_missing"), [(LeaseRecord(), True), (FREE, False), (HELD, False)])
def test_lease_that_does_not_exist_is_pointed_out_before_a_rollout(lease: LeaseRecord, is_missing: bool) -> None:
    verdict = Round(lease, CLOSED, endpoints=EndpointState.NONE).verdict
    assert (verdict.reason, "does not exist" in verdict.message) == (SealReason.API_SERVER_ELECTS, is_missing)


def test_l22_pods_that_change_at_every_step_do_not_delay_the_opening() -> None:
    def drift(view: View) -> View:
        return replace(view, wanted=replace(CLOSED, pods=(*(view.wanted.pods or ()), "another")))

    done = Round(FREE, CLOSED, drift=drift)
    assert done.steps == [*READS, Step.REDECLARE, *IN]
    assert done.declared.spec is not None
    assert done.declared.spec.replaces == "shop/lock"


@pytest.mark.parametrize(
    "answers",
    [
        {Step.IN_VERIFY_POLICY: False},
        {Step.IN_VERIFY_LEASE: replace(SEALED, version="9")},
        {Step.IN_ADD_FINALIZER: StepFailed("403")},
        {Step.IN_SEAL: StepFailed("409")},
    ],
)
def test_l22_declaration_stays_closed_after_a_failed_step(answers: dict[Step, Answer]) -> None:
    done = Round(FREE, CLOSED, answers)
    assert (done.steps[-1], done.declared.spec) == (*answers, CLOSED)


@pytest.mark.parametrize(("quiet_s", "is_sealed"), [(15.0, False), (15.0 + ABANDONED_S, True)])
def test_pods_that_do_not_run_take_over_only_an_abandoned_lease(quiet_s: float, is_sealed: bool) -> None:
    done = Round(replace(HELD, quiet_s=quiet_s), CLOSED, endpoints=EndpointState.NOT_RUNNING)
    assert (done.lease.sealed_by is not None) == is_sealed


@pytest.mark.parametrize("endpoints", [EndpointState.RUNNING, EndpointState.NOT_RUNNING])
@pytest.mark.parametrize("changes", [{}, {"is_deleted": True}, {"is_allowed": False}])
def test_steady_state_only_reads(endpoints: EndpointState, changes: dict[str, bool]) -> None:
    done = Round(SEALED, OPEN, endpoints=endpoints, has_finalizer=True, **changes)
    assert (done.steps, done.rest, done.verdict.reason) == (READS, Rest(RECHECK_S), SealReason.QUORUM_ELECTS)


@pytest.mark.parametrize(("lease", "spec"), [(SEALED, OPEN), (HELD, CLOSED), (HELD, None)])
def test_l21_ordinary_change_neither_opens_nor_closes(lease: LeaseRecord, spec: Spec | None) -> None:
    paused = replace(CLOSED, mode="Paused")
    done = Round(lease, spec, wanted=paused, has_finalizer=lease is SEALED)
    written = [one.request.spec for one in done.states if isinstance(one.request, WriteDeclaration)]
    assert written == [replace(paused, replaces=spec.replaces if spec else "")]


def test_l21_declaration_that_is_open_for_another_lease_is_closed() -> None:
    assert Round(HELD, replace(CLOSED, replaces="shop/earlier")).declared.spec == CLOSED


@pytest.mark.parametrize(
    "answers",
    [
        {Step.READ_LEASE: StepFailed("", is_outage=True)},
        {Step.OUT_LIST_PODS: StepFailed("403")},
        {Step.OUT_LIST_PODS: True},
    ],
)
def test_l23_outage_or_stale_cache_closes_nothing(answers: dict[Step, Answer]) -> None:
    assert Round(SEALED, OPEN, answers, endpoints=EndpointState.NONE, has_finalizer=True).declared.spec == OPEN


@pytest.mark.parametrize("wanted", [replace(CLOSED, mode="Paused", pods=()), Spec(None, identities=("a",))])
@pytest.mark.parametrize("is_declared", [True, False])
def test_l23_operator_can_win_whatever_is_declared(wanted: Spec, is_declared: bool) -> None:
    done = Round(SEALED, wanted if is_declared else None, wanted=wanted, endpoints=EndpointState.NONE)
    assert done.steps[-4:] == OUT
    spec = done.declared.spec
    assert spec is not None
    assert (spec.mode, spec.identities, spec.replaces, spec.duration_ms is None) == ("Active", (UNSEALER,), "", False)
    assert Round(done.lease, spec, wanted=wanted, endpoints=EndpointState.NONE).declared.spec == wanted


def test_l23_seal_stays_while_the_lease_is_held() -> None:
    done = Round(SEALED, OPEN, {Step.OUT_WIN: False}, endpoints=EndpointState.NONE)
    assert (done.lease, done.verdict.reason) == (SEALED, SealReason.UNSEALING)
    assert Round(SEALED, unsealing_spec(CLOSED), endpoints=EndpointState.NONE).steps == READS + OUT


@pytest.mark.parametrize("endpoints", list(EndpointState))
def test_l23_finalizer_is_removed_only_from_an_unsealed_lease(endpoints: EndpointState) -> None:
    deleted = {"endpoints": endpoints, "is_deleted": True, "has_finalizer": True}
    assert Round(SEALED, OPEN, {Step.OUT_WIN: False}, **deleted).view.has_finalizer
    assert Round(SEALED, OPEN, {Step.READ_DECLARATION: StepFailed("no quorum")}, **deleted).view.has_finalizer
    assert Round(SEALED, OPEN, {Step.READ_LEASE: StepFailed("403")}, **deleted).view.has_finalizer
    assert Round(FREE, CLOSED, **deleted).steps == [*READS, Step.REMOVE_FINALIZER]
    # While pods exist, the operator may still have to restore the seal.
    without_quorum = Round(LeaseRecord(), OPEN, {Step.READ_DECLARATION: StepFailed("no quorum")}, **deleted)
    assert without_quorum.view.has_finalizer == (endpoints is not EndpointState.NONE)


def test_lease_of_a_deleted_namespace_is_not_created_again() -> None:
    done = Round(LeaseRecord(), OPEN, endpoints=EndpointState.NONE, is_deleted=True, has_finalizer=True)
    assert (done.steps, done.declared.spec) == ([*READS, Step.OUT_LIST_PODS, Step.OUT_CLOSE], CLOSED)


def test_finalizer_that_was_removed_is_added_again() -> None:
    assert Round(SEALED, OPEN).view.has_finalizer


@pytest.mark.parametrize("lease", [LeaseRecord(), HELD, replace(SEALED, holder="old"), replace(SEALED, sealed_by="")])
def test_l24_broken_seal_is_restored_at_once(lease: LeaseRecord) -> None:
    done = Round(lease, OPEN)
    assert (done.steps[-1], done.lease.sealed_by, done.declared.spec) == (Step.RESTORE, "shop/billing", OPEN)
    failing = Round(lease, OPEN, {Step.RESTORE: StepFailed("403")}).verdict
    assert (failing.reason, "403" in failing.message) == (SealReason.SEAL_BROKEN, True)


REFUSALS: list[tuple[LeaseRecord, dict[str, Any], SealReason, str]] = [
    (FREE, {"is_allowed": False}, SealReason.NOT_ALLOWED, "{leaderLease: shop/billing, lease: shop/lock}"),
    (replace(FREE, sealed_by="shop/orders"), {}, SealReason.LEASE_TAKEN, "sealed by LeaderLease 'shop/orders'"),
    (replace(FREE, mirrored_by="shop/lock"), {}, SealReason.LEASE_TAKEN, "mirror of LeaderLease shop/lock"),
    (FREE, {"answers": {Step.IN_CHECK_POLICY: False}}, SealReason.POLICY_MISSING, "Kubernetes 1.30"),
]


@pytest.mark.parametrize(("lease", "changes", "reason", "words"), REFUSALS)
def test_l24_refused_lease_is_not_written(
    lease: LeaseRecord, changes: dict[str, Any], reason: SealReason, words: str
) -> None:
    done = Round(lease, CLOSED, **changes)
    assert (done.lease, done.declared.spec, done.view.has_finalizer) == (lease, CLOSED, False)
    assert (done.verdict.reason, words in done.verdict.message) == (reason, True)
    assert not done.verdict.message.startswith("the API server elects"), "the running pods cannot lead there"
    done = Round(lease, OPEN, **changes)
    assert (done.lease, done.declared.spec) == (lease, CLOSED)


@pytest.mark.parametrize("changes", [{"is_allowed": False}, {"answers": {Step.IN_CHECK_POLICY: False}}])
def test_l24_refused_seal_is_removed_although_pods_exist(changes: dict[str, Any]) -> None:
    assert Round(SEALED, CLOSED, **changes).steps[-3:] == UNSEALING


@pytest.mark.parametrize(
    ("holder", "reason", "words"),
    [("", SealReason.UNSEALING, "PolicyMissing"), ("old", SealReason.SEAL_BROKEN, "two leaders: 'old'")],
)
def test_removed_policy_is_named_while_the_seal_waits_for_the_holder(
    holder: str, reason: SealReason, words: str
) -> None:
    verdict = Round(replace(SEALED, holder=holder), CLOSED, {Step.IN_CHECK_POLICY: False, Step.OUT_WIN: False}).verdict
    assert (verdict.reason, words in verdict.message) == (reason, True)


def test_unreadable_lease_that_is_not_allowed_is_reported_as_not_allowed() -> None:
    done = Round(FREE, None, {Step.READ_LEASE: StepFailed("403")}, is_allowed=False)
    assert (done.verdict.reason, done.declared.spec) == (SealReason.NOT_ALLOWED, CLOSED)


def test_missing_policy_is_reported_before_any_pod_has_the_endpoint() -> None:
    done = Round(HELD, CLOSED, {Step.CHECK_POLICY: False}, endpoints=EndpointState.NONE)
    assert done.verdict.reason is SealReason.POLICY_MISSING


def test_seal_is_removed_for_a_while_if_the_nodes_refuse_to_open() -> None:
    done = Round(FREE, CLOSED, {Step.IN_OPEN: StepFailed("node-2 has level 5", is_refused=True)})
    assert (done.lease.sealed_by, done.states[-1].request) == (None, Pause(REFUSED_S))
    assert "node-2 has level 5" in done.verdict.message


def test_opening_that_loses_against_another_write_just_starts_again() -> None:
    answers: dict[Step, Answer] = {
        Step.IN_OPEN: StepFailed("", is_refused=True),
        Step.IN_EXPLAIN: Declared(OPEN, 9, "node"),
    }
    assert Round(FREE, CLOSED, answers).steps[-1] is Step.IN_EXPLAIN


@pytest.mark.parametrize("endpoints", EndpointState)
@pytest.mark.parametrize("quiet_s", [0.0, 15.0, 15.0 + ABANDONED_S])
def test_l24_too_short_duration_changes_the_report_and_no_step(endpoints: EndpointState, quiet_s: float) -> None:
    held = replace(HELD, quiet_s=quiet_s)
    fit, short = (Round(replace(held, asked_s=asked_s), CLOSED, endpoints=endpoints) for asked_s in (15, 60))
    assert (short.steps, short.rest, short.declared) == (fit.steps, fit.rest, fit.declared)
    assert fit.verdict.reason is not SealReason.DURATION_TOO_SHORT
    if fit.verdict.reason is SealReason.QUORUM_ELECTS:
        assert short.verdicts == fit.verdicts
    else:
        assert short.verdict.reason is SealReason.DURATION_TOO_SHORT
        assert "at least 62s" in short.verdict.message


def test_program_that_no_duration_outlasts_is_told_to_shorten_its_own() -> None:
    assert "shorten the program's own" in Round(replace(HELD, asked_s=2**31 - 1), CLOSED).verdict.message


def test_open_declaration_without_a_mark_is_written_again_and_stays_open() -> None:
    read = advance(START, SEALED, VIEW)
    unmarked = Declared(OPEN, 1, "node", needs_mark=True)
    assert advance(read, unmarked, VIEW).request == WriteDeclaration(OPEN, unmarked)
    assert advance(read, Declared(OPEN, 1, "node"), VIEW).step is not Step.REDECLARE
