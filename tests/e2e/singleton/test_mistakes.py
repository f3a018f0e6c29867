"""Each mistake around a singleton is refused, or leaves one worker and says what to change."""

import json
from pathlib import Path

import pytest
import yaml

from e2e.harness import kube, plugin, stock
from e2e.harness.singletons import LABEL, POLL_S, Singletons, without_wrapper
from e2e.harness.work import Json
from support.refusals import names

pytestmark = pytest.mark.slow

CONNECTIONS = 100
CONNECT = f"""
import socket
for _ in range({CONNECTIONS}):
    with socket.socket() as connection:
        print(connection.connect_ex(("ledger", 80)))
"""
CHART = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger}
spec:
  replicas: {{ .Values.replicas }}
  strategy: {type: {{ .Values.strategy }}}
  selector: {matchLabels: {app: ledger}}
  template:
    metadata:
      labels: {{ merge (dict "app" "ledger") .Values.podLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec: {{ toJson .Values.pod }}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec:
  selector: {app: ledger}
  ports: [{port: 80, targetPort: http}]
"""
"""A chart as its authors write it: it sets no command, and its Service has no role."""


def service(singletons: Singletons, **selector: str) -> Json:
    spec = {"selector": {"app": "ledger", **selector}, "ports": [{"port": 80, "targetPort": "http"}]}
    return singletons.body("v1", "Service", "ledger", spec=spec)


def served(singletons: Singletons) -> int:
    """Open connections to the Service from a pod, and return how many were accepted."""
    security = {**stock.RESTRICTED, "runAsUser": stock.USER}
    image = f"{kube.IMAGES['agent']}:{kube.TAG}"
    caller = {"name": "caller", "image": image, "command": ["python3", "-c", CONNECT], "securityContext": security}
    kube.apply(singletons.body("v1", "Pod", "caller", spec={"restartPolicy": "Never", "containers": [caller]}))
    singletons.kubectl("wait", "pod/caller", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s")
    return singletons.kubectl("logs", "caller").split().count("0")


def test_service_without_the_role_reaches_only_the_leader(singletons: Singletons) -> None:
    kube.apply(singletons.lease("ledger"), service(singletons), singletons.workload("ledger"))
    singletons.wait_cause("ledger", "ServiceSelectsStandby")
    singletons.wait_refused_as_standby("ServiceSelectsStandby")
    (run,) = singletons.runs.of("ledger")
    assert (singletons.ready_pods("ledger"), served(singletons)) == ({run.uid}, CONNECTIONS)
    names(plugin.run("why", f"{singletons.space}/ledger").out, "Service ledger", "leaderlease.dev/role: leader")
    assert len(singletons.events("ServiceSelectsStandby")) == 1

    kube.apply(service(singletons, **{"leaderlease.dev/role": "leader"}))
    assert singletons.settled("ledger") == [run]


def test_one_replica_rolls_out_and_back_behind_a_service_without_the_role(singletons: Singletons) -> None:
    kube.apply(singletons.lease("ledger"), service(singletons), singletons.workload("ledger", replicas=1))
    (first,) = singletons.settled("ledger", replicas=1)
    singletons.kubectl("rollout", "restart", "deployment/ledger")
    singletons.successors([first])
    (second,) = singletons.settled("ledger", replicas=1)
    singletons.kubectl("rollout", "undo", "deployment/ledger")
    assert singletons.successors([second]) == singletons.settled("ledger", replicas=1)
    assert (served(singletons), singletons.events("ServiceSelectsStandby")) == (CONNECTIONS, [])


@pytest.mark.alone
def test_later_service_does_not_block_a_drain_with_a_disruption_budget(singletons: Singletons) -> None:
    first = singletons.start("ledger")
    budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": "ledger"}}}
    kube.apply(service(singletons), singletons.body("policy/v1", "PodDisruptionBudget", "ledger", spec=budget))
    singletons.wait_cause("ledger", "ServiceSelectsStandby")
    kube.drain(kube.get("pod", first.pod, "-n", singletons.space)["spec"]["nodeName"])
    (second,) = singletons.successors([first])
    singletons.wait_refused_as_standby("ServiceSelectsStandby")
    assert singletons.ready_pods("ledger") == {second.uid}


def test_volume_of_each_pod_must_be_accepted_and_the_governing_service_is_no_mistake(singletons: Singletons) -> None:
    template = singletons.template("ledger", volumeMounts=[{"name": "data", "mountPath": "/data"}])
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    claims = [{"metadata": {"name": "data"}, "spec": claim}]
    workload = singletons.workload("ledger", template, "StatefulSet", serviceName="ledger", volumeClaimTemplates=claims)
    headless = service(singletons)
    headless["spec"]["clusterIP"] = "None"
    names(singletons.refusal(singletons.lease("ledger"), headless, workload), "StatefulSet", "claim/data")
    template["metadata"]["annotations"] = {"leaderlease.dev/accept": "claim/data"}
    kube.apply(workload)
    assert len(singletons.settled("ledger")) == 1


def test_second_workload_with_the_same_label_stays_unready(singletons: Singletons) -> None:
    first = singletons.start("ledger")
    template = singletons.template("web")
    template["metadata"]["labels"][LABEL] = "ledger"
    kube.apply(singletons.workload("web", template, replicas=1))
    names(singletons.wait_cause("ledger", "OtherWorkload"), "deployment/ledger", "deployment/web")
    singletons.wait_refused_as_standby("OtherWorkload")
    singletons.kubectl("delete", "pod", first.pod)
    singletons.successors([first])
    assert (singletons.ready_pods("web"), singletons.runs.of("web")) == (set(), [])


def test_job_that_has_inherited_the_label_gets_a_warning_and_waits(singletons: Singletons) -> None:
    first = singletons.start("ledger")
    template = singletons.template("hook", command=["/ledger", "job"])
    template["metadata"]["labels"][LABEL] = "ledger"
    template["spec"]["restartPolicy"] = "Never"
    job = yaml.safe_dump(singletons.body("batch/v1", "Job", "hook", spec={"template": template}))
    names(kube.kubectl("apply", "-f", "-", stdin=job, is_checked=False), "Warning", "deployment/ledger", "created")
    kube.until("its pod has the warning", lambda: singletons.events("InjectionWarning"), poll_s=POLL_S)
    assert (singletons.runs.of("ledger"), singletons.runs.of("hook")) == ([first], [])


def test_misspelt_lease_is_refused_in_a_running_workload_and_keeps_a_new_one_unready(singletons: Singletons) -> None:
    first = singletons.start("ledger")
    misspelt = singletons.template("ledger")
    misspelt["metadata"]["labels"][LABEL] = "ledgers"
    names(singletons.refusal(singletons.workload("ledger", misspelt)), "ledgers", "--replicas=0")

    kube.apply(singletons.workload("later", replicas=1))
    kube.until("the pod says what it lacks", lambda: singletons.events("LeaseNotFound"), poll_s=POLL_S)
    assert (singletons.ready_pods("later"), singletons.runs.of("later")) == (set(), [])
    kube.apply(singletons.lease("later"))
    assert len(singletons.settled("later", replicas=1)) == 1
    assert singletons.settled("ledger") == [first]


def test_scaling_and_an_autoscaler_work_but_undoing_the_conversion_is_refused(singletons: Singletons) -> None:
    kube.apply(singletons.workload("ledger", without_wrapper(singletons.template("ledger")), replicas=0))
    first = singletons.start("ledger")
    undo = ("-n", singletons.space, "rollout", "undo", "deployment/ledger")
    names(kube.kubectl(*undo, is_checked=False), "--replicas=0")
    singletons.kubectl("scale", "deployment/ledger", "--replicas=3")
    assert singletons.settled("ledger", replicas=3) == [first]
    singletons.kubectl("autoscale", "deployment/ledger", "--min=4", "--max=4")
    assert singletons.settled("ledger", replicas=4) == [first]


def helm(singletons: Singletons, folder: Path, *arguments: str, is_checked: bool = True) -> str:
    """Run Helm with plugins of its own, which find this checkout's ``leaderlease``."""
    variables = (f"HELM_DATA_HOME={folder}/helm", f"PATH={plugin.environment()['PATH']}")
    return kube.run("env", *variables, "helm", "-n", singletons.space, *arguments, is_checked=is_checked)


def install(singletons: Singletons, folder: Path, *options: str, **values: object) -> None:
    """Install or upgrade ``CHART``."""
    pod = singletons.template("ledger")["spec"]
    if "podAnnotations" in values:
        del pod["containers"][0]["command"]
    (folder / "chart" / "templates").mkdir(parents=True, exist_ok=True)
    (folder / "chart" / "Chart.yaml").write_text("{apiVersion: v2, name: ledger, version: 1.0.0}")
    (folder / "chart" / "templates" / "all.yaml").write_text(CHART)
    defaults = {"replicas": 1, "strategy": "Recreate", "podLabels": {}, "podAnnotations": {}, "pod": pod}
    (folder / "values.json").write_text(json.dumps(defaults | values))
    where = (str(folder / "chart"), "-f", str(folder / "values.json"))
    helm(singletons, folder, "upgrade", "--install", "ledger", *where, "--wait", "--timeout=150s", *options)


def test_chart_converts_with_the_values_of_the_manual_and_rolls_back(singletons: Singletons, tmp_path: Path) -> None:
    page = (kube.ROOT / "docs" / "singleton.md").read_text()
    shown = "podLabels" + page.partition("```yaml\npodLabels")[2].partition("```")[0]
    values = yaml.safe_load(shown.replace("/ko-app/external-dns", "/ledger"))
    kube.apply(singletons.lease("dns"))
    install(singletons, tmp_path)
    install(singletons, tmp_path, **values)
    assert singletons.settled("ledger", replicas=1) == singletons.runs.of("ledger")[1:]
    helm(singletons, tmp_path, "rollback", "ledger", "--wait")
    kube.until("the program runs without a lease again", lambda: len(singletons.runs.of("ledger")) == 3)


def test_post_renderer_adds_label_and_role_and_no_rollback_removes_them(singletons: Singletons, tmp_path: Path) -> None:
    options = ["--post-renderer=leaderlease", "--post-renderer-args=--singleton=ledger"]
    if helm(singletons, tmp_path, "version", "--short").startswith("v3"):
        options.insert(1, "--post-renderer-args=inject")
    else:
        helm(singletons, tmp_path, "plugin", "install", str(kube.CHART / "post-renderer"))
    kube.apply(singletons.lease("ledger"))
    install(singletons, tmp_path, replicas=0, strategy="RollingUpdate")
    install(singletons, tmp_path, *options, replicas=2, strategy="RollingUpdate")
    (first,) = singletons.settled("ledger")
    assert served(singletons) == CONNECTIONS

    install(singletons, tmp_path, *options, replicas=3, strategy="RollingUpdate")
    helm(singletons, tmp_path, "rollback", "ledger", "2", "--wait")
    names(helm(singletons, tmp_path, "rollback", "ledger", "1", is_checked=False), "--replicas=0")
    assert len(singletons.settled("ledger")) == 1
    assert singletons.runs.of("ledger")[0] == first
