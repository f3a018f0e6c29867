"""What the steps see of Leases and pods, and what the status shows of a migration."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.actions import Declare
from leaderlease.controller.connections.quorum_view import LeaseHistory, Term
from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL, LABEL_SEALED, SealReason
from leaderlease.controller.kube.resource import LABEL_LEASE, LEASE, Json
from leaderlease.controller.kube.sidecar_container import SidecarContainer
from leaderlease.controller.kube.specs import is_gone, lease_spec
from leaderlease.controller.leases.handover import Known, decide
from leaderlease.controller.leases.observe import without_migration
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.plan import plan_writes
from leaderlease.controller.seals.lease_object import record_of, sealed_lease, sealing_patch
from leaderlease.controller.seals.values import DURATION_UNKNOWN_S, EndpointState, Verdict, unsealing_spec
from leaderlease.controller.seals.views import endpoints_of, view_of
from leaderlease.conventions.endpoint import UNSEALER
from support.observations import AT_MS, condition, done, ended, held, holder, observed, of, pod, reasons, status

REPLACES = {"replaces": "shop/lock"}
ENDPOINT = SidecarContainer(leases=frozenset({"billing"}), serves="shop/lock")


def lease(spec: Json, **metadata: Any) -> Json:
    """Return a Lease."""
    return {"metadata": {"namespace": "shop", "name": "lock", "resourceVersion": "1", **metadata}, "spec": spec}


@pytest.mark.parametrize(
    ("stored", "assumed"), [(None, DURATION_UNKNOWN_S), (0, DURATION_UNKNOWN_S), (15, 15), (2**31 - 1, 2**31 - 1)]
)
def test_l22_holder_gets_its_whole_duration_or_a_long_default(stored: int | None, assumed: int) -> None:
    body = lease({"holderIdentity": "old", "leaseDurationSeconds": stored})
    assert (record_of(body, assumed - 0.1).is_free, record_of(body, assumed).is_free) == (False, True)


def test_only_a_program_that_holds_the_lease_tells_its_duration() -> None:
    held = {"holderIdentity": "old", "leaseDurationSeconds": 15}
    released, without = held | {"holderIdentity": ""}, {"holderIdentity": "old"}
    bodies = (lease(held), lease(released), lease(without), lease(held, labels={LABEL_LEASE: "lock"}))
    assert [record_of(body).asked_s for body in bodies] == [15, None, None, None]


def test_l20_seal_has_every_field_and_neither_owner_nor_marks_of_a_mirror() -> None:
    found = lease({"leaseTransitions": 4}, labels={LABEL_LEASE: "lock", "app.kubernetes.io/managed-by": "Helm"})
    patch = sealing_patch(found, sealed_lease("shop/lock", owner="shop/billing", token="abc"))
    assert patch["metadata"]["labels"] == {LABEL_LEASE: None, LABEL_SEALED: "abc"}
    assert patch["metadata"]["ownerReferences"] is None
    assert patch["spec"].keys() >= {"leaseDurationSeconds", "acquireTime", "renewTime"}
    assert (patch["spec"]["holderIdentity"], patch["spec"]["leaseTransitions"]) == ("", 4)


def test_l24_lease_is_a_mirror_only_until_a_program_renews_it() -> None:
    labels = {LABEL_LEASE: "lock"}
    assert record_of(lease({}, labels=labels)).mirrored_by == "shop/lock"
    assert record_of(lease({"renewTime": "2026-01-01T00:00:00.000000Z"}, labels=labels)).mirrored_by == ""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, EndpointState.RUNNING),
        ({"is_ready": False}, EndpointState.RUNNING),
        ({"container": replace(ENDPOINT, serves="lock")}, EndpointState.RUNNING),
        (
            {"container": SidecarContainer(serves="$(NS)/lock"), "injected": frozenset({"billing"})},
            EndpointState.RUNNING,
        ),
        ({"is_pending": True}, EndpointState.NOT_RUNNING),
        ({"has_exited": True}, EndpointState.NOT_RUNNING),
        ({"container": replace(ENDPOINT, not_running="CrashLoopBackOff")}, EndpointState.NOT_RUNNING),
        ({"is_terminating": True}, EndpointState.NONE),
        ({"is_over": True}, EndpointState.NONE),
        ({"container": replace(ENDPOINT, serves="")}, EndpointState.NONE),
        ({"container": replace(ENDPOINT, serves="other/lock")}, EndpointState.NONE),
        ({"container": replace(ENDPOINT, leases=frozenset({"orders"}))}, EndpointState.NONE),
    ],
)
def test_l22_which_pods_have_the_endpoint(changes: dict[str, Any], expected: EndpointState) -> None:
    assert endpoints_of([pod(**{"container": ENDPOINT, **changes})], "billing", "shop/lock") is expected


def test_l23_deleted_leaderlease_works_while_it_has_replaces_and_the_finalizer() -> None:
    def body(spec: Json, *finalizers: str) -> Json:
        return {"metadata": {"deletionTimestamp": "now", "finalizers": finalizers}, "spec": spec}

    assert not is_gone(body(REPLACES, FINALIZER_UNSEAL))
    assert is_gone(body(REPLACES, "foregroundDeletion"))
    assert is_gone(body({}, FINALIZER_UNSEAL))


def test_l24_reconciler_writes_neither_mirror_nor_declaration() -> None:
    assert of(LEASE, plan_writes(observed(held(), REPLACES))) == []
    assert of(Declare, plan_writes(observed(spec=REPLACES, declared=None))) == []


@pytest.mark.parametrize(("spec", "is_asked"), [({}, True), (REPLACES, False)])
def test_l7_holder_with_an_endpoint_is_not_asked_to_step_down(spec: Json, is_asked: bool) -> None:
    pods = (pod(is_terminating=True), pod("billing-1", injected=frozenset({"billing"})))
    assert bool(decide(observed(held(), spec, pods=pods), pods, Known(), now_s=0, unix_s=0).reason) == is_asked


@pytest.mark.parametrize(
    ("reason", "sealed", "elected", "ready", "is_stalled"),
    [
        (SealReason.API_SERVER_ELECTS, "False", "Unknown", "True", False),
        (SealReason.WAITING_FOR_HOLDER, "False", "Unknown", "True", False),
        (SealReason.SEALING, "False", "False", "False", False),
        (SealReason.UNSEALING, "False", "False", "False", False),
        (SealReason.QUORUM_ELECTS, "True", "False", "False", False),
        (SealReason.REQUEST_FAILED, "Unknown", "Unknown", "Unknown", False),
        (SealReason.NOT_ALLOWED, "False", "Unknown", "False", True),
        (SealReason.LEASE_TAKEN, "False", "Unknown", "False", True),
        (SealReason.POLICY_MISSING, "False", "Unknown", "False", True),
    ],
)
def test_l24_conditions_without_a_holder(
    reason: SealReason, sealed: str, elected: str, ready: str, is_stalled: bool
) -> None:
    seen = observed(spec=REPLACES, seal=Verdict(reason, "why"))
    assert condition(seen, "Sealed") == (sealed, reason)
    assert (condition(seen, "LeaderElected")[0], condition(seen, "Ready")[0]) == (elected, ready)
    assert (condition(seen, "Stalled")[0] == "True") == is_stalled


def test_new_operator_keeps_the_condition_until_it_has_a_verdict() -> None:
    seen = done(observed(held(), REPLACES, seal=Verdict(SealReason.QUORUM_ELECTS, "why")))
    assert condition(replace(seen, seal=None, history=ended()), "Sealed") == ("True", "QuorumElects")


def test_l23_term_that_the_operator_wins_is_no_leader() -> None:
    def after(seen: Observed, *terms: Term) -> Observed:
        return without_migration(replace(seen, history=LeaseHistory(terms)))

    first = ended().terms[0]
    own = Term(2, holder(UNSEALER), AT_MS)
    seen = done(after(done(observed(held(), REPLACES)), first))
    unsealing = after(replace(seen, declared=unsealing_spec(seen.wanted)), own, first)
    assert (unsealing.history, unsealing.is_undeclared) == (seen.history, False)
    again = after(seen, Term(3, holder("billing-1"), AT_MS), replace(own, reason="Released"), first)
    assert [one["holder"] for one in status(again)["history"]] == ["billing-1", "billing-0"]
    assert (status(again)["transitions"], reasons(again)) == (2, ["LeaderElected"])


@pytest.mark.parametrize(
    ("replaces", "allowed", "is_allowed"),
    [
        ("shop/lock", [], True),
        ("shop-2/lock", [], False),
        ("bank/lock", [("shop/billing", "bank/lock")], True),
        ("bank/lock", [("shop/orders", "bank/lock"), ("shop/billing", "bank/vault")], False),
        ("bank/lock", [("bank/billing", "bank/lock"), ("bank/lock", "shop/billing")], False),
    ],
)
def test_l24_lease_in_another_namespace_needs_its_own_pair_in_the_allow_list(
    replaces: str, allowed: list[tuple[str, str]], is_allowed: bool
) -> None:
    body = {"metadata": {"namespace": "shop", "name": "billing"}, "spec": {"replaces": replaces}}
    assert view_of(body, lease_spec(body), pods=(), allowed=allowed).is_allowed is is_allowed
