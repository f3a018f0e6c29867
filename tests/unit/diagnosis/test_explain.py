"""Which cause ``explain`` reports for the facts about pods, and which comes first if there are several."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.diagnosis import causes
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Explanation, Leader
from leaderlease.diagnosis.facts import Facts, LeaseFacts, NodeFacts, PodFacts, SidecarReport, WorkloadFacts
from leaderlease.diagnosis.sidecars import FORMER, SILENT
from leaderlease.diagnosis.similar import similar_leases
from leaderlease.wire.session import Applicant, Spec
from support.manual import ROOT

VACANT = LeaseFacts(spec=Spec(3_000, source="kubernetes"))
HELD = replace(VACANT, holder=Leader("web-0", "uid-web-0"), term=4)
UNHEALTHY = SidecarReport("unhealthy", "status 500", cause="HealthCheckFailing")
UNDECLARED = SidecarReport("waiting", "shop/billing is not declared", cause="NotDeclared")
NOTHING = frozenset()


def pod(name: str = "web-0", **changes: Any) -> PodFacts:
    sound = PodFacts(name=name, uid=f"uid-{name}", account="web", leases=frozenset({"billing"}), sidecar="injected")
    return replace(sound, **changes)


def unlabelled(**changes: Any) -> PodFacts:
    return pod(leases=NOTHING, sidecar="off", **changes)


def explained(*pods: PodFacts, lease: LeaseFacts | None = VACANT, **changes: Any) -> Explanation:
    facts = Facts(
        name="shop/billing",
        lease=lease,
        pods=pods,
        endpoints=("node-0:7400",),
        names=frozenset({"shop/billing", "shop/billings", "shop/reports"}),
        has_resource=True,
        is_kubectl=True,
    )
    return explain(replace(facts, **changes))


@pytest.mark.parametrize(
    ("candidate", "reason"),
    [
        (pod(leases=frozenset({"biling"})), "LabelTypo"),
        (pod(leases=frozenset({"payments"}), is_selected=True), "LabelTypo"),
        (unlabelled(labels={"leaderlease.io/inject": "billing"}), "LabelTypo"),
        (unlabelled(annotated="reports.billing"), "InjectAsAnnotation"),
        (unlabelled(annotated="true", is_selected=True), "InjectAsAnnotation"),
        (pod(sidecar="wanted"), "InjectionMissed"),
        (pod(sidecar="host network"), "InjectionMissed"),
        (pod(sidecar="windows"), "InjectionMissed"),
        (pod(sidecar="off"), "InjectionMissed"),
        (pod(sidecar="direct"), "Unknown"),
        (pod(sidecar="direct", running_ms=None), "ProgramNotRunning"),
        (pod(sidecar="direct", is_selected=False), "NotAdmitted"),
        (pod(sidecar_leases=frozenset({"biling"})), "InjectionMissed"),
        (pod(is_selected=False), "NotAdmitted"),
        (pod(not_running="ImagePullBackOff"), "SidecarNotRunning"),
        (pod(report=UNHEALTHY), "HealthCheckFailing"),
        (
            pod(leases=NOTHING, sidecar="own", sidecar_leases=frozenset({"billing"}), report=UNHEALTHY),
            "HealthCheckFailing",
        ),
        (pod(report=UNDECLARED, endpoints=("other-0:7400",)), "OtherCluster"),
        (pod(report=SidecarReport("leading", is_leader=True), endpoints=("other-0:7400",)), "OtherCluster"),
        (pod(report=UNDECLARED, endpoints=("node-0:7400",)), "Unknown"),
        (pod(), "Unknown"),
        (pod(report=SidecarReport("waiting", is_stale=True)), "Unknown"),
        (pod(report=SidecarReport()), "Unknown"),
    ],
)
def test_mistake_of_the_only_candidate_is_the_reason_of_the_lease(candidate: PodFacts, reason: str) -> None:
    found = explained(candidate)
    assert (found.reason, [one.reason for one in found.candidates]) == (reason, [reason])
    assert found.message.startswith("web-0 ")
    assert found.advice


@pytest.mark.parametrize(("state", "verb"), [("PostStartHookError", "logs"), ("ImagePullBackOff", "describe")])
def test_advice_leads_to_the_log_of_a_sidecar_that_exits_at_its_start(state: str, verb: str) -> None:
    assert verb in explained(pod(not_running=state)).command.split()


@pytest.mark.parametrize(
    "stranger",
    [
        unlabelled(),
        unlabelled(annotated="reports"),
        unlabelled(labels={"app": "billing", "leaderlease.dev/lease": "billing"}),
        pod(leases=frozenset({"billings"})),
        pod(leases=frozenset({"billingss"})),
        pod(leases=frozenset({"payments"})),
        pod(leases=frozenset({"reports"}), is_selected=True),
    ],
)
def test_pod_of_another_lease_is_not_a_candidate(stranger: PodFacts) -> None:
    found = explained(stranger)
    assert (found.reason, found.candidates) == ("NoCandidate", ())


def test_selected_pod_without_the_label_is_listed_but_not_blamed() -> None:
    """It may use the SDK, and ask only now and then."""
    found = explained(unlabelled(is_selected=True))
    assert (found.reason, found.candidates[0].reason) == ("NoCandidate", "NotCompeting")


def test_cause_that_affects_the_most_candidates_comes_first() -> None:
    sick = [pod(f"web-{i}", report=UNHEALTHY) for i in range(1, 7)]
    found = explained(pod(is_selected=False), *sick)
    assert found.message == "web-1 fails its health check: status 500 (also web-2, web-3, web-4 and 2 more)"


@pytest.mark.parametrize(
    ("lease", "reason"),
    [
        (replace(HELD, spec=None, is_in_lock_delay=True), "NotDeclared"),
        (replace(HELD, spec=Spec(3_000, mode="Paused"), is_in_lock_delay=True), "Paused"),
        (replace(HELD, is_in_lock_delay=True), "LockDelay"),
        (replace(HELD, is_changing=True), "Electing"),
    ],
)
def test_cause_of_the_lease_comes_before_that_of_its_candidates(lease: LeaseFacts, reason: str) -> None:
    found = explained(pod("web-1", report=UNHEALTHY), lease=lease)
    assert (found.reason, found.holder) == (reason, None)
    assert [one.reason for one in found.candidates] == ["HealthCheckFailing"]


def test_held_lease_warns_of_a_standby_that_could_not_take_over() -> None:
    found = explained(pod(), pod("web-1", report=UNHEALTHY), lease=HELD)
    assert (found.reason, found.holder) == ("Held", HELD.holder)
    assert found.message == "web-0 leads, term 4, but web-1 fails its health check: status 500"


def test_permanent_lock_of_a_deleted_pod_is_pointed_out() -> None:
    gone, running = (explained(*pods, lease=replace(HELD, is_permanent=True)) for pods in ((), (pod(),)))
    assert ("is gone" in gone.message, "is gone" in running.message) == (True, False)
    assert ("revoke" in running.advice, running.command) == (True, "")


def test_candidate_in_a_queue_is_listed_once_despite_an_old_refusal_at_another_node() -> None:
    applicants = (Applicant("web-0", "uid-web-0", refusal="not yet"), Applicant("web-0", "uid-web-0"))
    found = explained(pod(), applicants=applicants)
    assert (found.reason, [one.reason for one in found.candidates]) == ("Electing", ["Waiting"])


def test_refused_pod_is_listed_unless_it_is_known_to_be_gone() -> None:
    lease = replace(VACANT, spec=Spec(3_000, pods=(), source="kubernetes"))
    applicants = (Applicant("web-0", "uid-web-0", refusal="not selected"),)
    assert explained(lease=lease, applicants=applicants, pods=None).reason == "NotAdmitted"
    assert explained(lease=lease, applicants=applicants).reason == "NoCandidate"


def test_commands_change_the_leaderlease_and_keep_the_context() -> None:
    paused = replace(VACANT, spec=Spec(3_000, mode="Paused", source="kubernetes"))
    patch = """-n shop patch leaderlease billing --type=merge -p '{"spec":{"mode":"Active"}}'"""
    assert explained(lease=paused, flags=("--context=prod",)).command == f"kubectl --context=prod {patch}"
    in_a_node = explained(lease=paused, is_kubectl=False, has_resource=None, flags=("--endpoints=localhost:7400",))
    assert in_a_node.command == f"kubectl {patch}"


def test_command_of_the_plugin_keeps_the_quorum() -> None:
    assert explained(lease=replace(HELD, is_changing=True), quorum="west").command.endswith("status --quorum=west")


def test_operators_finding_counts_only_where_the_pods_are_silent() -> None:
    reported = Cause("DnsFailure", "web-0 cannot resolve")
    assert explained(pod(), reported=reported).reason == "DnsFailure"
    assert explained(pods=None, reported=reported).reason == "DnsFailure"
    assert explained(pod(report=UNHEALTHY), reported=reported).reason == "HealthCheckFailing"
    assert explained(reported=reported).reason == "NoCandidate"


def test_lease_without_nodes_and_status_is_unknown() -> None:
    assert explained(lease=None).reason == "Unknown"
    assert explained(lease=None, reported=Cause("NoMajority", "too few nodes answer")).reason == "NoMajority"


def test_cause_in_an_old_status_does_not_hide_that_no_node_answers() -> None:
    nodes = (NodeFacts("node-0", failure="connection refused"),)
    assert explained(lease=None, nodes=nodes, reported=Cause("NoCandidate", "none is known")).reason == "Unreachable"


def test_sidecars_correct_a_status_that_is_out_of_date() -> None:
    copy = replace(HELD, is_copy=True)
    former = pod(report=replace(UNHEALTHY, term=4))
    vacant = explained(former, lease=copy)
    assert (vacant.reason, vacant.holder, len(vacant.notes)) == ("HealthCheckFailing", None, 1)
    moved = explained(former, pod("web-1", report=SidecarReport("leading", is_leader=True, term=5)), lease=copy)
    assert (moved.reason, moved.holder.name, moved.term, len(moved.notes)) == ("Held", "web-1", 5, 1)


@pytest.mark.parametrize("pods", [(), (pod(report=SidecarReport(SILENT)),), (pod(report=SidecarReport(FORMER)),)])
def test_status_does_not_prove_that_a_deleted_unreachable_or_former_holder_leads(pods: tuple[PodFacts, ...]) -> None:
    found = explained(*pods, lease=replace(HELD, is_copy=True))
    assert (found.reason, found.holder) == ("Unknown", None)


def test_leader_whose_pod_is_not_ready_is_pointed_out() -> None:
    found = explained(pod(is_ready=False), lease=HELD)
    assert (found.reason, found.message) == ("Held", "web-0 leads, term 4, but its pod is not ready")


@pytest.mark.parametrize(
    ("changes", "reason", "words"),
    [
        ({"own_leases": frozenset({"billing"}), "has_pods": True}, "LabelOnWorkload", "edit deployment/web"),
        ({"leases": frozenset({"billing"}), "is_scaled_to_zero": True}, "NoPods", "scale deployment/web"),
        ({"is_selected": True, "failure": "quota"}, "NoPods", "FailedCreate"),
        ({"leases": frozenset({"billing"}), "has_pods": True}, "NoCandidate", "get pods"),
        ({"leases": frozenset({"reports"})}, "NoCandidate", "get pods"),
    ],
)
def test_workload_explains_why_there_is_no_candidate(changes: dict[str, Any], reason: str, words: str) -> None:
    found = explained(workloads=(WorkloadFacts(name="deployment/web", **changes),))
    assert (found.reason, words in found.command) == (reason, True)


def test_leases_are_not_similar_just_because_their_namespace_is_long() -> None:
    assert similar_leases("production-europe/web", ["production-europe/db", "staging/web"]) == ["staging/web"]


def test_manual_lists_every_reason() -> None:
    page = (ROOT / "docs" / "why.md").read_text()
    reasons = [value for name, value in vars(causes).items() if name.isupper() and isinstance(value, str)]
    assert [reason for reason in reasons if f"`{reason}`" not in page] == []
