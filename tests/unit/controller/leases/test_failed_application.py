"""The status of a LeaderLease whose sidecars run, while their application does not."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.leases.observed import Ownership
from leaderlease.diagnosis.facts import SidecarReport
from support.observations import NOW, condition, done, ended, held, observed, plan, status
from support.refusals import names
from unit.controller.leases.test_vacancy import candidate

RUNNING = {"running": {"startedAt": NOW}}
CRASHING = {"waiting": {"reason": "CrashLoopBackOff"}}
INITIALIZING = {"waiting": {"reason": "PodInitializing"}}
COMPLETED = {"terminated": {"reason": "Completed", "exitCode": 0}}
FAILED = {"terminated": {"reason": "Error", "exitCode": 1}}


def pod_with(app: Any, init: Any = COMPLETED, **metadata: str) -> Pod:
    """Return an unready candidate whose application and init container are in these states."""
    body = {
        "metadata": {"namespace": "shop", "name": "billing-0", "uid": "uid-billing-0", **metadata},
        "spec": {"containers": [{"name": "app"}]},
        "status": {
            "initContainerStatuses": [{"name": "leaderlease", "state": RUNNING}, {"name": "migrate", "state": init}],
            "containerStatuses": [{"name": "app", "state": app}],
        },
    }
    return candidate(is_ready=False, failure=pod_of(body).failure)


@pytest.mark.parametrize(
    ("pod", "told"),
    [
        (pod_with(CRASHING), ("app", "CrashLoopBackOff")),
        (pod_with(FAILED), ("app", "Error")),
        (pod_with(COMPLETED), ("app", "Completed")),
        (pod_with({"waiting": {"reason": "ImagePullBackOff"}}), ("app", "ImagePullBackOff")),
        (pod_with(INITIALIZING, CRASHING), ("migrate", "CrashLoopBackOff")),
        (pod_with(INITIALIZING, FAILED), ("migrate", "Error")),
    ],
)
def test_lease_that_is_held_for_a_failed_application_is_not_ready(pod: Pod, told: tuple[str, ...]) -> None:
    seen = observed(held(), pods=(pod,))
    assert condition(seen, "Ready") == ("False", "ProgramNotRunning")
    assert (status(seen)["cause"], status(seen)["holder"]["identity"]) == ("ProgramNotRunning", "billing-0")
    assert condition(seen, "LeaderElected") == ("True", "LeaderElected")
    names(find(status(seen), "Ready")["message"], "billing-0", *told)
    assert plan(done(seen)) == []


@pytest.mark.parametrize(
    "pod",
    [
        pod_with(RUNNING),
        pod_with(RUNNING, CRASHING),
        pod_with(INITIALIZING, RUNNING),
        pod_with(INITIALIZING),
        pod_with(COMPLETED, deletionTimestamp=NOW),
    ],
    ids=["unready", "another sidecar fails", "init container", "starting", "deleted"],
)
def test_lease_of_a_pod_that_starts_runs_or_is_deleted_stays_ready(pod: Pod) -> None:
    seen = observed(held(), pods=(pod,))
    assert (condition(seen, "Ready"), status(seen).get("cause")) == (("True", "LeaderElected"), None)


def test_lease_that_needs_no_leader_stays_ready_and_has_the_cause() -> None:
    seen = observed(held(), {"readyWhen": "Declared"}, pods=(pod_with(CRASHING),))
    assert (condition(seen, "Ready")[0], status(seen)["cause"]) == ("True", "ProgramNotRunning")


def test_cause_stays_between_two_terms_of_the_sidecar() -> None:
    seen = observed(ended(), pods=(pod_with(CRASHING),), reports={"uid-billing-0": SidecarReport("pausing")})
    assert status(seen)["cause"] == "ProgramNotRunning"


@pytest.mark.parametrize(("owner", "cause"), [("billing-0", "ProgramNotRunning"), ("billing-1", None)])
def test_shards_have_the_cause_only_if_the_failed_pod_owns_some(owner: str, cause: str | None) -> None:
    ownership = Ownership({owner: 4}, has_candidates=True)
    seen = observed(spec={"shards": 4}, ownership=ownership, failing_pods=(pod_with(CRASHING),))
    assert status(seen).get("cause") == cause


@pytest.mark.parametrize(("spec", "option"), [({"shards": 4}, "shards"), ({"keys": True}, "locks")])
def test_set_that_no_pod_can_use_has_the_cause(spec: Any, option: str) -> None:
    pod = pod_with(CRASHING)
    pod = replace(pod, container=replace(pod.container, sets={"billing": option}))
    seen = observed(spec=spec, ownership=Ownership() if "shards" in spec else None, related_pods=(pod,))
    assert status(seen)["cause"] == "ProgramNotRunning"
