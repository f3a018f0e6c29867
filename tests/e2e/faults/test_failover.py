"""Failover when the leader's pod is force-deleted or crashes, and when its host loses power or is cut off."""

import pytest

from e2e.harness import kube
from e2e.harness.kube import Deploy
from e2e.harness.reigns import boottime_ms

pytestmark = pytest.mark.slow

TRIALS = 3
"""The later trials include pods that were created after a failover."""


def test_another_pod_leads_with_next_term_after_leader_is_force_deleted(deploy: Deploy) -> None:
    app = deploy()
    for _ in range(TRIALS):
        leader = app.leader()
        app.force_delete(leader.pod)
        after = app.journal.next_reign(leader.term)
        assert after.term == leader.term + 1
        assert after.uid != leader.uid
        app.wait_ready()


def test_another_pod_leads_after_leader_crashes(deploy: Deploy) -> None:
    """All processes of the leader's pod are killed at once, so the lease has to expire.

    A term may be skipped, because a grant to a candidate that has just disconnected is released immediately.
    """
    app = deploy()
    for _ in range(TRIALS):
        leader = app.leader()
        assert app.crash(leader).uid != leader.uid
        app.force_delete(leader.pod)
        app.wait_ready()


@pytest.mark.alone
def test_failover_after_power_loss_completes_before_host_is_marked_not_ready(deploy: Deploy) -> None:
    """The host runs the leader and one quorum member."""
    app = deploy()
    leader = app.leader()
    members = {pod["spec"]["nodeName"] for pod in kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)}
    assert leader.node in members, "the quorum is not spread over all nodes"
    with kube.broken(("node", "kill", leader.node), ("node", "start", leader.node)):
        after = app.journal.next_reign(leader.term)
        assert kube.is_node_ready(leader.node)
    assert after.node != leader.node
    kube.settle()
    app.wait_ready()


@pytest.mark.alone
def test_partitioned_leader_stops_before_its_successor_starts(deploy: Deploy) -> None:
    app = deploy()
    leader = app.may_lose()
    with kube.broken(("node", "partition", leader.node), ("node", "heal", leader.node)):
        after = app.journal.next_reign(leader.term)
        app.renewed()
    healed = boottime_ms()
    old = [reign for reign in app.journal.reigns() if reign.term == leader.term][-1]
    assert old.is_lost
    assert old.until_ms < after.at
    assert after.node != leader.node

    back = app.journal.wait(
        "the old leader knows the new one",
        lambda line: line.uid == leader.uid and not line.believes and line.leader == after.pod and not line.is_stale,
    )
    assert back.state == "waiting"
    app.assert_uninterrupted(after, healed)
