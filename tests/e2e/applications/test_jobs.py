"""``Jobs`` as process 1 of pods without a sidecar, with the set of docs/schedulers.md, judged by the jobs' logs."""

import pytest

from e2e.harness import kube
from e2e.harness.job_pods import JobPods
from e2e.harness.work import Json

pytestmark = pytest.mark.slow

PULSE_S = 10
JOB_S = 12
"""Long enough that a terminating pod has to renew its lease, and shorter than the default ``grace``."""
TAKEOVER_PERIOD_S = 90
"""Long enough that the lease of a killed pod expires before the next tick, which would end the interrupted one."""
ONE_PER_HOST = {
    "maxSkew": 1,
    "topologyKey": "kubernetes.io/hostname",
    "whenUnsatisfiable": "DoNotSchedule",
    "labelSelector": {"matchLabels": {"app": "app"}},
}


def runs(lines: list[Json]) -> list[tuple[int, int, str]]:
    return [(line["period"], line["term"], line["uid"]) for line in lines]


def early_starts(job_pods: JobPods) -> list[Json]:
    return [line for line in job_pods.logged("began") if line["at_s"] < line["period"]]


def test_rollout_lets_a_job_finish_and_runs_each_tick_once(job_pods: JobPods) -> None:
    logged = job_pods.logged
    job_pods.hold()
    env = {"REPORT": "* * * * *", "ZONE": "Europe/Berlin", "JOB_S": JOB_S, "PULSE": f"{PULSE_S}s"}
    old = job_pods.deploy("two_jobs.py", env)
    assert {pod["spec"]["terminationGracePeriodSeconds"] for pod in old.values()} == {30}
    kube.until("all programs have started", lambda: len(logged("started")) == len(old))
    (held,) = kube.until("a report begins", lambda: logged("held"))
    kube.until("a pulse finishes", lambda: logged("finished", job="pulse"))

    job_pods.roll_out(held=held)
    assert {line["uid"] for line in logged("stopped")} == old.keys(), "a pod has needed SIGKILL"
    gone_s = max(line["at_s"] for line in logged("stopped"))
    for job, period_s in (("report", 60), ("pulse", PULSE_S)):
        last = kube.until(
            f"a new pod finishes a {job}",
            lambda job=job: [line for line in logged("finished", job=job) if line["at_s"] > gone_s],
        )[0]["period"]
        began, finished = (
            [run for run in runs(logged(event, job=job)) if run[0] <= last] for event in ("began", "finished")
        )
        assert began == finished
        assert [period for period, _, _ in began] == list(range(began[0][0], last + 1, period_s))

    assert runs(logged("finished", job="report"))[:1] == runs([held])
    assert {line["pid"] for line in logged("started")} == {1}
    assert early_starts(job_pods) == []


@pytest.mark.alone
def test_tick_of_a_killed_host_is_taken_over_once_with_a_higher_term(job_pods: JobPods) -> None:
    logged = job_pods.logged
    job_pods.hold()
    env = {"REPORT": f"{TAKEOVER_PERIOD_S}s", "JOB_S": 0, "PULSE": f"{PULSE_S}s"}
    pods = job_pods.deploy("two_jobs.py", env, topologySpreadConstraints=[ONE_PER_HOST])
    (held,) = kube.until("a report begins", lambda: logged("held"))
    tick = {"job": "report", "period": held["period"]}

    host = pods[held["uid"]]["spec"]["nodeName"]
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        job_pods.let_finish()
        (successor,) = kube.until("another pod finishes the tick", lambda: logged("finished", **tick))
    assert pods[successor["uid"]]["spec"]["nodeName"] != host
    assert successor["term"] > held["term"]

    (again,) = kube.until("the killed pod starts again", lambda: logged("started", uid=held["uid"])[1:])
    kube.until(
        "the jobs go on",
        lambda: any(line["period"] > again["at_s"] + PULSE_S for line in logged("finished", job="pulse")),
    )
    assert runs(logged("began", **tick)) == runs([held, successor])
    assert early_starts(job_pods) == []
