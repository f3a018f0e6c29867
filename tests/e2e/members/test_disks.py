"""Permanent loss of the quorum's disks: first one disk, then a majority."""

import pytest

from e2e.harness import kube, plugin
from e2e.harness.kube import Deploy
from e2e.harness.members import healthy_uids, lose_disks, until_replaced
from e2e.harness.reigns import boottime_ms

pytestmark = [pytest.mark.slow, pytest.mark.alone]

ERA_1 = 1 << 40


def test_quorum_recovers_from_losing_one_disk_and_then_majority_of_disks(deploy: Deploy) -> None:
    """A single lost member is replaced automatically, and the leader keeps its lease.

    Recovery from a lost majority requires an annotation, and new terms are higher than all previous ones.
    """
    app = deploy()
    leader, before = app.leader(), healthy_uids()
    began = boottime_ms()
    lose_disks(1)
    until_replaced(before)
    kube.settle()
    app.assert_uninterrupted(leader, began)
    app.may_lose()
    lose_disks(0, 2)
    kube.until("it is told", lambda: kube.quorum_condition("Available") == "False")
    kube.until("why says it", lambda: plugin.run("why", app.lease).out.startswith(f"{app.lease}: DisksLost"))
    cluster = kube.get("leaderquorum", "default")["status"]["clusterUID"]
    kube.kubectl("annotate", "--overwrite", "leaderquorum", "default", f"leaderlease.dev/give-up={cluster}")
    after = app.journal.next_reign(leader.term)
    assert after.term > ERA_1
    kube.until("the status shows the new era", lambda: app.status()["term"] >= after.term)
    kube.settle()
