"""The leader's application is deleted during a job, or killed while its sidecar lives."""

import pytest

from support import e2e
from support.e2e_journal import boottime_ms
from support.e2e_report import Report
from support.e2e_work import COMMAND, SERVICE, Caller, Job, Work, load, overlap_ms

pytestmark = pytest.mark.e2e

JOB_S = 10
FAILING = {"drain": "tcp:8080", "health-http": "8080/healthz", "health-period-seconds": "0.5"}
"""The application fails this check, and its readiness probe, from SIGTERM on."""


def repeated(times: int) -> pytest.MarkDecorator:
    """Run a scenario with one trial, and at night with enough for a median."""
    many = pytest.param(times, marks=[pytest.mark.nightly, pytest.mark.timeout(300 + 30 * times)])
    return pytest.mark.parametrize("trials", [1, many])


def at_work(work: Work, trial: int) -> Job:
    """Return a job of a leader that has worked for a while. Each trial meets another moment between two renewals."""
    return work.next_job(since_ms=boottime_ms() + 1_500 + 110 * (trial % 5))


@pytest.mark.parametrize(
    ("duration", "need_s", "annotations"),
    [
        pytest.param("30s", JOB_S + 2, {}, id="30s"),
        pytest.param("30s", JOB_S + 2, {"drain": "tcp:8080"}, id="30s-drain", marks=pytest.mark.nightly),
        pytest.param("3s", 1, FAILING, id="3s-drain-unhealthy"),
    ],
)
def test_deleted_during_a_job(
    work: Work, report: Report, duration: str, need_s: int, annotations: dict[str, str]
) -> None:
    """The next pod begins after the job has ended: the deadline covers the job, or ``drain`` does."""
    work.declare(duration)
    job = work.start(work.template({"JOB_S": JOB_S, "NEED_S": need_s}, annotations))
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    after = work.next_job(after=job)
    last = e2e.until("the job ends", lambda: [one for one in work.jobs() if one.uid == job.uid and one.ended_ms])[-1]
    report.add(
        f"18 leader deleted during a job, lease of {duration}, annotations: {', '.join(annotations) or 'none'}",
        two_work_s=round(overlap_ms(work.jobs()) / 1000, 3),
        nobody_works_s=round((after.began_ms - last.ended_ms) / 1000, 3),
        load=load(),
    )
    assert last.began_ms == job.began_ms
    assert last.ended_ms <= after.began_ms
    if "drain" in annotations:
        # A failed health check ends the reports of leadership, but not the renewals.
        assert last.led_to_the_end is ("health-http" not in annotations)


@repeated(5)
def test_killed_with_a_probe(work: Work, report: Report, trials: int) -> None:
    """Without any annotation, another pod works and gets the requests."""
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
def test_killed_without_api_server(work: Work, report: Report, trials: int) -> None:
    """The sidecar needs no operator to notice it."""
    work.declare()
    work.start(work.template(), replicas=trials + 1)
    taken = []
    with e2e.broken(("api", "stop"), ("api", "start")):
        for trial in range(trials):
            job = at_work(work, trial)
            killed_ms = work.kill(job)
            after = work.next_job(after=job)
            taken.append((after.began_ms - killed_ms) / 1000)
            assert after.pod != job.pod
    name = f"18 application with a probe killed, API server stopped, {trials} times, until another works"
    report.add_trials(name, "s", taken, bound_p50=3.5, load=load())


@repeated(20)
def test_killed_with_the_lock(work: Work, report: Report, trials: int) -> None:
    """The lease is longer than the scenario waits, so only the lock can free it."""
    work.declare("10m")
    command = ["flock", "-s", "$(LEADERLEASE_LOCK_FILE)", *COMMAND]
    work.start(work.template({"POLL_S": 0.002}, command=command))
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
