"""Runs the recipes in docs/recipes.md, using the snippets from that page."""

import os
import re
import urllib.request
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.work import COMMAND, IMAGE, PROBE, SERVICE, Caller, Job, Work
from support.manual import block
from support.program import Program

pytestmark = pytest.mark.slow

PAGE = "recipes.md"
WAIT = block(PAGE, "python", "/leader")
AS_LEADER = {**PROBE, "httpGet": {"path": "/", "port": 8080}}
"""A probe that only the leader passes."""


def spec(word: str) -> dict[str, Any]:
    """Return the ``spec`` from the YAML block in the recipes page that contains ``word``."""
    return dict(yaml.safe_load(block(PAGE, "yaml", word))["spec"])


def roll_out(work: Work, replicas: int) -> Job:
    """Restart the Deployment, wait until the old pods are gone, and return a job started by a new pod."""
    kube.until("all pods exist", lambda: len(work.pods()) == replicas)
    old = {pod["metadata"]["uid"] for pod in work.pods()}
    work.kubectl("rollout", "restart", "deployment/app")
    kube.until("the old pods are gone", lambda: not old & {pod["metadata"]["uid"] for pod in work.pods()}, poll_s=0.5)
    job = work.next_job()
    assert job.uid not in old
    return job


def test_rollout_completes_when_only_leader_pod_is_ready(work: Work) -> None:
    work.declare(leaderService=SERVICE)
    work.apply(work.template(readinessProbe=AS_LEADER), **spec("maxUnavailable"))
    caller = Caller(work.space, work.folder)
    job = roll_out(work, 2)
    assert caller.wait_steady() == job.pod


def test_documented_port_forward_reaches_leader(work: Work, tmp_path: Path) -> None:
    """The request would get a 503 response if it were forwarded to a standby pod."""
    work.declare(leaderService=SERVICE)
    job = work.start(work.template())
    kube.until("the status names the leader", lambda: work.status().get("holder"))
    command = block(PAGE, "sh", "port-forward").replace("kubectl ", f"kubectl -n {work.space} ")
    forward = Program("port-forward", tmp_path / "forward.log")
    forward.launch(["bash", "-c", f"exec {command}"], os.environ)
    try:
        address = kube.until("it listens", lambda: re.findall(r"from (127\.0\.0\.1:\d+)", forward.output))[0]
        with urllib.request.urlopen(f"http://{address}/", timeout=10) as answer:
            assert answer.read().decode() == job.pod
    finally:
        forward.kill()


def test_parallel_job_pods_lead_one_at_a_time_and_job_completes(work: Work) -> None:
    """The lease is too long to expire during the test, so the first pod must release it."""
    work.declare("10m")
    code = f"{WAIT}\nos.execvp('python3', {COMMAND})"
    template = work.template({"JOBS": 1, "JOB_S": 2}, command=["python3", "-c", code], readinessProbe=None)
    template["spec"]["restartPolicy"] = "Never"
    kube.apply(work.body("batch/v1", "Job", spec={"completions": 2, "parallelism": 2, "template": template}))
    work.kubectl("wait", "job/app", "--for=condition=Complete", "--timeout=120s")
    assert [(job.term, job.led_to_the_end) for job in work.jobs()] == [(1, True), (2, True)]
    kube.until("no pod has a role", lambda: not kube.get("pods", "-n", work.space, "-l", "leaderlease.dev/role"))


def test_ordinal_preference_elects_pod_zero_before_and_after_rolling_update(work: Work) -> None:
    work.declare(**spec("Ordinal"))
    first = work.start(work.template(), kind="StatefulSet", serviceName="app", podManagementPolicy="OrderedReady")
    assert (first.pod, first.term) == ("app-0", 1)
    work.kubectl("rollout", "restart", "statefulset/app")
    work.kubectl("rollout", "status", "statefulset/app", "--timeout=120s")
    kube.until("the new pod 0 works", lambda: (job := work.jobs()[-1]).pod == "app-0" and job.uid != first.uid)


def test_statefulset_fails_over_when_only_leader_pod_is_ready(work: Work) -> None:
    work.declare()
    work.apply(
        work.template(readinessProbe=AS_LEADER),
        3,
        "StatefulSet",
        serviceName="app",
        podManagementPolicy="Parallel",
        updateStrategy={"type": "OnDelete"},
    )
    job = work.next_job()
    kube.until("three pods run", lambda: [pod["status"]["phase"] for pod in work.pods()] == ["Running"] * 3)
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    assert work.next_job(after=job).uid != job.uid


def test_init_container_can_wait_for_the_lease(work: Work) -> None:
    work.declare()
    template = work.template()
    template["spec"]["initContainers"] = [{"name": "wait", **IMAGE, "command": ["python3", "-c", WAIT]}]
    work.apply(template, **spec("maxUnavailable"))
    work.next_job()
    roll_out(work, 2)
    kube.until("the kubelet reports the start", lambda: any(pod["status"]["phase"] == "Running" for pod in work.pods()))
    assert sorted(pod["status"]["phase"] for pod in work.pods()) == ["Pending", "Running"]
