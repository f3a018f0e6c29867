"""A network partition that isolates the leader's Kubernetes node and then heals."""

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

CUT_S = 10.0
"""Longer than three lease durations."""
REJOIN_S = 10.0


def test_partitioned_leader_stops_before_its_successor_starts(deploy: Deploy, report: Report) -> None:
    app = deploy(3.0)
    leader = app.leader()
    with kube.partitioned(leader.node) as began:
        after = app.journal.next_reign(leader.term, app.duration_s + 10)
        kube.sleep_until(began + CUT_S * 1000)
    healed = boottime_ms()
    old = next(reign for reign in app.journal.reigns() if reign.term == leader.term)
    assert old.until_ms < after.at
    assert after.node != leader.node

    back = app.journal.wait(
        "the old leader knows the new one",
        lambda line: line.uid == leader.uid and not line.believes and line.leader == after.pod and not line.is_stale,
        REJOIN_S + 10,
    )
    assert back.state == "waiting"
    report.add(
        "4 partition",
        stopped_after_s=round((old.until_ms - began) / 1000, 3),
        next_leader_after_s=round((after.at - began) / 1000, 3),
        between_s=round((after.at - old.until_ms) / 1000, 3),
        standby_after_healing_s=round((back.at - healed) / 1000, 3),
    )
    assert app.journal.terms(healed) == [after.term]
