"""A second Helm release with all the `extra` values, in which extra containers elect a leader."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from e2e.harness import kube

pytestmark = [pytest.mark.slow, pytest.mark.alone]

NAME = "extras"
TEXT = 'it\'s: "1"\n# 2'
IMAGE = {"image": f"{kube.IMAGES['agent']}:{kube.TAG}", "imagePullPolicy": "Never"}
SHARED = {"name": "shared", "mountPath": "/shared"}
SOURCE = {
    "RELEASE": "{{ .Release.Name }}",
    # Each of these would stop the installation, or raise its terms, if it had an effect.
    "LEADERLEASE_ERA": "7",
    "LEADERLEASE_PEERS": "other=localhost:7401",
    "LEADERLEASE_CONFIG": "/absent",
    "LEADERLEASE_KUBECONFIG": "/absent",
}


def values(space: str) -> dict[str, Any]:
    """Return values that add a candidate to each node, and a web server to the operator."""
    both = {
        "extraEnv": [{"name": "TEXT", "value": TEXT}],
        "extraEnvFrom": [{"configMapRef": {"name": "source"}}],
        "extraVolumes": [{"name": "shared", "emptyDir": {}}],
        "extraVolumeMounts": [SHARED],
        "extraInitContainers": [
            {**IMAGE, "name": "prepare", "command": ["sh", "-c", "echo done > /shared/init"], "volumeMounts": [SHARED]}
        ],
        "terminationGracePeriodSeconds": 2,
    }
    tls = ["--tls-ca=/tls/ca.crt", "--tls-cert=/tls/tls.crt", "--tls-key=/tls/tls.key"]
    work = ["sh", "-c", "echo leads in term $LEASE_TERM; exec sleep infinity"]
    candidate = {
        **IMAGE,
        "name": "candidate",
        "args": ["run", "--lease=shop/undeclared", "--endpoints=localhost:7400", *tls, "--", *work],
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
    }
    server = {
        **IMAGE,
        "name": "files",
        "command": ["python3", "-m", "http.server", "--directory=/shared", "8000"],
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
        "volumeMounts": [SHARED],
    }
    return {
        **kube.values(),
        "fullnameOverride": NAME,
        "quorum": {"name": NAME},
        "crds": {"enabled": False},
        "webhook": {"enabled": False},
        "node": {**both, "extraArgs": ["--auto-declare"], "extraContainers": [candidate]},
        "operator": {
            **both,
            "replicas": 1,
            "watchNamespaces": [space],
            "serviceAccount": {"name": "renamed"},
            "extraArgs": ["--log-format", "json"],
            "extraContainers": [server],
            "extraIngress": [{"ports": [{"port": 8000}]}],
        },
        "extraObjects": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "source"}, "data": SOURCE}],
    }


def upgrade(space: str, given: dict[str, Any], *options: str) -> None:
    """Install or upgrade the second release."""
    command = ("helm", "upgrade", "--install", NAME, str(kube.CHART), "-n", space, "--timeout=150s", "-f", "-")
    kube.run(*command, *options, stdin=json.dumps(given))


@pytest.fixture(autouse=True)
def removed(space: str) -> Iterator[None]:
    """At teardown, remove the second release and the operator's record of it."""
    yield
    kube.run("helm", "uninstall", NAME, "-n", space, "--ignore-not-found")
    kube.kubectl("delete", "pods", "-n", space, "-l", kube.OPERATOR_LABELS)
    kube.kubectl("delete", "leaderquorum", NAME, "--ignore-not-found")
    kube.kubectl("delete", "leaderquorums", "-l", f"leaderlease.dev/record-of={NAME}")


def test_extra_values_work_in_real_pods(space: str) -> None:
    upgrade(space, values(space), "--wait")
    node, operator = f"{NAME}-node-0", f"deploy/{NAME}-operator"
    logs = ("logs", "-n", space, "-l", kube.QUORUM_LABELS, "-c", "candidate", "--tail=-1")
    terms = kube.until("a candidate leads", lambda: kube.kubectl(*logs).split("leads in term ")[1:])
    assert int(terms[0].split()[0]) < 2**40, "the era is 0"
    for pod in (node, operator):
        script = 'echo "$TEXT $RELEASE"; cat /shared/init'
        assert kube.kubectl("exec", "-n", space, pod, "--", "sh", "-c", script) == f"{TEXT} {NAME}\ndone\n"
    assert json.loads(kube.kubectl("logs", "-n", space, operator, "--tail=1"))["msg"]
    [found] = kube.get("pods", "-n", space, "-l", kube.OPERATOR_LABELS)
    fetch = f"import urllib.request as u; print(u.urlopen('http://{found['status']['podIP']}:8000/init').status)"
    assert kube.kubectl("exec", "-n", space, node, "--", "python3", "-c", fetch) == "200\n"


def test_rollback_removes_an_extra_container_that_crashes(space: str) -> None:
    given = values(space)
    upgrade(space, given, "--wait")
    given["node"]["extraContainers"] = [{**IMAGE, "name": "broken", "command": ["sh", "-c", "exit 78"]}]
    upgrade(space, given)

    def is_reported() -> bool:
        status = kube.get("leaderquorum", NAME)["status"]
        return status["healthy"] == 3 and any(one["reason"] == "CannotRun" for one in status["conditions"])

    kube.until("the updated node votes, and its pod is reported", is_reported)
    kube.run("helm", "rollback", NAME, "-n", space, "--wait", "--timeout=150s")
    pods = kube.get("pods", "-n", space, "-l", kube.QUORUM_LABELS)
    assert [pod["spec"]["containers"][1]["name"] for pod in pods] == ["candidate"] * 3
