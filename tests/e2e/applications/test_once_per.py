"""``once_per`` in pods without a sidecar, set up as in docs/schedulers.md, and judged by the logs of its jobs."""

import pytest

from e2e.harness import kube
from e2e.harness.job_pods import JobPods

pytestmark = pytest.mark.slow

PERIOD_S = 60
JOB_S = 20
"""Long enough that a terminating pod has to renew its lease."""


def test_rollout_during_a_job_neither_misses_nor_repeats_a_period(job_pods: JobPods) -> None:
    logged = job_pods.logged
    old = job_pods.deploy("periodic.py", {"JOB_S": JOB_S}, terminationGracePeriodSeconds=2 * PERIOD_S)
    kube.until("a job finishes", lambda: logged("finished"))

    job_pods.hold()
    job_pods.roll_out(held=kube.until("the next job begins", lambda: logged("held"))[0])
    kube.until("a new pod finishes a job", lambda: any(line["uid"] not in old for line in logged("finished")))

    finished = [line["period"] for line in logged("finished")]
    assert finished == list(range(logged("tick")[0]["period"], finished[-1] + 1, PERIOD_S))
    assert logged("raised") == []
