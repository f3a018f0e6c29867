"""A LeaderLease is edited, deleted and created again."""

import json

import pytest

from e2e.harness import kube
from e2e.harness.journal import Line, boottime_ms
from e2e.harness.kube import App, Deploy
from e2e.harness.report import Report

pytestmark = pytest.mark.e2e

DELETION_S = 10.0
QUIET_S = 3.0
"""How long to verify that there is no leader: three times the lease duration."""


def declared(app: App) -> None:
    """Wait until the quorum has the current spec of the LeaderLease."""

    def is_declared() -> bool:
        body = app.leaderlease()
        return body["status"].get("observedGeneration") == body["metadata"]["generation"]

    kube.until("declared", is_declared, 30)


def assert_nobody_follows(app: App, leader: Line) -> None:
    """Delete the leader's pod, and assert that no successor is elected."""
    app.force_delete(leader.pod)
    app.journal.wait("the leader ends", lambda line: line.uid == leader.uid and not line.believes, 10)
    gone = boottime_ms()
    kube.sleep_until(gone + QUIET_S * 1000)
    assert app.journal.terms(gone) == []


def test_edits_to_the_leaderlease_spec_take_effect(deploy: Deploy, report: Report) -> None:
    """A new duration applies from the next grant.

    The holder steps down when it is no longer an allowed candidate, but keeps the lease when the lease is paused.
    """
    app = deploy(3.0)
    leader, began = app.leader(), boottime_ms()
    app.patch({"leaseDuration": "1s", "renewDeadline": "600ms", "retryPeriod": "150ms"})
    declared(app)
    app.assert_uninterrupted(leader, began)
    app.force_delete(leader.pod)
    after = app.journal.next_reign(leader.term, 10)
    assert after.until - after.asked <= 1000
    app.wait_ready()

    figures = {}
    nobody, anybody = ({"candidates": {"serviceAccountNames": names}} for names in (["nobody"], []))
    for name, edit, undo in (("candidates", nobody, anybody), ("paused", {"mode": "Paused"}, {"mode": "Active"})):
        leader, began = app.leader(), boottime_ms()
        app.patch(edit)
        declared(app)
        if edit is nobody:
            app.journal.wait("it steps down", lambda line, uid=leader.uid: line.uid == uid and not line.believes, 30)
        else:
            app.assert_uninterrupted(leader, began)
        assert_nobody_follows(app, leader)
        admitted = boottime_ms()
        app.patch(undo)
        after = app.journal.next_reign(leader.term, 30)
        figures[f"{name}_admitted_again_s"] = round((after.at - admitted) / 1000, 3)
        app.wait_ready()
    report.add("9 edits", **figures)


@pytest.mark.variant
def test_elections_resume_with_a_higher_term_when_a_deleted_lease_is_recreated(deploy: Deploy, report: Report) -> None:
    app = deploy(1.0)
    leader, body, began = app.leader(), app.leaderlease(), boottime_ms()
    kube.kubectl("delete", "ll", app.name, "-n", app.namespace, f"--timeout={DELETION_S:g}s")
    deleted = (boottime_ms() - began) / 1000
    assert_nobody_follows(app, leader)
    metadata = {"name": app.name, "namespace": app.namespace}
    kube.kubectl("create", "-f", "-", stdin=json.dumps({**body, "metadata": metadata}))
    after = app.journal.next_reign(leader.term, 30)
    report.add("9 deletion", seconds=round(deleted, 3), bound=DELETION_S, terms=[leader.term, after.term])
    assert after.term > leader.term
    kube.until("the status shows it", lambda: app.status().get("term") == after.term, 30)
