"""A LeaderLease that prefers some of its candidates."""

import copy

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import Deploy
from e2e.harness.report import Report

pytestmark = pytest.mark.e2e

PRIORITY = "leaderlease.dev/priority"
FAILBACK_S = 20.0
"""Allows for pod startup, admission by the operator, the nodes' check each second, and a grace period of 2 s."""


def test_pod_with_higher_priority_takes_over_the_lease(deploy: Deploy, report: Report) -> None:
    app = deploy(3.0, annotations={PRIORITY: "1"}, spec={"preference": {"policy": "Priority"}})
    leader, began = app.leader(), boottime_ms()
    template = copy.deepcopy(kube.get("deployment", app.name, "-n", app.namespace)["spec"]["template"])
    name = f"{app.name}-preferred"
    metadata = {
        "name": name,
        "namespace": app.namespace,
        "labels": template["metadata"]["labels"],
        "annotations": {PRIORITY: "5"},
    }
    kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
    preferred = app.journal.next_reign(leader.term, 60)
    assert (preferred.pod, preferred.term) == (name, leader.term + 1)
    waits = app.journal.wait("the one before waits", lambda line: line.uid == leader.uid and line.leader == name, 30)
    gone = boottime_ms()
    app.force_delete(name)
    after = app.journal.next_reign(preferred.term, 30)
    report.add(
        "12 preference",
        taken_s=round((preferred.at - began) / 1000, 3),
        bound_taken=FAILBACK_S,
        given_back_s=round((after.at - gone) / 1000, 3),
    )
    assert not waits.believes
    assert after.pod != name
    assert app.journal.terms(began) == [leader.term, preferred.term, after.term]
