"""Disks of the quorum are lost for good: one, and then the majority."""

import pytest

from support import e2e
from support.e2e import Deploy
from support.e2e_journal import boottime_ms
from support.e2e_members import healthy_uids, lose_disks
from support.e2e_report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone]

ERA_1 = 1 << 40
REPLACED_S = 90.0
SHOWN_S = 30.0


def test_lost_disks(deploy: Deploy, report: Report) -> None:
    """A lost member is replaced without hands and costs nobody a lease; after a lost majority terms go on above."""
    app = deploy(1.0)
    leader, before = app.leader(), healthy_uids()
    began = boottime_ms()
    lose_disks(1)
    e2e.until("another member has its name", lambda: healthy_uids() - before, REPLACED_S)
    e2e.settle()
    replaced_s = (boottime_ms() - began) / 1000
    assert app.leader().term == leader.term
    lose_disks(0, 2)
    e2e.until("it is told", lambda: e2e.quorum_condition("Available") == "False")
    cluster = e2e.get("leaderquorum", "default")["status"]["clusterUID"]
    began = boottime_ms()
    e2e.kubectl("annotate", "--overwrite", "leaderquorum", "default", f"leaderlease.dev/give-up={cluster}")
    after = app.journal.next_reign(leader.term, 180)
    assert after.term > ERA_1
    e2e.until("the status shows the new era", lambda: app.status()["term"] >= after.term, SHOWN_S)
    shown_s = (boottime_ms() - after.at) / 1000
    e2e.settle()
    report.add("16 lost disks", replaced_s=replaced_s, recovered_s=(after.at - began) / 1000, shown_s=shown_s)
