"""The quorum requests and Kubernetes writes that the operator plans for a LeaderLease."""

from typing import Any

import msgspec
import pytest

from leaderlease.controller.actions import Apply, Declare, Delete, Label, Merge, PatchStatus, Post, Withdraw, covers
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import ANNOTATION_HINT, ENDPOINT_SLICE, HINT, LEASE, POD, SERVICE
from leaderlease.controller.kube.specs import declaration, lease_spec
from leaderlease.controller.leases.observed import Foreign, Observed
from leaderlease.controller.leases.plan import plan_gone, plan_writes
from leaderlease.wire.session import Spec
from support.observations import (
    HEALTHY,
    SERVICE_SPEC,
    WORLDS,
    condition,
    done,
    ended,
    held,
    observed,
    of,
    plan,
    pod,
    served,
)

# --- nothing to do -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seen", WORLDS.values(), ids=WORLDS)
def test_plan_is_empty_after_it_has_been_applied(seen: Observed) -> None:
    """The operator must not write to an idle cluster."""
    after = done(seen)
    assert [one for one in plan(after) if not (seen.declare_error and isinstance(one, Declare))] == []


def test_comparison_ignores_server_defaults_but_detects_missing_fields() -> None:
    assert covers({"a": 1, "b": [{"c": 1, "d": 2}]}, {"b": [{"c": 1}]})
    assert not covers({"b": [{"c": 1}, {"c": 2}]}, {"b": [{"c": 1}]})
    assert not covers({"b": []}, {"b": [{"c": 1}]})
    assert not covers(None, {"b": 1})


@pytest.mark.parametrize("observed", [{"b": None}, {}, {"b": []}], ids=["null", "left out", "empty"])
def test_empty_list_matches_null_or_missing_field(observed: Any) -> None:
    """The API server may return an applied empty list as null, or omit it."""
    assert covers(observed, {"b": []})
    assert not covers(observed, {"b": [1]})
    assert not covers(observed, {"b": {}})
    assert not covers({"b": [1]}, {"b": []})


def test_empty_endpoint_slice_of_vacant_lease_is_not_rewritten() -> None:
    """The API server returns the empty endpoint list as null, which must not count as a change."""
    seen = done(observed(ended(), {"leaderService": SERVICE_SPEC}, pods=(pod(),)))
    assert isinstance(seen.endpoints, dict)
    assert plan(msgspec.structs.replace(seen, endpoints={**seen.endpoints, "endpoints": None})) == []


# --- declarations --------------------------------------------------------------------------------------------


def test_new_lease_is_declared() -> None:
    """The lease declaration is sent to the quorum named in the spec, with ``kubernetes`` as its source."""
    times = {"leaseDuration": "750ms", "renewDeadline": "500ms", "retryPeriod": "90ms", "lockDelay": "15s"}
    spec = {"quorum": "eu", "mode": "Paused", "preference": {"policy": "Ordinal", "noFailback": "24h"}, **times}
    (action,) = of(Declare, plan(observed(spec=spec, declared=None)))
    assert (action.quorum, action.name) == ("eu", "shop/billing")
    assert action.spec == Spec(
        750,
        15_000,
        mode="Paused",
        source="kubernetes",
        renew_deadline_ms=500,
        retry_period_ms=90,
        preference="Ordinal",
        no_failback_ms=86_400_000,
    )


@pytest.mark.parametrize("kind", [{}, {"keys": True}, {"shards": 4}, {"replaces": "shop/lock"}], ids=str)
def test_pod_selector_is_declared_as_list_of_pod_uids(kind: dict[str, Any]) -> None:
    """Terminated pods are excluded. Without a selector, all pods are admitted."""
    selector = {"matchLabels": {"app": "billing"}, "matchExpressions": [{"key": "x", "operator": "DoesNotExist"}]}
    spec = lease_spec({"spec": {**kind, "candidates": {"podSelector": selector, "serviceAccountNames": ["b", "a"]}}})
    others = (
        pod("billing-2", labels={"app": "other"}),
        pod("billing-3", is_over=True),
        pod("billing-4", labels={"app": "billing", "x": ""}),
    )
    found = declaration(spec, [pod("billing-1"), pod("billing-0"), *others])
    assert found.pods == ("uid-billing-0", "uid-billing-1")
    assert found.service_accounts == ("a", "b")
    assert declaration(spec, others).pods == (), "a selector that matches nothing admits nobody"
    assert declaration(lease_spec({"spec": kind}), [pod()]).pods is None


@pytest.mark.parametrize(
    ("spec", "deadline_ms", "retry_ms"),
    [
        ({}, 2_000, 500),
        ({"leaseDuration": "30s"}, 20_000, 5_000),
        ({"leaseDuration": "1s"}, 666, 166),
        ({"leaseDuration": "30s", "renewDeadline": "2s"}, 2_000, 500),
        ({"leaseDuration": "30s", "retryPeriod": "1s"}, 20_000, 1_000),
        ({"lockDelay": "0m"}, 2_000, 500),
        ({"leaseDuration": "2500ms", "retryPeriod": "1s"}, 1_666, 1_000),
        ({"leaseDuration": "2500ms", "retryPeriod": "1500ms"}, 2_000, 1_500),
        ({"leaseDuration": "2001ms", "retryPeriod": "1666ms"}, 2_000, 1_666),
        ({"leaseDuration": "1s", "retryPeriod": "555ms"}, 667, 555),
    ],
)
def test_default_renew_deadline_and_retry_period_scale_with_lease_duration(
    spec: Any, deadline_ms: int, retry_ms: int
) -> None:
    """With scaled defaults, long leases tolerate brief outages and short leases need only their duration set."""
    found = declaration(lease_spec({"spec": spec}), [])
    assert (found.renew_deadline_ms, found.retry_period_ms) == (deadline_ms, retry_ms)


@pytest.mark.parametrize("changes", [{"is_declared_known": False}, {"quorum": None}], ids=lambda c: next(iter(c)))
def test_lease_is_not_declared_while_quorum_or_current_declaration_is_unknown(changes: Any) -> None:
    assert of(Declare, plan(observed(declared=None, **changes))) == []


def test_deleted_lease_is_withdrawn_and_role_labels_are_removed() -> None:
    """The operator withdraws only the lease declarations that it created."""
    ours, theirs = Spec(3000, source="kubernetes"), Spec(3000)
    assert plan_gone("q", "shop/billing", ours, (pod(role="leader"), pod("billing-1"))) == [
        Withdraw("q", "shop/billing"),
        Label(pod(role="leader"), None),
    ]
    assert plan_gone("q", "shop/billing", theirs, ()) == []
    assert plan_gone("q", "shop/billing", None, ()) == []


def test_lease_is_declared_before_any_kubernetes_object_is_written() -> None:
    """The status is written only once, after the quorum has accepted or rejected the spec."""
    seen = observed(held(), declared=None)
    assert [type(action) for action in plan(seen)] == [Declare]
    refused = msgspec.structs.replace(seen, declare_error="too few nodes answer")
    assert condition(refused, "Reconciling") == ("True", "Declaring")
    assert len(of(Declare, plan(refused))) == 1, "the declaration stays in the plan, and the writer schedules the retry"
    assert plan(done(done(seen))) == []


def test_pod_without_status_is_parsed_as_unready_with_no_address() -> None:
    metadata = {"namespace": "shop", "name": "a", "uid": "u", "resourceVersion": "5"}
    assert pod_of({"metadata": metadata}) == Pod("shop", "a", "u", {}, "", "", False, False, False, "5")
    assert POD.path("shop", "a") == "/api/v1/namespaces/shop/pods/a"


# --- traffic, labels and the mirror Lease ---


def endpoints(seen: Observed) -> list[Any]:
    """Return the planned endpoints."""
    (action,) = of(ENDPOINT_SLICE, plan(seen if seen.service else served(seen)))
    return list(action.body["endpoints"])


def test_endpoint_slice_is_updated_before_the_pod_labels_and_the_status() -> None:
    kinds = [
        action.kind.name if isinstance(action, Apply) else type(action).__name__
        for action in plan(served(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(),))))
    ]
    assert kinds == ["EndpointSlice", "Label", "Lease", "Post", "PatchStatus"]


@pytest.mark.parametrize(
    ("pods", "addresses", "is_ready"),
    [
        ((pod(),), ["10.0.0.0"], True),
        ((pod(is_ready=False),), ["10.0.0.0"], False),
        ((pod(is_terminating=True),), ["10.0.0.0"], False),
        ((pod(ip=""),), [], None),
        ((pod(is_over=True),), [], None),
        ((), [], None),
        ((pod(uid="uid-of-its-successor"),), [], None),
    ],
)
def test_endpoint_slice_points_to_holder_pod(pods: Any, addresses: list[str], is_ready: bool | None) -> None:
    """The pod is matched by UID, so a replacement with the same name receives no traffic."""
    found = endpoints(observed(held(), {"leaderService": SERVICE_SPEC}, pods=pods))
    assert [one["addresses"][0] for one in found] == addresses
    assert [one["conditions"]["ready"] for one in found] == ([] if is_ready is None else [is_ready])


def test_endpoints_are_removed_when_lease_becomes_vacant() -> None:
    seen = done(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(),)))
    assert endpoints(msgspec.structs.replace(seen, history=ended(), holder_pod=None)) == []


NO_MAJORITY = msgspec.structs.replace(HEALTHY, is_available=False)
SILENCES = [{"is_history_known": False}, {"quorum": NO_MAJORITY}]


@pytest.mark.parametrize("changes", SILENCES, ids=lambda changes: next(iter(changes)))
def test_traffic_routing_is_unchanged_while_quorum_is_unavailable(changes: Any) -> None:
    """The last holder may still be the leader. Its role label changes to ``unknown``."""
    seen = done(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(),)))
    actions = plan(msgspec.structs.replace(seen, history=ended(), holder_pod=None, **changes))
    assert of(ENDPOINT_SLICE, actions) == of(LEASE, actions) == of(SERVICE, actions) == []
    assert [action.role for action in of(Label, actions)] == ["unknown"]


def test_old_leader_label_is_removed_before_new_one_is_set() -> None:
    """Two pods must never have the leader label at the same time."""
    pods = (pod("billing-0", "standby"), pod("billing-1", "leader"), pod("billing-2", is_over=True))
    labels = of(Label, plan(observed(held("billing-0", 2), pods=pods)))
    assert [(one.pod.name, one.role) for one in labels] == [("billing-1", "standby"), ("billing-0", "leader")]


def test_observe_only_mode_writes_no_service_endpoints_or_labels() -> None:
    """The mirror Lease and the status are still updated."""
    actions = plan(observed(held(), {"mode": "ObserveOnly", "leaderService": SERVICE_SPEC}, pods=(pod(),)))
    assert {type(action) for action in actions} == {Apply, Post, PatchStatus}
    assert of(SERVICE, actions) == of(ENDPOINT_SLICE, actions) == []


def test_objects_not_owned_by_lease_are_never_modified() -> None:
    """A name conflict sets the Stalled condition, unless it affects only the mirror Lease."""
    spec = {"leaderService": SERVICE_SPEC}
    seen = observed(held(), spec, service=Foreign(), endpoints=Foreign(), lease=Foreign())
    assert of(Apply, plan(seen)) == []
    assert condition(seen, "Stalled") == ("True", "NameTaken")
    assert condition(seen, "Ready") == ("False", "NameTaken")
    assert condition(observed(held(), lease=Foreign()), "Stalled") == ("", "")


def test_orphaned_objects_are_deleted_by_uid() -> None:
    stray = {"metadata": {"namespace": "shop", "name": "old", "uid": "u"}}
    assert of(Delete, plan(observed(strays=((SERVICE, stray),)))) == [Delete(SERVICE, "shop", "old", "u")]


def test_h37_manual_edits_to_the_mirror_lease_are_reverted() -> None:
    """Editing the mirror Lease changes neither the status nor traffic routing."""
    seen = done(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(),)))
    (mirror,) = of(LEASE, plan(observed(held(), pods=(pod(),))))
    assert mirror.body["metadata"]["annotations"][ANNOTATION_HINT] == HINT
    forged = {**mirror.body, "spec": {**mirror.body["spec"], "holderIdentity": "billing-9"}}
    (again,) = plan(msgspec.structs.replace(seen, lease=forged))
    assert isinstance(again, Apply)
    assert again.kind is LEASE
    assert again.body["spec"]["holderIdentity"] == "billing-0"


def test_mirror_lease_holder_is_cleared_when_lease_becomes_vacant() -> None:
    seen = done(observed(held(), pods=(pod(),)))
    (before,) = of(LEASE, plan(observed(held(), pods=(pod(),))))
    assert before.body["spec"] == {
        "leaseTransitions": 1,
        "leaseDurationSeconds": 3,
        "holderIdentity": "billing-0",
        "acquireTime": "2026-01-01T00:00:00.000000Z",
    }
    (after,) = of(LEASE, plan(msgspec.structs.replace(seen, history=ended(), holder_pod=None)))
    assert after.body["spec"] == {**before.body["spec"], "holderIdentity": None, "acquireTime": None}


def test_child_is_written_only_if_it_is_still_absent_or_unchanged() -> None:
    (created,) = of(LEASE, plan(observed(held())))
    stored = {**created.body, "metadata": {**created.body["metadata"], "resourceVersion": "7"}}
    (changed,) = of(LEASE, plan(observed(ended(), lease=stored)))
    assert (created.is_new, changed.is_new, changed.body["metadata"]["resourceVersion"]) == (True, False, "7")


def test_mirror_on_which_a_program_elects_is_unmarked_instead_of_deleted() -> None:
    (created,) = of(LEASE, plan(observed(held())))
    metadata = {**created.body["metadata"], "uid": "u", "resourceVersion": "7"}
    taken = {"metadata": metadata, "spec": {"holderIdentity": "program", "renewTime": "2026-01-01T00:00:00.000000Z"}}
    (write,) = plan_writes(observed(held(), lease=Foreign(is_election=True), strays=((LEASE, taken),)))
    assert isinstance(write, Merge)
    assert write.body.keys() == {"metadata"}
    assert (write.body["metadata"]["ownerReferences"], write.body["metadata"]["resourceVersion"]) == (None, "7")
