"""User mistakes on a real cluster, and the error messages shown where users look first.

Tests without a cluster cover invalid chart values, labels, annotations and LeaderLeases, and expired certificates and
tokens.
"""

import json
import sys
import time
import uuid
from pathlib import Path
from typing import Any

import jwt
import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric import rsa

import leaderlease
from e2e.harness import kube
from e2e.harness.access import authority, issued, nodes
from e2e.harness.kube import Deploy
from leaderlease.errors import LeaderLeaseError
from support import messages as said
from support.refusals import names

pytestmark = pytest.mark.slow

CLIENTS = f"leaderlease.{kube.NAMESPACE}.svc:7400"
WRONG_DIRECTORY = 78
OTHER = rsa.generate_private_key(public_exponent=65537, key_size=2048)


# --- pods ----------------------------------------------------------------------------------------------------


def pod(space: str, name: str, lease: str) -> dict[str, Any]:
    """Return the manifest of a pod that only sleeps."""
    app = {
        "name": "app",
        "image": f"{kube.IMAGES['agent']}:{kube.TAG}",
        "imagePullPolicy": "Never",
        "command": ["python3", "-c", "import time; time.sleep(3600)"],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": space, "labels": {"leaderlease.dev/inject": lease}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [app]},
    }


def answer(space: str, name: str) -> dict[str, Any]:
    """Return the sidecar's response to a request from the pod's application container."""
    script = (
        "import urllib.request as r, urllib.error as e\n"
        "try: print(r.urlopen('http://127.0.0.1:4040/', timeout=5).read().decode())\n"
        "except e.HTTPError as error: print(error.read().decode())"
    )
    text = kube.kubectl("exec", name, "-n", space, "-c", "app", "--", "python3", "-c", script, is_checked=False)
    return dict(json.loads(text)) if text.startswith("{") else {}


def test_pod_becomes_leader_once_its_missing_lease_is_created(space: str) -> None:
    """Both `kubectl describe pod` and the sidecar's response name the missing LeaderLease."""
    kube.apply(pod(space, "typo", "biling"))
    text = kube.until("an Event tells", lambda: described(space, "typo", "LeaseNotFound"), 60)
    assert f"{space}/biling" in text
    found = kube.until("the sidecar tells the application", lambda: answer(space, "typo").get("reason"), 30)
    assert f"{space}/biling" in found

    kube.apply(
        {
            "apiVersion": "leaderlease.dev/v1alpha1",
            "kind": "LeaderLease",
            "metadata": {"name": "biling", "namespace": space},
            "spec": {},
        }
    )
    kube.until("the pod leads", lambda: answer(space, "typo").get("is_leader"), 60)


def described(space: str, name: str, reason: str) -> str:
    """Return the line of `kubectl describe pod` with this reason."""
    lines = kube.kubectl("describe", "pod", name, "-n", space).splitlines()
    return next((line for line in lines if reason in line), "")


def test_sidecar_reports_denied_access_to_lease_in_another_namespace(
    space: str, deploy: Deploy, tmp_path: Path
) -> None:
    """The reason appears both in the sidecar's log and in its response to the application.

    Labels and annotations cannot refer to another namespace, so the test edits the container's arguments.
    """
    app = deploy()
    leader = app.leader()
    with kube.namespace(f"{space}-other") as other:
        by_hand = kube.run(
            *(sys.executable, "-m", "leaderlease", "inject", "--endpoints", CLIENTS),
            *("--tls-ca", str(authority(tmp_path)), "--image", f"{kube.IMAGES['agent']}:{kube.TAG}"),
            *("--pull-policy", "Never"),
            stdin=yaml.safe_dump(pod(other, "intruder", app.name)),
        )
        body = yaml.safe_load(by_hand)
        body["spec"]["initContainers"][0]["args"] += ["--namespace", space]
        kube.apply(body)
        refused = f"{app.lease}: {other}/intruder "

        def log() -> str:
            return kube.kubectl("logs", "intruder", "-n", other, "-c", "leaderlease", is_checked=False)

        kube.until("the log tells", lambda: refused in log(), 60)
        kube.until("the application is told", lambda: refused in answer(other, "intruder").get("reason", ""), 30)
        assert answer(other, "intruder")["is_leader"] is False
    assert app.journal.terms() == [leader.term]


# --- tokens --------------------------------------------------------------------------------------------------


def forged(genuine: str, kid: str) -> str:
    """Return a token with the same claims as ``genuine``, but signed with another cluster's key."""
    claims = jwt.decode(genuine, options={"verify_signature": False})
    return jwt.encode(claims, OTHER, "RS256", headers={"kid": kid})


async def refusal(ca: Path, token: str, lease: str) -> dict[str, str]:
    """Read a lease from each node with this token. Return each node's error, or an empty string on success."""
    said = {}
    for node in nodes():
        try:
            async with leaderlease.connect([node], tls=(None, None, str(ca)), token=token, timeout=10) as client:
                await client.get(lease)
            said[node] = ""
        except LeaderLeaseError as error:
            said[node] = str(error)
    return said


async def test_every_node_rejects_invalid_tokens_with_specific_reason(deploy: Deploy, tmp_path: Path) -> None:
    app, ca = deploy(), authority(tmp_path)
    genuine = issued(app)
    kid = str(jwt.get_unverified_header(genuine)["kid"])
    assert set((await refusal(ca, genuine, app.lease)).values()) == {""}, "a valid token was rejected"

    cases = {
        "another audience": (issued(app, "https://kubernetes.default.svc"), "token: Audience doesn't match"),
        "no pod": (issued(app, is_bound=False), said.NO_POD),
        "another cluster": (forged(genuine, "their-key"), "'their-key'"),
        "our key's name": (forged(genuine, kid), "token: Signature verification failed"),
        "no token": ("", said.WANTS_TOKEN),
    }
    for title, (token, sentence) in cases.items():
        for node, text in (await refusal(ca, token, app.lease)).items():
            assert sentence in text, f"{title}, {node}: {text}"
            assert "\n" not in text
    for text in (await refusal(ca, genuine, f"{kube.NAMESPACE}/anything")).values():
        assert said.OWN_NAMESPACE in text


# --- disks ---------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("installed")
def test_node_exits_when_its_volume_belongs_to_another_cluster() -> None:
    """The node uses a dedicated exit code, and `kubectl describe pod` shows both cluster UIDs."""
    with kube.namespace(f"e2e-moved-{int(time.time()) % 100_000}") as space:
        first, second = str(uuid.uuid4()), str(uuid.uuid4())
        release(space, first, "--wait")
        kube.run("helm", "uninstall", "moved", "-n", space, "--wait")
        # Helm does not wait for the pods of a StatefulSet, and the terminating pod has the same name as the next.
        kube.kubectl("wait", "pod", "--all", "-n", space, "--for=delete", "--timeout=60s", is_checked=False)
        kube.until("the pod is gone", lambda: not kube.get("pods", "-n", space), 60)
        try:
            release(space, second)
            ended = kube.until("the node gives up", lambda: termination(space), 60)
            assert ended["exitCode"] == WRONG_DIRECTORY
            names(ended["message"], first, second)
            names(kube.kubectl("describe", "pod", "moved-node-0", "-n", space), first, second)
        finally:
            kube.run("helm", "uninstall", "moved", "-n", space, "--wait")


def release(space: str, cluster: str, *extra: str) -> None:
    """Install a single-node quorum without an operator."""
    values = {
        **kube.values(),
        "fullnameOverride": "moved",
        "crds": {"enabled": False},
        "quorum": {"name": "moved", "clusterUID": cluster},
        "node": {"replicas": 1},
        "operator": {"replicas": 0},
    }
    kube.run(
        *("helm", "install", "moved", str(kube.CHART), "-n", space, "--timeout", "120s", "-f", "-", *extra),
        stdin=yaml.safe_dump(values),
    )


def termination(space: str) -> dict[str, Any]:
    """Return the terminated state of the node's container, or an empty dict."""
    found = kube.get("pod", "moved-node-0", "-n", space) or {}
    for status in (found.get("status") or {}).get("containerStatuses") or ():
        for state in (status.get("state") or {}, status.get("lastState") or {}):
            if "terminated" in state:
                return dict(state["terminated"])
    return {}
