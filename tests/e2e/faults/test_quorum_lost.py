"""The loss and return of two of the quorum's three nodes."""

from pathlib import Path

import pytest

from e2e.harness import kube, monitors, plugin
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.members import cordoned
from e2e.harness.report import Report
from support import dashboard

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

TOLD_S = 5.0
ALERT = 'ALERTS{alertname="LeaderLeaseQuorumLost",alertstate="firing"}'
ALERT_AFTER = "5s"
"""A shortened alert delay. The chart's own delays are tested in tests/observability/test_rules.py."""
AVAILABLE = "count(leaderlease_quorum_available == 1) == 3"
WINDOW_S = 10
RECOVERY_S = 60.0


def test_leader_stops_and_an_alert_fires_when_a_majority_of_nodes_is_lost(
    deploy: Deploy, report: Report, tmp_path: Path
) -> None:
    """The holder stops at its own deadline. When the nodes return, a leader is elected without manual intervention."""
    app = deploy(3.0)
    leader = app.leader()
    members = sorted(
        kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS), key=lambda p: p["metadata"]["name"]
    )
    lost = members[1:]
    with monitors.prometheus(tmp_path, ALERT_AFTER) as prometheus, cordoned(kube.nodes()):
        prometheus.until("all nodes are scraped", lambda: prometheus.query(AVAILABLE), patience_s=60)
        began = boottime_ms()
        names = [pod["metadata"]["name"] for pod in lost]
        kube.kubectl("delete", "pod", *names, "-n", kube.NAMESPACE, "--force", "--grace-period=0", "--wait=false")
        for pod in lost:
            kube.kill_processes(pod["metadata"]["uid"])
        gone = boottime_ms()
        kube.until("the LeaderQuorum says it", lambda: kube.quorum_condition("Available") == "False", 30)
        told = (boottime_ms() - gone) / 1000
        prometheus.until("the alert fires", lambda: prometheus.query(ALERT), patience_s=120)
        fired = (boottime_ms() - gone) / 1000
        shown = next(expression for _, expression in dashboard.queries(WINDOW_S) if "ALERTS" in expression)
        assert "LeaderLeaseQuorumLost" in [one["metric"]["alertname"] for one in prometheus.query(shown)]
        why = plugin.run("why", app.lease)
        assert (why.code, why.out.splitlines()[0]) == (75, f"{app.lease}: NoMajority")
        app.journal.read()
        last = max(reign.until_ms for reign in app.journal.reigns())
        assert last <= gone + app.duration_s * 1000
        assert app.journal.terms(began) == [leader.term]
    back = boottime_ms()
    after = app.journal.next_reign(leader.term, RECOVERY_S)
    report.add(
        "10 quorum lost",
        holder_stopped_after_s=round((last - began) / 1000, 3),
        told_after_s=round(told, 3),
        bound_told=TOLD_S,
        alert_after_s=round(fired, 1),
        recovered_after_s=round((after.at - back) / 1000, 3),
    )
    kube.settle()
    app.wait_ready()
