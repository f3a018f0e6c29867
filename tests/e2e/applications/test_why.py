"""One command explains each reason why nobody leads, and the LeaderLease's condition names the same cause."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube, plugin
from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.leases.facts import cause_in

pytestmark = pytest.mark.slow

INJECT = "leaderlease.dev/inject"
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
"""Has the API server's CA and a token for the API server. Neither is right for the nodes."""
REASONS = {
    "sound": "Held",
    "idle": "NoCandidate",
    "paused": "Paused",
    "account": "NotAdmitted",
    "billing": "LabelTypo",
    "annotated": "InjectAsAnnotation",
    "missed": "InjectionMissed",
    "health": "HealthCheckFailing",
    "dns": "DnsFailure",
    "ca": "UntrustedCA",
    "token": "TokenRefused",
    "elsewhere": "OtherCluster",
    "misplaced": "LabelOnWorkload",
    "refused": "NoPods",
}
"""The name of each lease, and the reason that its mistake must have."""
UNLABELLED = ("annotated", "misplaced", "refused")
"""The leases for which no pod has the label. The operator watches only such pods."""
CLUSTER = "0b9f1c52-6a55-4d0e-9d43-7f1f3c8e2a10"


def container(name: str, *command: str) -> dict[str, Any]:
    image = f"{kube.IMAGES['agent']}:{kube.TAG}"
    return {"name": name, "image": image, "imagePullPolicy": "Never", "command": list(command)}


def pod(name: str, label: str = "", annotations: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name, "labels": {INJECT: label} if label else {}, "annotations": annotations or {}}
    spec = {"terminationGracePeriodSeconds": 1, "containers": [container("app", "sleep", "3000")], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def with_own_sidecar(name: str, space: str, *options: str, beside: Any = ()) -> dict[str, Any]:
    flags = ("--namespace", space, "--lease", name, "--listen-pod", ":4041", *options)
    sidecar = container("leaderlease", "leaderlease", "sidecar", *flags)
    sidecar["volumeMounts"] = [{"name": "ca", "mountPath": "/nodes"}]
    volumes = [{"name": "ca", "configMap": {"name": "ca"}}]
    return pod(name, name, containers=[sidecar, *beside], volumes=volumes)


def deployment(template: dict[str, Any], labels: dict[str, str], replicas: int) -> dict[str, Any]:
    name = template["metadata"].pop("name")
    template["metadata"]["labels"]["app"] = name
    template = {"metadata": template["metadata"], "spec": template["spec"]}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": labels}, "spec": spec}


def lease(name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": name}, "spec": spec}


def apply(space: str, *bodies: dict[str, Any]) -> None:
    kube.apply(*({**body, "metadata": {**body["metadata"], "namespace": space}} for body in bodies))


def mistakes(space: str) -> Iterator[dict[str, Any]]:
    quorum = kube.get("leaderquorum", "default")
    nodes = ("--endpoints", ",".join(quorum["spec"]["endpoints"]))
    ca = {"ca.crt": quorum["status"]["access"]["ca"]}
    yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ca"}, "data": ca}
    specs = {
        "sound": {"leaseDuration": "1m"},
        "paused": {"mode": "Paused"},
        "account": {"candidates": {"serviceAccountNames": ["billing"]}},
    }
    yield from (lease(name, **specs.get(name, {})) for name in REASONS)
    yield pod("sound", "sound")
    yield pod("account", "account")
    yield pod("billing", "biling")
    yield pod("annotated", annotations={INJECT: "annotated"})
    yield pod("missed")
    yield deployment(pod("misplaced"), {INJECT: "misplaced"}, replicas=0)
    yield deployment(pod("refused", "refused", {"leaderlease.dev/helth-http": "8081/healthz"}), {}, replicas=1)
    yield pod("health", "health", {"leaderlease.dev/health-http": "8081/healthz"})
    yield pod("dns", "dns", dnsPolicy="None", dnsConfig={"nameservers": ["127.0.0.1"]})
    yield with_own_sidecar("ca", space, *nodes, "--tls-ca", f"{ACCOUNT}/ca.crt")
    yield with_own_sidecar("token", space, *nodes, "--tls-ca", "/nodes/ca.crt", "--token-file", f"{ACCOUNT}/token")
    node = ("--name=own", "--data=/tmp/own", "--peers=own=127.0.0.1:7401", "--bootstrap", "--cluster", CLUSTER)
    other_quorum = container("node", "leaderlease", "node", *node, "--known-clusters=/tmp/known")
    yield with_own_sidecar("elsewhere", space, "--endpoints", "127.0.0.1:7400", beside=[other_quorum])


def written_causes(space: str) -> dict[str, str]:
    """Return the cause in the condition of each LeaderLease."""
    found = {}
    for body in kube.get("leaderleases", "-n", space):
        for condition in body.get("status", {}).get("conditions", ()):
            if condition["type"] == "LeaderElected":
                cause = cause_in(lease_status(body))
                found[body["metadata"]["name"]] = "Held" if condition["status"] == "True" else cause and cause.reason
    return found


def until_written(space: str, expected: dict[str, str]) -> None:
    def is_written() -> bool:
        found = written_causes(space)
        wrong = {name: found.get(name) for name, reason in expected.items() if found.get(name) != reason}
        print(f"not yet: {wrong}")
        return not wrong

    kube.until("the conditions name the causes", is_written, 300.0, poll_s=1.0)


def why(space: str, name: str, user: plugin.User | None = None) -> dict[str, Any]:
    ran = plugin.run("why", name, "-n", space, "-o", "json", user=user)
    answer = json.loads(ran.out)
    assert ran.code == (0 if answer["reason"] == "Held" else 77)
    return answer


@pytest.mark.alone
def test_why_explains_each_mistake(space: str, tmp_path: Path) -> None:
    """It runs alone, because its pods and commands would take the processors from other scenarios."""
    with plugin.user("tenant", space, tmp_path, views_namespace=True) as tenant:
        kube.until("the default account exists", lambda: kube.get("serviceaccount", "default", "-n", space))
        apply(space, *mistakes(space))
        kube.kubectl("label", "pod", "missed", "-n", space, f"{INJECT}=missed")
        until_written(space, REASONS | dict.fromkeys(UNLABELLED, "NoCandidate"))
        for user in (None, tenant):
            assert {name: why(space, name, user)["reason"] for name in REASONS} == REASONS
            misspelt = why(space, "biling", user)
            assert (misspelt["reason"], f"{space}/billing" in misspelt["message"]) == ("NotDeclared", True)
        assert "did you mean leaderlease.dev/health-http" in why(space, "refused", tenant)["message"]
        assert "lacks the right" in why(space, "idle", tenant)["notes"][0]


def test_why_explains_a_lock_delay(space: str, tmp_path: Path) -> None:
    with plugin.user("tenant", space, tmp_path, views_namespace=True) as tenant:
        kube.until("the default account exists", lambda: kube.get("serviceaccount", "default", "-n", space))
        apply(space, lease("delayed", lockDelay="1m"), pod("delayed", "delayed", restartPolicy="Never"))
        until_written(space, {"delayed": "Held"})
        uid = kube.get("pod", "delayed", "-n", space)["metadata"]["uid"]
        for pid in kube.processes_of(uid):
            os.kill(pid, signal.SIGSTOP)
        try:
            until_written(space, {"delayed": "LockDelay"})
            assert [why(space, "delayed", user)["reason"] for user in (None, tenant)] == ["LockDelay"] * 2
        finally:
            kube.kill_processes(uid)


@pytest.mark.alone
def test_tenant_sees_the_real_leader_while_no_operator_updates_the_status(deploy: kube.Deploy, tmp_path: Path) -> None:
    app = deploy(replicas=2)
    before = app.leader()
    with plugin.user("tenant", app.namespace, tmp_path, views_namespace=True) as tenant, kube.operators_away():
        assert plugin.run("transfer", app.lease).code == 0
        after = app.journal.next_reign(before.term)
        assert app.status()["term"] == before.term
        answer = why(app.namespace, app.name, tenant)
    assert (answer["holder"]["name"], answer["term"]) == (after.pod, after.term)
