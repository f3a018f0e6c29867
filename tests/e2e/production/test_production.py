"""What ``values-production.yaml`` promises, on an installation that began with an earlier release."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.kube import Deploy
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import IMAGE
from leaderlease import __version__
from leaderlease.node.storage import in_use_marker
from support.documented import kubernetes_command, type_in
from support.helm import PRODUCTION
from support.releases import RELEASES, unpack

pytestmark = [pytest.mark.slow, pytest.mark.alone, pytest.mark.xdist_group("production")]

LABEL = "leaderlease.dev/inject"
WEBHOOKS = ("mutatingwebhookconfiguration", f"{kube.RELEASE}-{kube.NAMESPACE}")
RENEWAL_TIMEOUT_S = 420.0
"""The CronJob runs every 5 minutes."""
REPORT = """
import json, time, urllib.request
while not json.load(urllib.request.urlopen("http://localhost:4040/"))["is_leader"]:
    time.sleep(0.5)
"""


@pytest.fixture
def earlier() -> None:
    """An installation of the last release with its default values."""
    source = unpack(RELEASES[-1]).root
    kube.build_images(source, kube.PREVIOUS_TAG)
    kube.remove_everything()
    kube.install(source / "charts" / "leaderlease")
    kube.settle()


@pytest.fixture
def earlier_production() -> None:
    """An installation of the last release with its own production values."""
    source = unpack(RELEASES[-1]).root
    chart = source / "charts" / "leaderlease"
    kube.build_images(source, kube.PREVIOUS_TAG)
    kube.remove_everything()
    files = ("-f", str(chart / PRODUCTION.name), "-f", "-")
    kube.helm("install", kube.RELEASE, str(chart), "--create-namespace", *files, given=kube.values(chart))
    kube.settle()


@pytest.fixture
def rendered() -> Iterator[None]:
    """An installation without a Helm release."""
    kube.remove_everything()
    kube.kubectl("create", "namespace", kube.NAMESPACE)
    kube.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(render()))
    kube.settle()
    yield
    kube.kubectl("delete", "-f", "-", stdin=yaml.safe_dump_all(render()))


def render() -> list[dict[str, Any]]:
    return kube.template(kube.CHART, "--values", str(PRODUCTION), "--skip-tests", given=kube.values())


def secrets() -> dict[str, Any]:
    found = kube.get("secrets", "-n", kube.NAMESPACE, "--field-selector=type=kubernetes.io/tls")
    return {one["metadata"]["uid"]: one["data"] for one in found}


def try_pod() -> str:
    """Return a labelled pod as the API server would create it, or else the error."""
    options = ("--image=none", f"--labels={LABEL}=app", "--dry-run=server", "-o", "json")
    return kube.kubectl("run", "probe", "-n", "default", *options, is_checked=False)


def refused_kinds(space: str) -> set[str]:
    events = kube.get("events", "-n", space, "--field-selector=reason=FailedCreate") or ()
    return {one["involvedObject"]["kind"] for one in events if "inject.leaderlease.dev" in one["message"]}


def test_upgrade_from_the_defaults_keeps_the_leader_and_all_secrets(earlier: None, deploy: Deploy) -> None:
    app = deploy()
    before, leader, began = secrets(), app.leader(), boottime_ms()
    assert len(before) == 5
    step = kubernetes_command("upgrade.md", "values-production.yaml")
    type_in(f"{step} --set images.agent.tag={kube.TAG},images.operator.tag={kube.TAG}")
    kube.settle()
    assert secrets() == before
    assert kube.get(*WEBHOOKS)["webhooks"][0]["failurePolicy"] == "Fail"
    app.assert_uninterrupted(leader, began)
    app.force_delete(leader.pod)
    app.journal.next_reign(leader.term)
    app.wait_ready()


def test_upgrade_from_earlier_production_values_and_its_rollback_keep_the_leader(
    earlier_production: None, deploy: Deploy
) -> None:
    kube.until_nodes_run(RELEASES[-1].reported_version)
    app = deploy()
    before, leader, began = secrets(), app.leader(), boottime_ms()

    def assert_leader_stays() -> None:
        app.assert_uninterrupted(leader, began)
        now = app.leader()
        assert (now.uid, now.term) == (leader.uid, leader.term)
        kube.until("the status shows the same term", lambda: app.status().get("term") == leader.term)

    def classes() -> set[str | None]:
        kube.settle()
        nodes = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)
        return {pod["spec"].get("priorityClassName") for pod in nodes}

    earlier_classes, revision = classes(), kube.current_revision()
    kube.helm("upgrade", kube.RELEASE, str(kube.CHART), "-f", str(PRODUCTION), "-f", "-", given=kube.values())
    assert classes() == {"system-cluster-critical"}
    kube.until_nodes_run(__version__)
    assert_leader_stays()
    kube.roll_back(revision)
    assert classes() == earlier_classes
    kube.until_nodes_run(RELEASES[-1].reported_version)
    assert secrets() == before
    assert_leader_stays()


def test_rollout_and_cronjob_wait_for_the_operator_and_the_leader_stays(production: None, deploy: Deploy) -> None:
    app = deploy()
    space, leader = app.namespace, app.leader()
    metadata = {"name": "report", "namespace": space}
    pod = {"restartPolicy": "OnFailure", "containers": [{"name": "app", **IMAGE, "command": ["python3", "-c", REPORT]}]}
    job = {"template": {"metadata": {"labels": {LABEL: "report"}}, "spec": pod}}
    cron = {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job}}
    with kube.operators_away() as began:
        kube.kubectl("rollout", "restart", "deployment/app", "-n", space)
        kube.apply(
            {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": metadata, "spec": {}},
            {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": cron},
        )
        plain = (f"--image={IMAGE['image']}", f"--labels={LABEL}=false", "--restart=Never", "--", "version")
        kube.kubectl("run", "plain", "-n", space, *plain)
        kube.until(
            "the plain pod has run", lambda: kube.get("pod", "plain", "-n", space)["status"]["phase"] == "Succeeded"
        )
        kube.until("both wait", lambda: refused_kinds(space) == {"ReplicaSet", "Job"}, poll_s=1)
        app.assert_uninterrupted(leader, began)
    kube.kubectl("wait", "cronjob/report", "-n", space, "--for=jsonpath={.status.lastSuccessfulTime}", "--timeout=170s")
    app.wait_ready()
    assert app.journal.next_reign(leader.term).uid != leader.uid


def test_existing_pod_leads_after_all_hosts_were_off(production: None, deploy: Deploy) -> None:
    app = deploy()
    pods, leader = {pod["metadata"]["uid"] for pod in app.pods()}, app.may_lose()
    with hosts_off():
        pass
    ready_ms = boottime_ms()
    after = app.journal.next_reign(leader.term)
    print(f"an existing pod led {(after.at - ready_ms) / 1000:.0f} s after the last host was Ready")
    assert after.uid in pods


def test_recreated_pod_leads_after_all_hosts_were_off(production: None, deploy: Deploy) -> None:
    app = deploy()
    leader = app.may_lose()
    with hosts_off():
        for space in (kube.NAMESPACE, app.namespace):
            kube.kubectl("delete", "pods", "--all", "-n", space, "--force", "--grace-period=0")
        kube.until("the ReplicaSet waits", lambda: refused_kinds(app.namespace))
    ready_ms = boottime_ms()
    after = app.journal.next_reign(leader.term)
    print(f"a recreated pod led {(after.at - ready_ms) / 1000:.0f} s after the last host was Ready")
    app.wait_ready()


@contextlib.contextmanager
def hosts_off() -> Iterator[None]:
    """Switch all hosts off until Kubernetes has noticed. After the block, wait until they are Ready."""
    hosts = kube.nodes()
    with contextlib.ExitStack() as stack:
        for host in hosts:
            stack.enter_context(kube.broken(("node", "kill", host), ("node", "start", host)))
        kube.until("no host is Ready", lambda: not any(map(kube.is_node_ready, hosts)), poll_s=1)
        change_boot_ids()
        yield
    kube.until("all hosts are Ready", lambda: all(map(kube.is_node_ready, hosts)), poll_s=1)


def change_boot_ids() -> None:
    """Make the nodes wait as after a power loss. The hosts of this cluster share a kernel, which does not restart."""
    for claim in kube.get("pvc", "-n", kube.NAMESPACE):
        marker = Path(
            kube.get("pv", claim["spec"]["volumeName"])["spec"]["hostPath"]["path"], "data", in_use_marker.NAME
        )
        marker.write_text(json.dumps({**json.loads(marker.read_text()), "kernel": "before-the-power-loss"}))


def test_second_rendering_changes_nothing_and_injection_returns_after_a_replace(rendered: None, deploy: Deploy) -> None:
    app = deploy()
    before, leader, began = secrets(), app.leader(), boottime_ms()
    again = yaml.safe_dump_all(render())
    assert kube.kubectl("diff", "-f", "-", stdin=again) == ""
    kube.kubectl("apply", "-f", "-", stdin=again)
    assert "initContainers" in try_pod()

    [webhooks] = [one for one in render() if one["kind"] == "MutatingWebhookConfiguration"]
    assert "caBundle" not in kube.kubectl("replace", "-f", "-", "-o", "json", stdin=json.dumps(webhooks))
    kube.until(
        "the CA is back", lambda: "caBundle" in str(kube.get(*WEBHOOKS)["webhooks"]), RENEWAL_TIMEOUT_S, poll_s=2
    )
    kube.until("pods are injected", lambda: "initContainers" in try_pod())
    assert secrets() == before
    app.assert_uninterrupted(leader, began)
