"""Power loss of the Kubernetes node that runs the leader and one quorum member."""

import pytest

from e2e.harness import kube
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

SLACK_S = 0.5


def test_failover_after_power_loss_completes_before_host_is_marked_not_ready(deploy: Deploy, report: Report) -> None:
    app = deploy(3.0)
    leader = app.leader()
    members = {pod["spec"]["nodeName"] for pod in kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)}
    assert leader.node in members, "the quorum is not spread over all nodes"
    with kube.broken(("node", "kill", leader.node), ("node", "start", leader.node)) as began:
        after = app.journal.next_reign(leader.term, app.duration_s + 10)
        is_still_ready = kube.is_node_ready(leader.node)
        taken = (after.at - began) / 1000
        report.add("3 power loss", seconds=round(taken, 3), bound=app.duration_s + SLACK_S)
    assert after.node != leader.node
    assert is_still_ready
    kube.settle()
    app.wait_ready()
