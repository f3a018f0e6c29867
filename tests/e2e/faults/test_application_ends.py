"""Failover when the leader's pod is deleted during a job, or its application is killed while the sidecar runs."""

import signal

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.report import Report
from e2e.harness.work import COMMAND, SERVICE, Caller, Job, Work, load, overlap_ms

pytestmark = pytest.mark.e2e

JOB_S = 10
WITH_LOCK = ["flock", "-s", "$(LEADERLEASE_LOCK_FILE)", *COMMAND]
FAILING = {"drain": "tcp:8080", "health-http": "8080/healthz", "health-period-seconds": "0.5"}
"""After SIGTERM, the application fails this health check and its readiness probe."""


def repeated(times: int) -> pytest.MarkDecorator:
    """Parametrize a scenario's trial count: one normally, and enough to compute a median in the nightly run."""
    many = pytest.param(times, marks=[pytest.mark.nightly, pytest.mark.timeout(300 + 30 * times)])
    return pytest.mark.parametrize("trials", [1, many])


def at_work(work: Work, trial: int) -> Job:
    """Wait until the leader has run for a while, and return its next job.

    The delay varies with ``trial``, so that the trials cover different points in the renewal interval.
    """
    return work.next_job(since_ms=boottime_ms() + 1_500 + 110 * (trial % 5))


@pytest.mark.parametrize(
    ("duration", "need_s", "annotations"),
    [
        pytest.param("30s", JOB_S + 2, {}, id="30s"),
        pytest.param("30s", JOB_S + 2, {"drain": "tcp:8080"}, id="30s-drain", marks=pytest.mark.nightly),
        pytest.param("3s", 1, FAILING, id="3s-drain-unhealthy", marks=pytest.mark.variant),
    ],
)
def test_successor_starts_only_after_deleted_leader_finishes_its_job(
    work: Work, report: Report, duration: str, need_s: int, annotations: dict[str, str]
) -> None:
    """Either the lease deadline is long enough for the job, or the ``drain`` annotation keeps the lease held."""
    work.declare(duration)
    job = work.start(work.template({"JOB_S": JOB_S, "NEED_S": need_s}, annotations))
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    after = work.next_job(after=job)
    last = kube.until("the job ends", lambda: [one for one in work.jobs() if one.uid == job.uid and one.ended_ms])[-1]
    report.add(
        f"18 leader deleted during a job, lease of {duration}, annotations: {', '.join(annotations) or 'none'}",
        two_work_s=round(overlap_ms(work.jobs()) / 1000, 3),
        nobody_works_s=round((after.began_ms - last.ended_ms) / 1000, 3),
        load=load(),
    )
    assert last.began_ms == job.began_ms
    assert last.ended_ms <= after.began_ms
    if "drain" in annotations:
        # After a failed health check, the sidecar stops reporting leadership but keeps renewing.
        assert last.led_to_the_end is ("health-http" not in annotations)


@repeated(5)
def test_lease_and_traffic_move_to_another_pod_when_the_application_is_killed(
    work: Work, report: Report, trials: int
) -> None:
    """The application only needs a readiness probe for this failover. No annotation is required."""
    work.declare(leaderService=SERVICE)
    work.start(work.template())
    caller = Caller(work.space, work.folder)
    taken, failed = [], []
    for trial in range(trials):
        work.wait_ready(2)
        job = at_work(work, trial)
        killed_ms = work.kill(job)
        after = work.next_job(after=job)
        taken.append((after.began_ms - killed_ms) / 1000)
        failed.append(caller.failed(killed_ms))
        assert caller.answers(killed_ms)[-1] == after.pod != job.pod
        work.kubectl("delete", "pod", job.pod, "--wait=false")
    name = f"18 application with a probe killed, {trials} times, until another works"
    report.add_trials(name, "s", taken, bound_p50=3.5, failed_requests=failed, load=load())


@pytest.mark.alone
@repeated(5)
@pytest.mark.usefixtures("stops_api_server")
@pytest.mark.variant
def test_lease_fails_over_when_application_is_killed_while_api_server_is_down(
    work: Work, report: Report, trials: int
) -> None:
    """The sidecar detects the application's exit without the operator."""
    work.declare()
    work.start(work.template(), replicas=trials + 1)
    taken = []
    with kube.broken(("api", "stop"), ("api", "start")):
        for trial in range(trials):
            job = at_work(work, trial)
            killed_ms = work.kill(job)
            after = work.next_job(after=job)
            taken.append((after.began_ms - killed_ms) / 1000)
            assert after.pod != job.pod
    name = f"18 application with a probe killed, API server stopped, {trials} times, until another works"
    report.add_trials(name, "s", taken, bound_p50=3.5, load=load())


@repeated(20)
def test_lease_fails_over_when_application_holding_lock_file_is_killed(work: Work, report: Report, trials: int) -> None:
    """The lease duration exceeds the test's timeout, so only the freed lock file can trigger the failover."""
    work.declare("10m")
    work.start(work.template({"POLL_S": 0.002}, command=WITH_LOCK))
    taken = []
    for trial in range(trials):
        work.wait_ready(2)
        job = at_work(work, trial)
        killed_ms = work.kill(job)
        after = work.next_job(after=job)
        taken.append(after.began_ms - killed_ms)
        assert after.pod != job.pod
        work.kubectl("delete", "pod", job.pod, "--wait=false")
    name = f"18 application with the lock killed, {trials} times, until another works"
    report.add_trials(name, "ms", taken, bound_p50=50, load=load())


@pytest.mark.nightly
def test_terminating_sidecar_keeps_lease_until_application_finishes(work: Work) -> None:
    """Only the sidecar gets SIGTERM, as after a failed liveness probe. The application still holds the lock file."""
    work.declare("10m")
    job = work.start(work.template({"JOB_S": JOB_S, "JOBS": 3}, command=WITH_LOCK))
    work.send(job.uid, "sidecar", signal.SIGTERM)
    after = work.next_job(after=job)
    assert after.pod != job.pod
    assert all(0 < one.ended_ms <= after.began_ms for one in work.jobs() if one.uid == job.uid)


@pytest.mark.nightly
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


@pytest.mark.nightly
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
