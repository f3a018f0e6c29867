"""An ``Elector`` in pods without a sidecar, judged by the logs of its jobs."""

from pathlib import Path

import pytest

from e2e.harness import kube
from e2e.harness.work import Work

pytestmark = pytest.mark.slow

DURATION_S = 5
JOB_S = 2 * DURATION_S
"""Shorter than the default grace period of a pod."""


def test_rollout_lets_each_job_finish_and_a_new_pod_continues(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path / "work")
    work.declare(f"{DURATION_S}s")
    kube.apply(work.body("v1", "ConfigMap", data={"app.py": (kube.PROGRAMS / "scheduled.py").read_text()}))
    template = work.template({"JOB_S": JOB_S}, {"sidecar": "false"}, readinessProbe=None)
    (container,) = template["spec"]["containers"]
    container["env"] = [one for one in container["env"] if "value" in one]  # Injection sets the POD_ variables.
    first = work.start(template)
    old = {pod["metadata"]["uid"]: pod for pod in work.pods()}
    assert first.pod == old[first.uid]["metadata"]["name"]
    assert not any(pod["spec"].get("initContainers") or pod["spec"]["containers"][1:] for pod in old.values())

    work.kubectl("rollout", "restart", "deployment/app")
    kube.until(
        "the old pods are gone", lambda: not old.keys() & {p["metadata"]["uid"] for p in work.pods()}, poll_s=0.5
    )
    kube.until("a new pod finishes a job", lambda: any(job.led_to_the_end for job in work.jobs() if job.uid not in old))
    assert [job for job in work.jobs() if job.uid in old and not job.led_to_the_end] == []
    work.check()
