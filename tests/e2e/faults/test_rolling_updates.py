"""Rolling updates of the quorum and of the application."""

import statistics

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import App, Deploy
from e2e.harness.report import Report

pytestmark = pytest.mark.e2e

LEADERLESS_MS = 3_300.0
"""The application gives its sidecar no proof that it has ended."""
ROLL_OUTS = 3


@pytest.mark.alone
def test_leader_keeps_lease_during_rolling_restart_of_quorum(deploy: Deploy, report: Report) -> None:
    app = deploy(3.0)
    leader = app.leader()
    began = boottime_ms()
    kube.kubectl("rollout", "restart", kube.QUORUM, "-n", kube.NAMESPACE)
    kube.wait_restarted()
    kube.settle()
    ended = boottime_ms()
    now = app.leader()
    report.add("6 rolling restart of the quorum", seconds=round((ended - began) / 1000, 1), leases_lost=0)
    assert (now.uid, now.term) == (leader.uid, leader.term)
    app.assert_uninterrupted(leader, began)


def test_leader_changes_only_once_during_an_application_rollout(deploy: Deploy, report: Report) -> None:
    """The time without a leader is recorded in the report but not asserted."""
    app = deploy(3.0)
    paused = [roll_out(app) for _ in range(ROLL_OUTS)]
    is_met = statistics.median(paused) <= LEADERLESS_MS
    name = "6 rolling update of the application, leaderless"
    report.add_trials(name, "ms", paused, bound_p50=LEADERLESS_MS, bound_met=is_met)


def roll_out(app: App) -> float:
    """Replace all pods, and return the time without a leader in milliseconds."""
    leader = app.leader()
    old = {pod["metadata"]["uid"] for pod in app.pods()}
    began = boottime_ms()
    kube.kubectl("rollout", "restart", f"deployment/{app.name}", "-n", app.namespace)
    kube.kubectl("rollout", "status", f"deployment/{app.name}", "-n", app.namespace, "--timeout=120s")
    after = app.journal.next_reign(leader.term, 30)
    kube.until("the old pods are gone", lambda: not old & {pod["metadata"]["uid"] for pod in all_pods(app)})
    app.wait_ready()
    assert after.uid not in old
    assert app.journal.terms(began) == [leader.term, leader.term + 1]
    return sum(length for _, length in app.journal.leaderless_ms(began, boottime_ms() - 500))


def all_pods(app: App) -> list[dict[str, dict[str, str]]]:
    """Return the pods of an application, including terminating ones."""
    found: list[dict[str, dict[str, str]]] = kube.get("pods", "-n", app.namespace, "-l", f"app={app.name}")
    return found
