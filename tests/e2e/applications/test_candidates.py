"""How health checks and priorities determine which pod leads."""

import pytest

from e2e.harness import kube, plugin
from e2e.harness.kube import Deploy
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import IMAGE

pytestmark = pytest.mark.slow

HEALTH = {"leaderlease.dev/health-http": "8080/healthz"}
PRIORITY = "leaderlease.dev/priority"


def test_unhealthy_leader_steps_down_and_unhealthy_candidate_is_not_elected(deploy: Deploy) -> None:
    """An unhealthy candidate is not elected even if there is no other candidate."""
    app = deploy(annotations=HEALTH)
    leader = app.leader()
    sick, sound = sorted({line.pod for line in app.journal.latest.values()} - {leader.pod})
    app.mark(sick, True)
    app.journal.wait("the sick candidate is out", lambda line: line.pod == sick and line.state == "unhealthy")

    app.mark(leader.pod, True)
    after = app.journal.next_reign(leader.term)
    assert after.pod == sound

    app.mark(sound, True)
    app.journal.wait("nobody leads", lambda line: line.pod == sound and not line.believes)
    alone = boottime_ms()
    app.journal.wait("time passes", lambda line: line.at > alone + 2 * kube.DURATION_S * 1000)
    assert app.journal.terms(alone) == []

    app.mark(sick, False)
    assert app.journal.next_reign(after.term).pod == sick


def test_unready_leader_keeps_its_term_until_the_ready_standby_competes(deploy: Deploy) -> None:
    app = deploy(replicas=2, annotations=HEALTH, has_probe=True)
    leader, began = app.leader(), boottime_ms()
    (standby,) = {line.pod for line in app.journal.latest.values()} - {leader.pod}
    app.mark(standby, True)
    app.journal.wait("the standby is out", lambda line: line.pod == standby and line.state == "unhealthy")

    (app.journal.folder / f"{leader.pod}.unready").touch()
    logs = ("logs", "-n", kube.NAMESPACE, "-l", kube.OPERATOR_LABELS, "--tail=-1")
    kube.until("the nodes refuse the handover", lambda: f"{app.lease}: {standby} is not waiting" in kube.kubectl(*logs))
    app.assert_uninterrupted(leader, began)

    app.mark(standby, False)
    after = app.journal.next_reign(leader.term)
    assert (after.pod, after.term) == (standby, leader.term + 1)


def test_pod_with_higher_priority_takes_over_the_lease(deploy: Deploy) -> None:
    app = deploy(annotations={PRIORITY: "1"}, spec={"preference": {"policy": "Priority"}})
    leader, began = app.leader(), boottime_ms()
    template = kube.get("deployment", app.name, "-n", app.namespace)["spec"]["template"]
    name = f"{app.name}-preferred"
    metadata = {
        "name": name,
        "namespace": app.namespace,
        "labels": template["metadata"]["labels"],
        "annotations": {PRIORITY: "5"},
    }
    kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
    preferred = app.journal.next_reign(leader.term)
    assert (preferred.pod, preferred.term) == (name, leader.term + 1)
    waits = app.journal.wait("the one before waits", lambda line: line.uid == leader.uid and line.leader == name)
    app.force_delete(name)
    after = app.journal.next_reign(preferred.term)
    assert not waits.believes
    assert after.pod != name
    assert app.journal.terms(began) == [leader.term, preferred.term, after.term]


def test_job_that_shares_the_label_comes_last_although_it_has_waited_longest(deploy: Deploy) -> None:
    """The operator names the successor of a deleted pod, and the nodes choose that of a crashed one."""
    app = deploy(replicas=1)
    container = {"name": "migrate", **IMAGE, "command": ["sleep", "infinity"]}
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]}
    template = {"metadata": {"labels": {"app": app.name, "leaderlease.dev/inject": app.name}}, "spec": pod}
    metadata = {"name": "app-migrate", "namespace": app.namespace}
    kube.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": template}})
    warned = ("events", "-n", app.namespace, "--field-selector=reason=SharesLease")
    kube.until("its pod is warned", lambda: kube.get(*warned))
    kube.until("it waits", lambda: "app-migrate" in plugin.run("why", app.lease).out)
    kube.kubectl("scale", "deployment", app.name, "-n", app.namespace, "--replicas=4")
    kube.kubectl("rollout", "status", "deployment", app.name, "-n", app.namespace)
    app.wait_ready(4)

    leader = app.may_lose()
    kube.kubectl("delete", "pod", leader.pod, "-n", app.namespace)
    second = app.journal.next_reign(leader.term)
    assert second.term == leader.term + 1
    assert app.crash(second).term == second.term + 1

    # Without a ready pod of the application, the Job wins. That is reported, with a command that helps.
    kube.kubectl("scale", "deployment", app.name, "-n", app.namespace, "--replicas=0")
    kube.until("the Job leads", lambda: "app-migrate" in app.status().get("holder", {}).get("identity", ""))
    term = app.status()["term"]
    kube.kubectl("scale", "deployment", app.name, "-n", app.namespace, "--replicas=1")
    kube.kubectl("rollout", "status", "deployment", app.name, "-n", app.namespace)
    kube.until("why advises", lambda: f"transfer {app.lease}" in plugin.run("why", app.lease).out)
    assert plugin.run("transfer", app.lease).code == 0
    assert app.journal.next_reign(term).term == term + 1
