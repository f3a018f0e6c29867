"""However the leader's pod ends, no other pod works beside a job that its published deadline covers.

The applications have the default settings, and give the sidecar no proof that they have ended.
"""

import itertools

import pytest

from e2e.harness import kube
from e2e.harness.work import IMAGE, Work
from support.tables import first_in_ci

JOB_S = 12
APPLICATIONS = {
    "no-port": ({"PORT": 0}, {"readinessProbe": None}),
    "open-port": ({}, {}),
    "closes-port": ({"CLOSES_PORT": 1}, {}),
}
"""The variables and the container's fields."""
LONG_HOOK = {"lifecycle": {"preStop": {"exec": {"command": ["sleep", "60"]}}}}
ENDINGS = {
    "force": (("--force", "--grace-period=0"), 30, {}),
    "deletion": ((), 30, {}),
    "eviction": (None, 30, {}),
    "now": (("--now",), 30, {}),
    "expired-grace": ((), 2, {}),
    "long-prestop": ((), 2, LONG_HOOK),
}
"""The options of ``kubectl delete`` (None for an eviction), the grace period, and the container's fields."""


@pytest.mark.parametrize(("ending", "application"), first_in_ci(itertools.product(ENDINGS, APPLICATIONS)))
def test_no_pod_works_beside_the_job_of_a_pod_that_ends(work: Work, ending: str, application: str) -> None:
    options, grace_s, hook = ENDINGS[ending]
    variables, fields = APPLICATIONS[application]
    template = work.template({"JOB_S": JOB_S, **variables}, **fields, **hook)
    template["spec"]["terminationGracePeriodSeconds"] = grace_s
    work.declare("20s")
    job = work.start(template)
    if options is None:
        work.evict(job.pod)
    else:
        work.kubectl("delete", "pod", job.pod, "--wait=false", *options)
    after = work.next_job(after=job)
    kube.until("the old pod has no process", lambda: not kube.processes_of(job.uid))
    last = [one for one in work.jobs() if one.uid == job.uid][-1]
    assert last.last_ms < after.began_ms
    assert bool(last.ended_ms) is (grace_s > JOB_S and not options), "the job is killed only without enough time"


@pytest.mark.slow
def test_no_pod_works_beside_the_init_container_of_a_deleted_pod(work: Work) -> None:
    """The kubelet signals the sidecar together with the init container, and gives both the whole grace period."""
    template = work.template({"JOB_S": JOB_S, "PORT": 0}, readinessProbe=None)
    idle = {"name": "idle", **IMAGE, "command": ["true"]}
    template["spec"] |= {"initContainers": template["spec"]["containers"], "containers": [idle]}
    work.declare("20s")
    work.apply(template)
    job = work.next_job()
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    after = work.next_job(after=job)
    assert 0 < [one for one in work.jobs() if one.uid == job.uid][-1].ended_ms < after.began_ms


@pytest.mark.slow
@pytest.mark.parametrize("application", ["open-port", "no-port"])
def test_lease_is_released_after_a_clean_shutdown_without_proof(work: Work, application: str) -> None:
    """The lease of 10 minutes would outlast the test."""
    variables, fields = APPLICATIONS[application]
    work.declare("10m")
    work.start(work.template(variables, **fields))
    taken = []
    for _ in range(5):
        work.wait_ready(2)
        job = work.next_job()
        work.kubectl("delete", "pod", job.pod, "--wait=false")
        after = work.next_job(after=job)
        taken.append((after.began_ms - max(one.last_ms for one in work.jobs() if one.uid == job.uid)) / 1000)
    print(f"seconds until another pod works: {sorted(round(one, 1) for one in taken)}")
