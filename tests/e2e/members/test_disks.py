"""Permanent loss of the quorum's disks: first one disk, then a majority."""

import pytest

from e2e.harness import kube, plugin
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.members import healthy_uids, lose_disks
from e2e.harness.report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

ERA_1 = 1 << 40
REPLACED_S = 90.0
SHOWN_S = 30.0


def test_quorum_recovers_from_losing_one_disk_and_then_majority_of_disks(deploy: Deploy, report: Report) -> None:
    """A single lost member is replaced automatically, and the leader keeps its lease.

    Recovery from a lost majority requires an annotation, and new terms are higher than all previous ones.
    """
    app = deploy(3.0)
    leader, before = app.leader(), healthy_uids()
    began = boottime_ms()
    lose_disks(1)
    kube.until("another member has its name", lambda: healthy_uids() - before, REPLACED_S)
    kube.settle()
    replaced_s = (boottime_ms() - began) / 1000
    assert app.leader().term == leader.term
    lose_disks(0, 2)
    kube.until("it is told", lambda: kube.quorum_condition("Available") == "False")
    kube.until("why says it", lambda: plugin.run("why", app.lease).out.startswith(f"{app.lease}: DisksLost"))
    cluster = kube.get("leaderquorum", "default")["status"]["clusterUID"]
    began = boottime_ms()
    kube.kubectl("annotate", "--overwrite", "leaderquorum", "default", f"leaderlease.dev/give-up={cluster}")
    after = app.journal.next_reign(leader.term, 180)
    assert after.term > ERA_1
    kube.until("the status shows the new era", lambda: app.status()["term"] >= after.term, SHOWN_S)
    shown_s = (boottime_ms() - after.at) / 1000
    kube.settle()
    report.add("16 lost disks", replaced_s=replaced_s, recovered_s=(after.at - began) / 1000, shown_s=shown_s)
