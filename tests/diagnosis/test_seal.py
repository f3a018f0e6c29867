"""Which cause ``explain`` reports for a lease that replaces a Kubernetes Lease."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from diagnosis.test_explain import explained, pod, unlabelled
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import Explanation, Leader, Term
from leaderlease.diagnosis.facts import (
    EndpointReport,
    LeaseFacts,
    PodFacts,
    RefusalReport,
    Replacement,
    SidecarReport,
    WorkloadFacts,
)
from leaderlease.diagnosis.sidecars import FORMER, SILENT, parse_report
from leaderlease.wire.session import Spec

SERVED = "kube-system/controller"
CLOSED = LeaseFacts(spec=Spec(16_000, source="kubernetes"))
OPEN = LeaseFacts(spec=Spec(16_000, source="kubernetes", replaces=SERVED))
HELD = replace(OPEN, holder=Leader("web-0", "uid-web-0"), term=4)
SEALED = Replacement(SERVED)
UNSEALED = Replacement(SERVED, "ApiServerElects", "the API server elects")


def reading(code: str = "", message: str = "", age_ms: int = 0, **changes: Any) -> SidecarReport:
    refusal = RefusalReport(code, message, age_ms) if code else None
    return SidecarReport("waiting", endpoint=replace(EndpointReport(5, 33_000, refusal), **changes))


def endpoint(name: str = "web-0", **changes: Any) -> PodFacts:
    sound = {"serves": SERVED, "report": reading(), "running_ms": 600_000, "workload": "deployment/web"}
    return pod(name, **sound | changes)


def why(*pods: PodFacts, lease: LeaseFacts = OPEN, **changes: Any) -> Explanation:
    return explained(*pods, lease=lease, **{"replacement": SEALED} | changes)


def reasons(found: Explanation) -> list[str]:
    return [one.reason for one in found.candidates]


@pytest.mark.parametrize("reason", ["WaitingForHolder", "SealNotAllowed", "LeaseTaken", "PolicyMissing", "NotSealed"])
def test_closed_declaration_is_explained_with_the_operators_words(reason: str) -> None:
    old = unlabelled(name="old-0", workload="deployment/web")
    found = why(
        endpoint(report=reading("NotOpen")), old, lease=CLOSED, replacement=Replacement(SERVED, reason, "words")
    )
    assert (found.reason, found.message, reasons(found)) == (reason, "words", ["ApiServerElects", "Waiting"])
    assert found.command.startswith("kubectl -n shop ")


@pytest.mark.parametrize("stale", [SEALED, UNSEALED])
def test_status_that_does_not_fit_the_pods_or_the_nodes_points_to_the_operator(stale: Replacement) -> None:
    found = why(endpoint(), lease=CLOSED, replacement=stale)
    assert (found.reason, "operator is running" in found.advice) == ("NotSealed", True)


def test_user_who_cannot_read_the_leaderlease_learns_that_it_is_closed() -> None:
    assert why(endpoint(), lease=CLOSED, replacement=None, has_resource=None).reason == "NotSealed"


@pytest.mark.parametrize(
    ("pods", "reason", "words"),
    [
        ((), "ApiServerElects", "API server elects"),
        ((pod(sidecar="wanted"),), "InjectionMissed", "at the API server"),
        ((endpoint(serves="kube-system/typo"),), "ReplacesMismatch", "kube-system/typo"),
        ((endpoint(not_running="ImagePullBackOff"),), "SidecarNotRunning", "ImagePullBackOff"),
        ((endpoint(running_ms=None),), "ProgramNotRunning", "not running"),
        ((unlabelled(annotated_lease=SERVED),), "EndpointMissing", "lacks the label"),
    ],
)
def test_mistake_of_a_pod_is_why_the_migration_does_not_begin(pods: Any, reason: str, words: str) -> None:
    found = why(*pods, lease=CLOSED, replacement=UNSEALED)
    assert (found.reason, words in found.message) == (reason, True)


def test_workload_whose_pods_the_webhook_refuses_is_why_the_migration_does_not_begin() -> None:
    refused = WorkloadFacts(name="deployment/web", leases=frozenset({"billing"}), failure="annotation differs")
    assert why(lease=CLOSED, replacement=UNSEALED, workloads=(refused,)).reason == "NoPods"


def test_annotation_without_replaces_needs_a_new_leaderlease_unless_the_endpoint_needs_no_seal() -> None:
    found = why(endpoint(), lease=CLOSED, replacement=None)
    assert (found.reason, f"replaces: {SERVED}" in found.advice) == ("ReplacesMismatch", True)
    assert why(endpoint(sidecar="own"), lease=CLOSED, replacement=None).reason == "Electing"


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        (pod("web-1", sidecar="wanted"), "InjectionMissed"),
        (pod("web-1"), "EndpointMissing"),
        (unlabelled(name="web-1", workload="deployment/web"), "EndpointMissing"),
        (unlabelled(name="web-1", is_selected=True), "EndpointMissing"),
    ],
)
def test_pod_without_an_endpoint_is_denied_by_the_seal(other: PodFacts, reason: str) -> None:
    found = why(endpoint(), other, lease=HELD)
    assert (found.reason, reasons(found), "denies" in found.message) == ("Held", ["Held", reason], True)


def test_pod_of_another_workload_is_not_a_candidate() -> None:
    assert reasons(why(endpoint(), unlabelled(name="db-0", workload="statefulset/db"))) == ["Waiting"]


@pytest.mark.parametrize(
    ("report", "reason"),
    [
        (reading(), "Electing"),
        (reading(last_request_ms=61_000), "EndpointUnused"),
        (reading(requests=0, last_request_ms=None, other_leases=("kube-node-lease/host",)), "EndpointUnused"),
        (reading(requests=0, last_request_ms=None, other_leases=("shop/other",)), "OtherLease"),
        (reading(other_leases=("shop/other",)), "Electing"),
        (reading("InternalError"), "RequestRefused"),
        (reading("OfALaterRelease"), "RequestRefused"),
        (reading("Malformed", age_ms=61_000), "Electing"),
        (reading("Malformed", age_ms=61_000, last_request_ms=61_000), "RequestRefused"),
        (reading("NoMajority"), "Electing"),
        (replace(reading("NoMajority"), reason="too few nodes answer"), "CannotConnect"),
        (reading("NodeRefused", "shop/billing is in another namespace"), "NotAdmitted"),
        (SidecarReport(SILENT), "Unknown"),
    ],
)
def test_report_of_an_endpoint_is_the_reason_of_the_lease(report: SidecarReport, reason: str) -> None:
    found = why(endpoint(report=report))
    assert (found.reason, bool(found.command)) == (reason, True)


def test_long_lease_allows_a_longer_silence() -> None:
    long = replace(OPEN, spec=replace(OPEN.spec, duration_ms=140_000))
    assert why(endpoint(report=reading(last_request_ms=130_000)), lease=long).reason == "Electing"


def test_endpoint_at_another_quorum_is_recognized_by_its_refusal() -> None:
    elsewhere = endpoint(report=reading("NotOpen", "shop/billing is not declared"), endpoints=("other-0:7400",))
    assert why(elsewhere).reason == "OtherCluster"


@pytest.mark.parametrize("log", [SidecarReport(), SidecarReport(FORMER)])
@pytest.mark.parametrize("reported", ["Electing", "EndpointUnused"])
def test_operators_finding_stands_in_for_a_silent_log(log: SidecarReport, reported: str) -> None:
    assert why(endpoint(report=log), reported=Cause(reported, "words")).reason == reported


@pytest.mark.parametrize(("is_copy", "notes"), [(True, 1), (False, 0)])
def test_closed_declaration_in_a_log_casts_doubt_only_on_a_status(is_copy: bool, notes: int) -> None:
    assert len(why(endpoint(report=reading("NotOpen")), lease=replace(OPEN, is_copy=is_copy)).notes) == notes


def test_deletion_waits_for_the_pods_and_then_for_the_operator() -> None:
    deleting = replace(SEALED, is_deleting=True)
    held, vacant = why(endpoint(), lease=HELD, replacement=deleting), why(endpoint(), replacement=deleting)
    assert (held.reason, "being deleted" in held.message, "Roll" in held.advice) == ("Held", True, True)
    assert (vacant.reason, "being deleted" in vacant.notes[0]) == ("Electing", True)
    assert why(lease=CLOSED, replacement=deleting).reason == "Deleting"


def test_leader_is_told_of_a_broken_seal() -> None:
    found = why(endpoint(), lease=HELD, replacement=Replacement(SERVED, "NotSealed", "both sides may elect"))
    assert (found.reason, found.message.endswith("both sides may elect")) == ("Held", True)


def test_advice_for_ordinary_sidecars_is_not_given() -> None:
    assert "SDK" not in why(pod(sidecar="windows")).advice
    assert "frozen" not in why(endpoint()).advice
    assert f"lease-endpoint: {SERVED}" in why(pod(leases=frozenset({"biling"}))).advice


@pytest.mark.parametrize(("now_ms", "reason"), [(34_000, "Electing"), (62_000, "Unknown")])
def test_nodes_alone_call_only_a_short_vacancy_an_election(now_ms: int, reason: str) -> None:
    terms = (Term(4, "web-0", ended_at_ms=1_000, ended_by="released"),)
    unseen = {"pods": None, "replacement": None, "has_resource": None, "is_kubectl": False, "flags": ("--endpoints=n",)}
    found = why(lease=replace(OPEN, term=4), terms=terms, now_ms=now_ms, **unseen)
    assert (found.reason, found.command) == (reason, "kubectl leaderlease why shop/billing")


def test_report_of_an_endpoint_is_bounded_and_printable() -> None:
    refusal = {"code": "a\x1b[2J", "message": "b\n" * 2_000}
    sent = {"refusal": refusal, "other_leases": ["shop/\x1b", *["shop/x"] * 100]}
    report = parse_report(json.dumps({"state": "waiting", "endpoint": sent}).encode()).endpoint
    assert (report.refusal.code + report.refusal.message).isprintable()
    assert (len(report.refusal.message) < 1_200, report.other_leases) == (True, ("shop/x",) * 7)
