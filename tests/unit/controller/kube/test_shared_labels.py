"""Which pods only share the label of an application, and what follows for them."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.warnings import plan_bystander
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import LEADER_LEASE, POD, Json
from leaderlease.controller.kube.shared_labels import bystanders
from leaderlease.controller.kube.specs import lease_spec
from leaderlease.controller.leases.handover import Known, decide
from support.controller import Listener, RecordingQueue
from support.observations import NOW, condition, held, observed
from support.pods import INJECTION, make

READY = {"conditions": [{"type": "Ready", "status": "True"}]}


def body(name: str, policy: str = "Always", lease: str = "billing", **annotations: str) -> Json:
    found = make(**annotations)
    found["metadata"] |= {"namespace": "shop", "name": name, "uid": name, "resourceVersion": "1"}
    found["metadata"]["labels"]["leaderlease.dev/inject"] = lease
    found["spec"]["restartPolicy"] = policy
    return {**inject(found, INJECTION), "status": READY}


def pod(name: str, policy: str = "Always", **more: Any) -> Pod:
    return pod_of(body(name, policy, **more))


APP, JOB = replace(pod("web-1"), workload="deployment/web"), pod("migrate", "Never")
NO_JOBS = {"candidates": {"podSelector": {"matchExpressions": [{"key": "job", "operator": "DoesNotExist"}]}}}
ONLY_JOBS = {"candidates": {"podSelector": {"matchExpressions": [{"key": "job", "operator": "Exists"}]}}}


def among(*pods: Pod, spec: Json | None = None) -> dict[str, str]:
    return bystanders(pods, lambda _: spec and lease_spec({"spec": spec}))


@pytest.mark.parametrize("job", [JOB, pod("migrate", "OnFailure"), pod("migrate", "Never", shards="billing")])
def test_pod_that_runs_to_completion_is_a_bystander_beside_an_application(job: Pod) -> None:
    assert among(APP, job) == {"migrate": "billing"}


@pytest.mark.parametrize(
    "pods",
    [
        [JOB, pod("second", "Never")],
        [JOB, pod("web-1", lease="mails")],
        [APP, pod("migrate", "Never", priority="0")],
        [APP, pod("migrate", "Never", **{"keep-while-unready": "true"})],
        [APP, pod("migrate", "Never", locks="billing")],
        [APP, pod("migrate", "Never", sidecar="false")],
        [APP, replace(JOB, is_over=True)],
        [APP, pod("migrate", "Never", lease="billing.migration")],
        [replace(APP, sidecar="wanted"), JOB],
    ],
    ids=["only jobs", "other", "priority", "always ready", "keys", "no sidecar", "ended", "own lease", "missed"],
)
def test_job_that_wants_the_lease_or_disturbs_nobody_is_no_bystander(pods: list[Pod]) -> None:
    assert among(*pods) == {}


@pytest.mark.parametrize("spec", [NO_JOBS, ONLY_JOBS, {"candidates": {"serviceAccountNames": ["migrate"]}}])
def test_job_is_no_bystander_unless_the_lease_admits_both_it_and_the_application(spec: Json) -> None:
    assert among(APP, replace(JOB, labels={"job": "migrate"}, account="migrate"), spec=spec) == {}


def test_nodes_rank_a_job_last_only_while_the_application_has_a_pod() -> None:
    cache = Cache(RecordingQueue(), Listener())
    cache.put(POD, body("migrate", "Never"))
    assert cache.unready == set()
    cache.put(POD, body("web-1"))
    cache.put(POD, body("hook", "Never"))
    assert cache.unready == {"migrate", "hook"}
    cache.remove(POD, "shop", "web-1", 2)
    assert cache.unready == set()


def test_rank_of_a_job_follows_a_list_of_pods_and_the_selector_of_the_lease() -> None:
    cache = Cache(RecordingQueue(), Listener())
    job = body("migrate", "Never")
    job["metadata"]["labels"]["job"] = "migrate"
    cache.replace(POD, [job, body("web-1")], 1)
    assert cache.unready == {pod.uid for pod in cache.pods("shop") if cache.shared_lease(pod)} == {"migrate"}
    metadata = {"namespace": "shop", "name": "billing", "resourceVersion": "2"}
    cache.put(LEADER_LEASE, {"metadata": metadata, "spec": ONLY_JOBS})
    assert cache.unready == set()
    cache.replace(LEADER_LEASE, [], 3)
    assert cache.unready == {"migrate"}


def test_successor_is_of_the_same_workload_or_else_of_another_but_never_a_bystander() -> None:
    same, other = replace(pod("web-2"), workload=APP.workload), replace(pod("green-1"), workload="deployment/green")
    seen = observed(held("web-1"), holder_pod=replace(APP, is_terminating=True), bystanders=frozenset({JOB.uid}))
    choices = ([JOB, other, same], [JOB, other], [JOB])
    found = [decide(seen, pods, Known(), now_s=0.0, unix_s=0.0).successor for pods in choices]
    assert found == ["web-2", "green-1", ""]


def test_lease_reports_a_bystander_that_leads_and_stays_ready() -> None:
    seen = observed(held("migrate"), holder_pod=JOB, bystanders=frozenset({JOB.uid}))
    assert condition(seen, "LeaderNotReady") == ("True", "SharesLease")
    assert condition(seen, "Ready") == ("True", "LeaderElected")
    assert condition(replace(seen, holder_pod=APP), "LeaderNotReady") == ("", "")


def test_only_a_bystander_gets_a_warning() -> None:
    (post,) = plan_bystander(JOB, "billing", NOW)
    assert (post.body["reason"], post.body["type"]) == ("SharesLease", "Warning")
    assert plan_bystander(APP, "", NOW) == []
