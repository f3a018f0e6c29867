"""All hosts go away and return, and the application's pods are created while no operator runs."""

import time

import pytest

from support import e2e
from support.e2e_report import Report
from support.e2e_work import Work, load

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.nightly]

HOSTS = ("-l", "kubernetes.io/hostname")
BOUND_S = 60.0


def has_sidecars(work: Work) -> list[bool]:
    """Return for each pod of the application whether it has a sidecar."""
    return [bool(pod["spec"].get("initContainers")) for pod in work.pods()]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_a_pod_leads_again_after_all_pods_were_recreated_without_the_webhook(
    work: Work, report: Report, kind: str
) -> None:
    work.declare()
    work.start(work.template(), kind=kind)
    e2e.kubectl("cordon", *HOSTS)
    try:
        e2e.kubectl("delete", "pods", "--all", "-n", e2e.NAMESPACE)
        work.kubectl("delete", "pods", "--all")
        assert not any(e2e.until("the controller has recreated a pod", lambda: has_sidecars(work)))
        last = work.jobs()[-1]
    finally:
        e2e.kubectl("uncordon", *HOSTS)
    began = time.monotonic()
    job = work.next_job(after=last)
    report.add(f"cold start, {kind}", seconds=round(time.monotonic() - began, 1), bound=BOUND_S, load=load())
    e2e.until("the status names the leader", lambda: (work.status().get("holder") or {}).get("podUID") == job.uid)
    e2e.until("every pod has a sidecar", lambda: has_sidecars(work) == [True, True])
    assert "EvictedForInjection" in work.kubectl("get", "events")
