"""Rolling updates of the quorum and of the application."""

import pytest

from e2e.harness import kube
from e2e.harness.kube import Deploy
from e2e.harness.reigns import boottime_ms


@pytest.mark.alone
def test_leader_keeps_lease_during_rolling_restart_of_quorum(deploy: Deploy) -> None:
    app = deploy()
    leader = app.leader()
    began = boottime_ms()
    kube.kubectl("rollout", "restart", kube.QUORUM, "-n", kube.NAMESPACE)
    kube.wait_restarted()
    kube.settle()
    now = app.leader()
    assert (now.uid, now.term) == (leader.uid, leader.term)
    app.assert_uninterrupted(leader, began)


@pytest.mark.slow
def test_leader_changes_only_once_during_an_application_rollout(deploy: Deploy) -> None:
    app = deploy()
    leader, began = app.leader(), boottime_ms()
    old = {pod["metadata"]["uid"] for pod in app.pods()}
    kube.kubectl("rollout", "restart", f"deployment/{app.name}", "-n", app.namespace)
    kube.kubectl("rollout", "status", f"deployment/{app.name}", "-n", app.namespace, "--timeout=120s")
    after = app.journal.next_reign(leader.term)
    kube.until(
        "the old pods are gone",
        lambda: old.isdisjoint(pod["metadata"]["uid"] for pod in kube.get("pods", "-n", app.namespace)),
    )
    app.wait_ready()
    assert after.uid not in old
    assert app.journal.terms(began) == [leader.term, leader.term + 1]
