"""A leader crash during an API server outage."""

import os
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import App, Deploy
from e2e.harness.report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.longer]

AWAY_S = float(os.environ.get("E2E_AWAY_SECONDS", "12"))
"""Four lease durations, or a minute in make nightly. A longer outage makes Kubernetes controllers back off longer."""
SLACK_S = 0.5
CONVERGE_S = 5.0
SERVICE = {"name": "app-leader", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}


@pytest.mark.usefixtures("stops_api_server")
def test_renewal_and_failover_work_while_api_server_is_down(deploy: Deploy, report: Report) -> None:
    """The status, the Service and the Events show the new leader once the API server is back."""
    app = deploy(3.0, spec={"leaderService": SERVICE})
    leader = app.leader()
    kube.until("the Service leads to the leader", lambda: app.backends("app-leader") == [leader.uid])
    with kube.broken(("api", "stop"), ("api", "start")) as began:
        kube.sleep_until(began + AWAY_S / 3 * 1000)
        app.journal.read()
        assert app.journal.leaderless_ms(began, boottime_ms() - 500) == []
        after, taken = app.crash(leader)
        kube.sleep_until(began + AWAY_S * 1000)
        assert app.journal.leaderless_ms(after.at, boottime_ms() - 500) == []
    back = boottime_ms()
    kube.until("the status shows it", lambda: app.status().get("term") == after.term)
    kube.until("the Service leads to the new leader", lambda: app.backends("app-leader") == [after.uid])
    kube.until("an Event tells", lambda: after.term in elected_terms(app))
    converged = (boottime_ms() - back) / 1000
    report.add(
        "5 API server away",
        failover_s=round(taken, 3),
        bound=app.duration_s + SLACK_S,
        converged_s=round(converged, 3),
        bound_converged=CONVERGE_S,
    )
    assert after.uid != leader.uid
    assert app.status()["holder"]["podUID"] == after.uid


def elected_terms(app: App) -> list[int]:
    """Return the terms reported in LeaderElected Events."""
    events: list[dict[str, Any]] = kube.get("events.events.k8s.io", "-n", app.namespace) or []
    words = [event.get("note", "").replace(",", " ").split() for event in events if event["reason"] == "LeaderElected"]
    return [int(word.strip(".")) for note in words for word in note if word.strip(".").isdigit()]
