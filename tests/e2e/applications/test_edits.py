"""A LeaderLease is edited, deleted and created again."""

import json

import pytest

from e2e.harness import kube, plugin
from e2e.harness.journal import Line
from e2e.harness.kube import App, Deploy
from e2e.harness.reigns import boottime_ms

pytestmark = pytest.mark.slow

LONGER_S = kube.DURATION_S + 5
QUIET_S = LONGER_S + 10
"""How long to verify that there is no leader. The last lease expires well before that."""


def declared(app: App) -> None:
    """Wait until the quorum has the current spec of the LeaderLease."""

    def is_declared() -> bool:
        body = app.leaderlease()
        return body["status"].get("observedGeneration") == body["metadata"]["generation"]

    kube.until("declared", is_declared, 30)


def assert_nobody_follows(app: App, leader: Line) -> None:
    """Delete the leader's pod, and assert that no successor is elected."""
    app.force_delete(leader.pod)
    app.journal.wait("the leader ends", lambda line: line.uid == leader.uid and not line.believes)
    gone = boottime_ms()
    kube.sleep_until(gone + QUIET_S * 1000)
    assert app.journal.terms(gone) == []


def test_edits_to_the_leaderlease_spec_take_effect(deploy: Deploy) -> None:
    """A new duration applies from the next grant.

    The holder steps down when it is no longer an allowed candidate, but keeps the lease when the lease is paused.
    """
    app = deploy()
    leader, began = app.leader(), boottime_ms()
    app.patch({"leaseDuration": f"{LONGER_S:g}s"})
    declared(app)
    app.assert_uninterrupted(leader, began)
    app.force_delete(leader.pod)
    after = app.journal.next_reign(leader.term)
    assert kube.DURATION_S < (after.until - after.asked) / 1000 <= LONGER_S
    app.wait_ready()

    nobody, anybody = ({"candidates": {"serviceAccountNames": names}} for names in (["nobody"], None))
    for edit, undo in ((nobody, anybody), ({"mode": "Paused"}, {"mode": "Active"})):
        leader, began = app.leader(), boottime_ms()
        app.patch(edit)
        declared(app)
        if edit is nobody:
            app.journal.wait("it steps down", lambda line, uid=leader.uid: line.uid == uid and not line.believes)
        else:
            app.assert_uninterrupted(leader, began)
        assert_nobody_follows(app, leader)
        app.patch(undo)
        app.journal.next_reign(leader.term)
        app.wait_ready()


def test_elections_resume_with_a_higher_term_when_a_deleted_lease_is_recreated(deploy: Deploy) -> None:
    app = deploy()
    leader, body = app.leader(), app.leaderlease()
    kube.kubectl("delete", "ll", app.name, "-n", app.namespace)
    kube.until("it is withdrawn", lambda: "`kubectl apply`" in plugin.run("transfer", app.lease, "--to", "none").err)
    assert_nobody_follows(app, leader)
    metadata = {"name": app.name, "namespace": app.namespace}
    kube.kubectl("create", "-f", "-", stdin=json.dumps({**body, "metadata": metadata}))
    after = app.journal.next_reign(leader.term)
    assert after.term > leader.term
    kube.until("the status shows it", lambda: app.status().get("term") == after.term, 30)
