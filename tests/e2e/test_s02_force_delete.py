"""The pod of the leader is deleted by force, again and again.

The kubelet still lets a pod end in order when it is deleted by force, so a deletion is mostly a handover. What a lease
takes to run out is measured by killing all processes of the pod at once.
"""

import os

import pytest

from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

TRIALS = int(os.environ.get("E2E_TRIALS", "3"))
SLACK_S = 0.3

pytestmark = [pytest.mark.e2e, pytest.mark.longer, pytest.mark.timeout(300 + 30 * TRIALS)]


def test_force_deletion_of_the_leader(deploy: Deploy, report: Report) -> None:
    """Another pod leads, and every term is the last one plus one."""
    apps = [deploy(3.0, name="slow"), deploy(1.0, name="fast")]
    taken: dict[float, list[float]] = {app.duration_s: [] for app in apps}
    for _ in range(TRIALS):
        # While the pods of one come back, the other has its turn.
        for app in apps:
            app.wait_ready()
            leader = app.leader()
            began = boottime_ms()
            app.force_delete(leader.pod)
            after = app.journal.next_reign(leader.term, app.duration_s + 10)
            taken[app.duration_s].append((after.at - began) / 1000)
            assert after.term == leader.term + 1
            assert after.uid != leader.uid
    for duration_s, seconds in taken.items():
        bound = duration_s + SLACK_S
        report.add_trials(f"2 force deletion, d = {duration_s:g} s", "s", seconds, bound_p50=bound)


def test_crash_of_the_leader(deploy: Deploy, report: Report) -> None:
    """All processes of the leader's pod die at once: another pod leads when the lease has run out.

    A term may be missing: a grant to a candidate whose connection ended at that moment is given back at once.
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
