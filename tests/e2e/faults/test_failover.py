"""Repeated force deletion and crashes of the leader's pod.

The sidecar of a force-deleted pod runs for up to 3 s more, and the lease then expires. To measure expiry alone, all
processes of the pod are killed at once.
"""

import os

import pytest

from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

TRIALS = int(os.environ.get("E2E_TRIALS", "3"))
SLACK_S = 0.3
KUBELET_S = 3.0

pytestmark = [pytest.mark.e2e, pytest.mark.longer, pytest.mark.timeout(300 + 30 * TRIALS)]


def test_another_pod_leads_with_next_term_after_leader_is_force_deleted(deploy: Deploy, report: Report) -> None:
    """On a busy machine, a successor can lose a lease of 1 s before its application has seen the term."""
    apps = [deploy(3.0, name="slow"), deploy(1.0, name="fast")]
    taken: dict[float, list[float]] = {app.duration_s: [] for app in apps}
    for _ in range(TRIALS):
        # Test one application while the pods of the other restart.
        for app in apps:
            app.wait_ready()
            leader = app.leader()
            began = boottime_ms()
            app.force_delete(leader.pod)
            after = app.journal.next_reign(leader.term, app.duration_s + 10)
            taken[app.duration_s].append((after.at - began) / 1000)
            assert after.term == leader.term + 1 or app.name == "fast"
            assert after.uid != leader.uid
    for duration_s, seconds in taken.items():
        bound = KUBELET_S + duration_s + SLACK_S
        report.add_trials(f"2 force deletion, d = {duration_s:g} s", "s", seconds, bound_p50=bound)


@pytest.mark.variant
def test_another_pod_leads_after_leader_crashes(deploy: Deploy, report: Report) -> None:
    """All processes of the leader's pod are killed at once, so the lease has to expire.

    A term may be skipped, because a grant to a candidate that has just disconnected is released immediately.
    """
    app = deploy(1.0)
    taken, missing = [], 0
    for _ in range(TRIALS):
        leader = app.leader()
        after, seconds = app.crash(leader)
        taken.append(seconds)
        missing += after.term - leader.term - 1
        assert after.uid != leader.uid
        app.force_delete(leader.pod)
        app.wait_ready()
    report.add_trials("2 crash, d = 1 s", "s", taken, bound_p50=app.duration_s + SLACK_S, terms_missing=missing)
