"""Cold start: all hosts go down and return, and the application's pods are created while no operator runs."""

import time

import pytest

from e2e.harness import kube
from e2e.harness.report import Report
from e2e.harness.work import Work, load

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.nightly]

HOSTS = ("-l", "kubernetes.io/hostname")
BOUND_S = 60.0


def has_sidecars(work: Work) -> list[bool]:
    """Return, for each application pod, whether it has a sidecar."""
    return [bool(pod["spec"].get("initContainers")) for pod in work.pods()]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_leader_is_elected_after_all_pods_are_recreated_while_webhook_is_down(
    work: Work, report: Report, kind: str
) -> None:
    work.declare()
    work.start(work.template(), kind=kind)
    kube.kubectl("cordon", *HOSTS)
    try:
        kube.kubectl("delete", "pods", "--all", "-n", kube.NAMESPACE)
        work.kubectl("delete", "pods", "--all")
        assert not any(kube.until("the controller has recreated a pod", lambda: has_sidecars(work)))
        last = work.jobs()[-1]
    finally:
        kube.kubectl("uncordon", *HOSTS)
    began = time.monotonic()
    job = work.next_job(after=last)
    report.add(f"cold start, {kind}", seconds=round(time.monotonic() - began, 1), bound=BOUND_S, load=load())
    kube.until("the status names the leader", lambda: (work.status().get("holder") or {}).get("podUID") == job.uid)
    kube.until("every pod has a sidecar", lambda: has_sidecars(work) == [True, True])
    assert "EvictedForInjection" in work.kubectl("get", "events")
