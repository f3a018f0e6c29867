"""``once_per`` in pods without a sidecar, set up as in docs/schedulers.md, and judged by the logs of its jobs."""

import json
from pathlib import Path

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.pod_logs import following
from e2e.harness.reigns import new_lines
from e2e.harness.work import Json, Work
from support.manual import block

pytestmark = pytest.mark.slow

REPLICAS = 3
PERIOD_S = 60
JOB_S = 20
"""Long enough that a terminating pod has to renew its lease."""
JOBS, POD = yaml.safe_load_all(block("schedulers.md", "yaml", "kind: LeaderLease"))
PERIODS_AFTER = 1
"""How many periods the new pods serve."""


def _deploy(work: Work) -> None:
    kube.apply(
        work.body("v1", "ServiceAccount"),
        work.body("v1", "ConfigMap", data={"app.py": (kube.PROGRAMS / "periodic.py").read_text()}),
        work.body("leaderlease.dev/v1alpha1", "LeaderLease", "jobs", spec=JOBS["spec"]),
    )
    template = work.template({"JOB_S": JOB_S}, readinessProbe=None)
    for key in ("labels", "annotations"):
        template["metadata"][key] |= POD["metadata"][key]
    template["spec"] |= POD["spec"]
    (container,) = template["spec"]["containers"]
    container["env"] = [one for one in container["env"] if "value" in one]  # Injection sets the POD_ variables.
    work.apply(template, REPLICAS)
    work.wait_ready(REPLICAS)


def test_rollout_during_a_job_neither_misses_nor_repeats_a_period(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path / "work")
    hold = work.folder / "hold"

    def logged(event: str) -> list[Json]:
        lines = (json.loads(line) for _, line in new_lines(work.folder, {}))
        return [line for line in lines if line["event"] == event]

    def uids() -> set[str]:
        return {pod["metadata"]["uid"] for pod in work.pods()}

    with following(space) as pods:
        try:
            _deploy(work)
            old = uids()
            assert not any(pod["spec"].get("initContainers") or pod["spec"]["containers"][1:] for pod in work.pods())
            kube.until("a job finishes", lambda: logged("finished"))

            hold.touch()  # The next job lasts until the rollout has reached its pod.
            held = kube.until("the next job begins", lambda: logged("held"))[0]
            work.kubectl("rollout", "restart", "deployment/app")
            kube.until("its pod gets SIGTERM", lambda: held["uid"] in {line["uid"] for line in logged("sigterm")})
            hold.unlink()

            kube.until("the old pods are gone", lambda: not old & uids(), poll_s=0.5)
            kube.until(
                "the new pods finish jobs",
                lambda: sum(line["uid"] not in old for line in logged("finished")) >= PERIODS_AFTER,
            )
        finally:
            print(pods.log())

    finished = sorted(line["period"] for line in logged("finished"))
    first = min(line["period"] for line in logged("tick"))
    assert finished == list(range(first, finished[-1] + 1, PERIOD_S))
    assert logged("raised") == []
