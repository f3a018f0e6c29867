"""A CronJob that calls ``leaderlease run`` itself, with the options and the set of docs/schedulers.md."""

import time
from pathlib import Path

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.pod_logs import following
from e2e.harness.work import IMAGE, Work
from support.manual import block

pytestmark = pytest.mark.slow

PAGE = "schedulers.md"
CRONJOB = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup}
spec:
  schedule: "30 2 * * *"
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {leaderlease.dev/inject: jobs}
          annotations: {leaderlease.dev/sidecar: "false"}
        spec:
          restartPolicy: Never
          containers:
            - name: backup
              image: backup
              command: [leaderlease, run, --lease, ./jobs/backup, --once, --wait, 10m, --, /usr/local/bin/backup]
"""
BACKUP = """
echo "$LEASE_NAME began" >>/journal/log
mkdir /journal/tried && exit 3
echo "$LEASE_NAME succeeded" >>/journal/log
"""
"""Fails at its first attempt."""


def test_retry_completes_the_job_of_a_tick_after_a_failure(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path / "work")
    jobs, _ = yaml.safe_load_all(block(PAGE, "yaml", "kind: LeaderLease"))
    cronjob = yaml.safe_load(CRONJOB)
    for body in (jobs, cronjob):
        body["metadata"]["namespace"] = space
    pod = cronjob["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    pod["volumes"] = [one for one in work.template()["spec"]["volumes"] if one["name"] == "journal"]
    (container,) = pod["containers"]
    container |= {**IMAGE, "volumeMounts": [{"name": "journal", "mountPath": "/journal"}]}
    container["command"][-1:] = ["sh", "-c", BACKUP]

    with following(space) as pods:
        try:
            kube.apply(jobs)
            work.kubectl("wait", "leaderlease/jobs", "--for=condition=Ready", "--timeout=120s")
            # One tick, at least half a minute from now. Berlin has the minutes of UTC.
            cronjob["spec"]["schedule"] = f"{time.gmtime(time.time() + 90).tm_min} * * * *"
            kube.apply(cronjob)
            kube.until("the tick creates a Job", lambda: kube.get("jobs", "-n", space), timeout_s=180, poll_s=1)
            work.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=120s")
        finally:
            print(pods.log())

    (job,) = kube.get("jobs", "-n", space)
    assert (job["status"]["failed"], job["status"]["succeeded"]) == (1, 1)
    events = [f"{space}/jobs/backup {event}" for event in ("began", "began", "succeeded")]
    assert (work.folder / "log").read_text().splitlines() == events
