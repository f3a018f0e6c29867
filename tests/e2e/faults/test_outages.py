"""Outages of the API server, of the operator, of a majority of the quorum, and of all pods at once."""

from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube, monitors, plugin
from e2e.harness.kube import App, Deploy
from e2e.harness.members import cordoned
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import SERVICE, Work
from support import dashboard

pytestmark = pytest.mark.alone

ALERT = 'ALERTS{alertname="LeaderLeaseQuorumLost",alertstate="firing"}'
ALERT_AFTER = "5s"
"""A shortened alert delay. The tests of the alert rules cover the chart's own delays."""
AVAILABLE = "count(leaderlease_quorum_available == 1) == 3"
WINDOW_S = 10


@pytest.mark.parametrize("crash_after_s", [0, pytest.param(60, marks=pytest.mark.slow)])
@pytest.mark.usefixtures("stops_api_server")
def test_renewal_and_failover_work_while_api_server_is_down(deploy: Deploy, crash_after_s: int) -> None:
    """The status, the Service and the Events show the new leader once the API server is back.

    After the longer outage, the operator and the controllers of Kubernetes have backed off further.
    """
    app = deploy(spec={"leaderService": SERVICE})
    leader = app.leader()
    kube.until("the Service leads to the leader", lambda: app.backends("app-leader") == [leader.uid])
    with kube.broken(("api", "stop"), ("api", "start")) as began:
        kube.sleep_until(began + crash_after_s * 1000)
        app.assert_uninterrupted(leader, began)
        after = app.crash(leader)
        app.assert_uninterrupted(after, after.at)
    kube.until("the status shows it", lambda: app.status().get("term") == after.term)
    kube.until("the Service leads to the new leader", lambda: app.backends("app-leader") == [after.uid])
    kube.until("an Event tells", lambda: after.term in elected_terms(app))
    assert after.uid != leader.uid
    assert app.status()["holder"]["podUID"] == after.uid


def elected_terms(app: App) -> list[int]:
    """Return the terms reported in LeaderElected Events."""
    events: list[dict[str, Any]] = kube.get("events.events.k8s.io", "-n", app.namespace) or []
    words = [event.get("note", "").replace(",", " ").split() for event in events if event["reason"] == "LeaderElected"]
    return [int(word.strip(".")) for note in words for word in note if word.strip(".").isdigit()]


@pytest.mark.slow
def test_renewal_and_failover_work_while_operator_is_down(deploy: Deploy) -> None:
    """The LeaderLease status catches up once the operator is back."""
    app = deploy()
    leader = app.leader()
    kube.until("the status shows it", lambda: app.status().get("term") == leader.term)
    with kube.operators_away() as began:
        kube.sleep_until(began + kube.DURATION_S * 1000)
        app.assert_uninterrupted(leader, began)
        app.force_delete(leader.pod)
        after = app.journal.next_reign(leader.term)
        assert app.status()["term"] == leader.term, "the status changed while the operator was down"
    kube.until("the mirror converges", lambda: app.status().get("term") == after.term)
    assert app.status()["holder"]["podUID"] == after.uid


@pytest.mark.slow
def test_leader_stops_and_an_alert_fires_when_a_majority_of_nodes_is_lost(deploy: Deploy, tmp_path: Path) -> None:
    """The holder stops at its own deadline. When the nodes return, a leader is elected without manual intervention."""
    app = deploy()
    lost = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)[1:]
    with monitors.prometheus(tmp_path, ALERT_AFTER) as prometheus, cordoned(kube.nodes()):
        prometheus.until("all nodes are scraped", lambda: prometheus.query(AVAILABLE), patience_s=60)
        leader, began = app.may_lose(), boottime_ms()
        names = [pod["metadata"]["name"] for pod in lost]
        kube.kubectl("delete", "pod", *names, "-n", kube.NAMESPACE, "--force", "--grace-period=0", "--wait=false")
        for pod in lost:
            kube.kill_processes(pod["metadata"]["uid"])
        expired = boottime_ms() + kube.DURATION_S * 1000
        kube.until("the LeaderQuorum says it", lambda: kube.quorum_condition("Available") == "False")
        prometheus.until("the alert fires", lambda: prometheus.query(ALERT), patience_s=120)
        shown = next(expression for _, expression in dashboard.queries(WINDOW_S) if "ALERTS" in expression)
        assert "LeaderLeaseQuorumLost" in [one["metric"]["alertname"] for one in prometheus.query(shown)]
        why = plugin.run("why", app.lease)
        assert (why.code, why.out.splitlines()[0]) == (75, f"{app.lease}: NoMajority")
        app.journal.wait("the lease has expired", lambda line: line.uid == leader.uid and line.at > expired)
        assert max(reign.until_ms for reign in app.journal.reigns()) <= expired
        assert app.journal.terms(began) == [leader.term]
    app.journal.next_reign(leader.term)
    kube.settle()
    app.wait_ready()


def has_sidecars(work: Work) -> list[bool]:
    """Return, for each application pod, whether it has a sidecar."""
    return [bool(pod["spec"].get("initContainers")) for pod in work.pods()]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_leader_is_elected_after_all_pods_are_recreated_while_webhook_is_down(work: Work, kind: str) -> None:
    """This is a cold start: all hosts return, and the application's pods are created while no operator runs."""
    work.declare()
    work.may_lose(work.start(work.template(), kind=kind))
    with cordoned(kube.nodes()):
        kube.kubectl("delete", "pods", "--all", "-n", kube.NAMESPACE)
        work.kubectl("delete", "pods", "--all")
        assert not any(kube.until("the controller has recreated a pod", lambda: has_sidecars(work)))
        last = work.jobs()[-1]
    job = work.next_job(after=last)
    kube.until("the status names the leader", lambda: (work.status().get("holder") or {}).get("podUID") == job.uid)
    kube.until("every pod has a sidecar", lambda: has_sidecars(work) == [True, True])
    assert "EvictedForInjection" in work.kubectl("get", "events")
