"""Which pods only share the label of an application, and what follows for them."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.warnings import plan_bystander
from leaderlease.controller.kube.bystanders import bystanders
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import POD, Json
from leaderlease.controller.leases.handover import successor
from support.controller import Listener, RecordingQueue
from support.observations import NOW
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


@pytest.mark.parametrize("job", [JOB, pod("migrate", "OnFailure"), pod("migrate", "Never", shards="billing")])
def test_pod_that_runs_to_completion_is_a_bystander_beside_an_application(job: Pod) -> None:
    assert bystanders([APP, job]) == {"migrate": "billing"}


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
    ],
    ids=["only jobs", "another lease", "priority", "always ready", "keys", "no sidecar", "ended"],
)
def test_job_that_wants_the_lease_or_disturbs_nobody_is_no_bystander(pods: list[Pod]) -> None:
    assert bystanders(pods) == {}


def test_nodes_rank_a_job_last_only_while_the_application_has_a_pod() -> None:
    cache = Cache(RecordingQueue(), Listener())
    cache.put(POD, body("migrate", "Never"))
    assert cache.unready == set()
    cache.put(POD, body("web-1"))
    cache.put(POD, body("hook", "Never"))
    assert cache.unready == {"migrate", "hook"}
    cache.remove(POD, "shop", "web-1", 2)
    assert cache.unready == set()


def test_successor_is_of_the_same_workload_or_else_of_another_but_never_a_bystander() -> None:
    same, other = replace(pod("web-2"), workload=APP.workload), replace(pod("green-1"), workload="deployment/green")
    found = [successor(APP, pods, "billing", (), 0.0) for pods in ([JOB, other, same], [JOB, other], [JOB])]
    assert found == [same, other, None]


def test_only_a_bystander_gets_a_warning() -> None:
    (post,) = plan_bystander(JOB, "billing", NOW)
    assert (post.body["reason"], post.body["type"]) == ("SharesLease", "Warning")
    assert plan_bystander(APP, "", NOW) == []
