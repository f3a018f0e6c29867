"""The singleton of the examples, singletons from ``leaderlease inject``, and one in a CronJob."""

import time
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.runs import Run
from e2e.harness.singletons import ALL, POLL_S, WRAPPER, Singletons, variables, with_marker
from e2e.harness.work import Json, example
from support.documented import shown, type_in

pytestmark = pytest.mark.slow

ZONE = "Asia/Kathmandu"
"""Its hours and its minutes differ from those of UTC."""
PREPARATION_S = 10


@pytest.mark.alone
def test_service_of_the_example_follows_a_rollout_and_a_killed_host(singletons: Singletons) -> None:
    def pod_of(run: Run) -> Json:
        return kube.get("pod", run.pod, "-n", singletons.space)

    def wait_served_by(run: Run) -> None:
        """Redis tells a client at which address it was reached."""
        ask = (
            "exec",
            run.pod,
            "-n",
            singletons.space,
            "-c",
            "redis",
            "--",
            "redis-cli",
            "-h",
            "cache",
            "client",
            "info",
        )
        reached = f"laddr={pod_of(run)['status']['podIP']}:6379"
        kube.until(f"the Service leads to {run.pod}", lambda: reached in kube.kubectl(*ask, is_checked=False))
        slices = kube.get("endpointslices", "-n", singletons.space, "-l", "kubernetes.io/service-name=cache")
        assert [endpoint["targetRef"]["uid"] for one in slices for endpoint in one["endpoints"]] == [run.uid]

    kube.apply(*example("singleton.yaml", singletons.space))
    (first,) = singletons.settled("cache")
    wait_served_by(first)

    singletons.kubectl("rollout", "restart", "deployment/cache")
    singletons.kubectl("rollout", "status", "deployment/cache", "--timeout=170s")
    (second,) = singletons.settled("cache")
    assert second.uid != first.uid
    wait_served_by(second)

    host = pod_of(second)["spec"]["nodeName"]
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        wait_served_by(*singletons.successors([second]))


def test_programs_run_from_the_output_of_inject(singletons: Singletons, tmp_path: Path) -> None:
    """The test runs the commands of the manual. The webhook then sees the pods too, and must leave them alone."""
    (tmp_path / "programs.yaml").write_text(
        yaml.safe_dump_all([*map(singletons.lease, ALL), *map(singletons.workload, ALL)])
    )
    (tmp_path / "kustomization.yaml").write_text("resources: [programs.yaml]\n")
    type_in(shown("sidecar-reference.md", "leaderlease inject"), tmp_path)
    bodies = list(yaml.safe_load_all((tmp_path / "injected.yaml").read_text()))
    written = {
        body["metadata"]["name"]: body["spec"]["template"]["spec"] for body in bodies if "template" in body["spec"]
    }
    kube.apply(*bodies)

    before = singletons.settled(*ALL)
    for pod in singletons.pods(*ALL):
        assert [one["name"] for one in pod["spec"]["initContainers"]] == [WRAPPER]
        (container,), (expected,) = pod["spec"]["containers"], written[pod["metadata"]["labels"]["app"]]["containers"]
        assert container["command"] == expected["command"]
        assert container["readinessProbe"]["exec"] == expected["readinessProbe"]["exec"]
    singletons.kubectl("delete", "pod", *(run.pod for run in before), "--wait=false")
    singletons.successors(before)


def _two_ticks() -> list[datetime]:
    """Return the next two minutes that are in the same hour."""
    first = (time.time() + PREPARATION_S) // 60 * 60 + 60
    if datetime.fromtimestamp(first, ZoneInfo(ZONE)).minute == 59:
        first += 60
    return [datetime.fromtimestamp(at, ZoneInfo(ZONE)) for at in (first, first + 60)]


def _job_template(singletons: Singletons, env: list[Json]) -> Json:
    template = singletons.template("report", command=["/ledger", "job"], env=env)
    (container,) = template["spec"]["containers"]
    kept = {key: container[key] for key in ("name", "image", "command", "env", "resources", "securityContext")}
    return {**template, "spec": {"restartPolicy": "Never", "containers": [kept]}}


@pytest.mark.parametrize("period", ["", "30 2 1 1 *"], ids=["label-alone", "once-per"])
def test_jobs_that_are_started_by_hand_run_one_after_the_other(singletons: Singletons, period: str) -> None:
    env = variables(LEADERLEASE_ONCE_PER=period, LEADERLEASE_TIMEZONE=ZONE) if period else []
    job = {"spec": {"backoffLimit": 0, "template": _job_template(singletons, env)}}
    cron = singletons.body("batch/v1", "CronJob", "report", spec={"schedule": "30 2 1 1 *", "jobTemplate": job})
    kube.apply(singletons.lease("report", readyWhen="Declared"), cron)
    singletons.kubectl("wait", "leaderlease/report", "--for=condition=Ready", "--timeout=120s")
    for name in ("report-a", "report-b"):
        singletons.kubectl("create", "job", name, "--from=cronjob/report")
    singletons.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=120s")
    assert ["finished" in run.said for run in singletons.runs.of("report")] == [True, True]


def test_cronjob_with_the_marker_and_a_period_runs_once_per_tick(singletons: Singletons) -> None:
    """Each tick gets a second Job: the first tick at once, and the second after its own Job has completed."""
    kube.apply(singletons.lease("report", readyWhen="Declared"))
    singletons.kubectl("wait", "leaderlease/report", "--for=condition=Ready", "--timeout=120s")
    ticks = _two_ticks()
    schedule = f"{ticks[0].minute},{ticks[1].minute} {ticks[0].hour} * * *"
    env = variables(LEADERLEASE_ONCE_PER=schedule, LEADERLEASE_TIMEZONE=ZONE)
    job = {"spec": {"backoffLimit": 0, "template": with_marker(_job_template(singletons, env))}}
    spec = {"schedule": schedule, "timeZone": ZONE, "successfulJobsHistoryLimit": 4, "jobTemplate": job}
    kube.apply(singletons.body("batch/v1", "CronJob", "report", spec=spec))

    def wait_for_jobs(count: int) -> None:
        kube.until(
            f"there are {count} Jobs", lambda: len(kube.get("jobs", "-n", singletons.space) or ()) == count, 180, POLL_S
        )

    def wait_complete() -> None:
        singletons.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=120s")

    wait_for_jobs(1)
    kube.apply(singletons.body("batch/v1", "Job", "report-beside", **job))
    wait_for_jobs(3)
    wait_complete()
    kube.apply(singletons.body("batch/v1", "Job", "report-late", **job))
    wait_complete()

    logged = [list(run.said) for run in singletons.runs.of("report")]
    assert logged == [[f"period {tick.timestamp():.0f}", "finished"] for tick in ticks]
