"""Failover when the leader's pod is deleted during a job, or its application is killed while the sidecar runs."""

import signal

import pytest

from e2e.harness import kube
from e2e.harness.work import COMMAND, SERVICE, WITH_LOCK, Caller, Job, Work

JOB_S = 10
LONG_JOB_S = 60
"""A job that begins with the first pod is still running when a rollout deletes that pod."""
WATCHED_MS = 1_500
"""The sidecar looks for the port and the lock five times a second."""
FAILING = {"drain": "tcp:8080", "health-http": "8080/healthz", "health-period-seconds": "0.5"}
"""After SIGTERM, the application fails this health check and its readiness probe."""


def watched_job(work: Work, first: Job) -> Job:
    """Return a job that began after the sidecar had time to see the application's port or lock in this term."""
    return work.next_job(since_ms=first.began_ms + WATCHED_MS)


@pytest.mark.parametrize(
    ("duration", "need_s", "annotations"),
    [
        pytest.param("30s", JOB_S + 2, {}, id="30s"),
        pytest.param("30s", JOB_S + 2, {"drain": "tcp:8080"}, id="30s-drain", marks=pytest.mark.slow),
        pytest.param("3s", 1, FAILING, id="3s-drain-unhealthy", marks=pytest.mark.slow),
    ],
)
def test_successor_starts_only_after_deleted_leader_finishes_its_job(
    work: Work, duration: str, need_s: int, annotations: dict[str, str]
) -> None:
    """Either the lease deadline is long enough for the job, or the ``drain`` annotation keeps the lease held."""
    work.declare(duration)
    job = work.start(work.template({"JOB_S": JOB_S, "NEED_S": need_s}, annotations))
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    after = work.next_job(after=job)
    last = kube.until("the job ends", lambda: [one for one in work.jobs() if one.uid == job.uid and one.ended_ms])[-1]
    assert last.began_ms == job.began_ms
    assert last.ended_ms <= after.began_ms
    if "drain" in annotations:
        # After a failed health check, the sidecar stops reporting leadership but keeps renewing.
        assert last.led_to_the_end is ("health-http" not in annotations)


@pytest.mark.slow
def test_rollout_starts_the_next_leader_only_after_the_job_of_an_application_that_holds_the_lock_file(
    work: Work,
) -> None:
    """The job outlasts its deadline by far, and the pod has no ``drain``, so the operator asks it to step down."""
    work.declare()
    template = work.template({"JOB_S": LONG_JOB_S, "NEED_S": 1}, command=WITH_LOCK)
    template["spec"]["terminationGracePeriodSeconds"] = 2 * LONG_JOB_S
    work.apply(template)
    job = work.next_job(since_ms=1)
    work.wait_ready(2)
    work.kubectl("rollout", "restart", "deployment/app")
    after = work.next_job(after=job)
    last = kube.until("the job ends", lambda: [one for one in work.jobs() if one.uid == job.uid and one.ended_ms])[-1]
    assert all(0 < one.ended_ms <= after.began_ms for one in work.jobs() if one.uid == job.uid)
    assert not last.led_to_the_end


def test_lease_and_traffic_move_to_another_pod_when_the_application_is_killed(work: Work) -> None:
    """The application only needs a readiness probe for this failover. No annotation is required."""
    work.declare(leaderService=SERVICE)
    first = work.start(work.template())
    caller = Caller(work.space, work.folder)
    job = watched_job(work, first)
    work.kill(job)
    after = work.next_job(after=job)
    assert caller.wait_steady() == after.pod != job.pod


@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.usefixtures("stops_api_server")
def test_lease_fails_over_when_application_is_killed_while_api_server_is_down(work: Work) -> None:
    """The sidecar detects the application's exit without the operator."""
    work.declare()
    job = watched_job(work, work.start(work.template()))
    with kube.broken(("api", "stop"), ("api", "start")):
        work.kill(job)
        assert work.next_job(after=job).pod != job.pod


def test_lease_fails_over_when_application_holding_lock_file_is_killed(work: Work) -> None:
    """The lease duration exceeds the test's timeout, so only the freed lock file can trigger the failover."""
    work.declare("10m")
    job = watched_job(work, work.start(work.template(command=WITH_LOCK)))
    work.kill(job)
    assert work.next_job(after=job).pod != job.pod


@pytest.mark.slow
def test_terminating_sidecar_keeps_lease_until_application_finishes(work: Work) -> None:
    """Only the sidecar gets SIGTERM, as after a failed liveness probe. The application still holds the lock file."""
    work.declare("10m")
    job = work.start(work.template({"JOB_S": JOB_S, "JOBS": 3}, command=WITH_LOCK))
    work.send(job.uid, "sidecar", signal.SIGTERM)
    after = work.next_job(after=job)
    assert after.pod != job.pod
    assert all(0 < one.ended_ms <= after.began_ms for one in work.jobs() if one.uid == job.uid)


@pytest.mark.slow
def test_lease_fails_over_when_application_is_killed_after_sidecar_restart(work: Work) -> None:
    """The test passes only if ``max-remaining-seconds`` still applies after the restart.

    The full lease duration is longer than the test's timeout.
    """
    work.declare("10m")
    job = work.start(work.template(annotations={"max-remaining-seconds": "3"}))
    killed_ms = work.send(job.uid, "sidecar", signal.SIGKILL)
    resumed = work.next_job(since_ms=killed_ms + 3_000)
    assert (resumed.pod, resumed.term) == (job.pod, job.term)
    work.kill(job)
    assert work.next_job(after=job).pod != job.pod


@pytest.mark.slow
def test_new_pod_takes_over_the_lease_from_a_pod_whose_application_has_died(work: Work) -> None:
    """The pod whose application was killed is elected first, because it is the only candidate at that time.

    The lease is too long to expire during the test.
    """
    work.declare("10m")
    kube.apply(work.pod("first", work.template()))
    job = work.next_job()
    kube.apply(work.pod("dead", work.template()))
    work.wait_ready(2)
    work.send(kube.get("pod", "dead", "-n", work.space)["metadata"]["uid"], COMMAND[-1], signal.SIGKILL)
    work.kubectl("wait", "pod/dead", "--for=condition=Ready=false", "--timeout=60s")
    work.kubectl("delete", "pod", "first", "--wait=false")
    kube.until("the dead pod holds the lease", lambda: work.status().get("holder", {}).get("podName") == "dead")
    kube.apply(work.pod("third", work.template()))
    assert work.next_job(after=job).pod == "third"
