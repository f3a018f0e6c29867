"""An outage of both operator replicas that lasts several lease durations."""

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

AWAY_S = 16.0
SLACK_S = 0.5


def test_renewal_and_failover_work_while_operator_is_down(deploy: Deploy, report: Report) -> None:
    """The LeaderLease status catches up once the operator is back."""
    app = deploy(3.0)
    leader = app.leader()
    kube.until("the status shows it", lambda: app.status().get("term") == leader.term)
    with kube.operators_away() as began:
        kube.sleep_until(began + AWAY_S / 2 * 1000)
        app.assert_uninterrupted(leader, began)
        killed = boottime_ms()
        app.force_delete(leader.pod)
        after = app.journal.next_reign(leader.term, app.duration_s + 10)
        kube.sleep_until(began + AWAY_S * 1000)
        assert app.status()["term"] == leader.term, "the status changed while the operator was down"
    back = boottime_ms()
    kube.until("the mirror converges", lambda: app.status().get("term") == after.term)
    converged = (boottime_ms() - back) / 1000
    report.add(
        "7 operator away",
        failover_s=round((after.at - killed) / 1000, 3),
        bound=app.duration_s + SLACK_S,
        converged_with_start_s=round(converged, 3),
    )
    assert app.status()["holder"]["podUID"] == after.uid
