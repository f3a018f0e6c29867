"""Compares the API requests of the chart's ServiceAccounts with the permissions that the chart grants them."""

import json
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec
import pytest
import yaml

from e2e.harness import audit as audit_log
from e2e.harness import kube, stock
from e2e.harness.audit import Call, Right
from e2e.harness.kube import App
from e2e.harness.members import scale_by_hand
from leaderlease.controller.actions import Apply
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.quorums.record import Record, RecordedMember
from leaderlease.controller.quorums.record_object import ANNOTATION_RECORD, LABEL_RECORD_OF, plan_store
from support.prerequisites import require

pytestmark = [pytest.mark.slow, pytest.mark.alone, pytest.mark.xdist_group("audit")]

PORTS = [{"name": "http", "port": 80, "targetPort": 8080}]
SECOND = "audited"
"""A second release, which triggers the requests that only a first installation makes.

All its nodes run on one host, a Job issues its certificates, and its single operator has permissions only in its own
namespace.
"""
SECOND_VALUES: dict[str, Any] = {
    "fullnameOverride": SECOND,
    "images": kube.values()["images"],
    "crds": {"enabled": False},
    "quorum": {"name": SECOND},
    "operator": {"replicas": 1},
    "tls": {"mode": "job"},
    "webhook": {"namespaceSelector": {"matchLabels": {"leaderlease.dev/webhook": "none-has-this"}}},
}


@dataclass(frozen=True)
class Audit:
    """The ServiceAccounts, permissions and API requests of both Helm releases."""

    accounts: set[str]
    rights: set[Right]
    calls: list[Call]


@pytest.fixture(scope="module")
def log(images: None) -> None:
    """Require the API server's audit log."""
    lacking = audit_log.missing()
    require(not lacking, lacking)


@pytest.fixture(scope="module")
def audit(log: None, installed: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Audit]:
    """Exercise every operator feature, install a second Helm release, and yield the recorded API requests."""
    stamp = int(time.time()) % 100_000
    began = audit_log.now()
    with kube.namespace(f"e2e-audit-{stamp}") as space:
        app = kube.deploy(
            space, tmp_path_factory.mktemp("audit"), spec={"leaderService": {"name": "first", "ports": PORTS}}
        )
        exercise(app)
        app.check()
        bodies = audit_log.objects(kube.RELEASE, kube.NAMESPACE)
        accounts, rights = audit_log.accounts(bodies, kube.NAMESPACE), audit_log.rights(bodies)
    with kube.namespace(f"e2e-{SECOND}-{stamp}") as space:
        try:
            install_second(space)
            bodies = audit_log.objects(SECOND, space)
            accounts |= audit_log.accounts(bodies, space)
            rights |= audit_log.rights(bodies)
            calls = [call for call in audit_log.calls(began) if call.account in accounts]
        finally:
            kube.run("helm", "uninstall", SECOND, "-n", space, "--ignore-not-found", "--wait")
            kube.kubectl("delete", "leaderquorums", "-l", f"{LABEL_RECORD_OF}={SECOND}")
    yield Audit(accounts, rights, calls)
    kube.settle()


def exercise(app: App) -> None:
    """Run through an election, a handover, spec changes, repairs, an operator restart and a deletion."""
    leader = app.leader()
    kube.until("the Service leads to the leader", lambda: app.backends("first") == [leader.uid])
    kube.until("the leader is labelled", lambda: roles(app).get(leader.pod) == "leader")

    successor = next(pod["metadata"]["name"] for pod in app.pods() if pod["metadata"]["name"] != leader.pod)
    hand_over(app, leader.pod, successor)
    after = app.journal.next_reign(leader.term)
    assert after.pod == successor
    kube.until("the Service follows", lambda: app.backends("first") == [after.uid])

    app.patch({"leaderService": {"name": "first", "ports": [{**PORTS[0], "port": 81}]}, "leaseDuration": "16s"})
    kube.until("the Service is changed", lambda: ports(app, "first") == [81])
    app.patch({"leaderService": {"name": "second", "ports": PORTS}})
    kube.until("the other Service is there", lambda: app.backends("second") == [after.uid])
    kube.until("the first one is gone", lambda: ports(app, "first") is None and not app.backends("first"))

    if stock.can_seal():
        seal_and_unseal(app.namespace)

    leave_stray(app)
    kube.until("the stray is gone", lambda: kube.get("lease", "stray", "-n", app.namespace) is None)

    old = writer()
    kube.kubectl("delete", "pod", old, "-n", kube.NAMESPACE)
    kube.until("another replica writes", lambda: writer() not in ("", old))
    kube.settle()
    replace_nodes()
    scale_by_hand(4)

    kube.kubectl("delete", "leaderlease", app.name, "-n", app.namespace, "--timeout=30s")
    kube.until("no pod has a role", lambda: not any(roles(app).values()))
    kube.until("its objects are gone", lambda: kube.get("lease", app.name, "-n", app.namespace) is None)


def seal_and_unseal(space: str) -> None:
    """Replace a Lease for a pod with the Lease endpoint, then delete the pod and its LeaderLease."""
    metadata, replaces = {"name": "sealed", "namespace": space}, f"{space}/sealed"
    kube.apply(
        {
            "apiVersion": "leaderlease.dev/v1alpha1",
            "kind": "LeaderLease",
            "metadata": metadata,
            "spec": {"replaces": replaces},
        }
    )
    kube.kubectl(
        *("run", "sealed", "-n", space, f"--image={kube.IMAGES['agent']}:{kube.TAG}"),
        *(f"--labels={stock.INJECT}=sealed", f"--annotations={ANNOTATION_ENDPOINT}={replaces}"),
        *("--command", "--", "tini", "sleep", "600"),
    )
    kube.kubectl("wait", "--for=condition=Sealed", "leaderlease/sealed", "-n", space, "--timeout=120s")
    kube.kubectl("delete", "pod/sealed", "leaderlease/sealed", "-n", space, "--timeout=60s")


def replace_nodes() -> None:
    """Update the nodes to a nonexistent image, then revert. Only one node stops."""
    where = ("-n", kube.NAMESPACE)
    [image] = [
        one["image"] for one in kube.get(*kube.QUORUM.split("/"), *where)["spec"]["template"]["spec"]["containers"]
    ]
    kube.kubectl("set", "image", kube.QUORUM, "node=localhost/there-is-none:1", *where)
    kube.until("one node does not run", lambda: kube.quorum_healthy() == 2)
    images = ("get", "pods", *where, "-o", "jsonpath={.items[*].spec.containers[*].image}")
    kube.until("its new pod has that image", lambda: "there-is-none" in kube.kubectl(*images))
    kube.kubectl("set", "image", kube.QUORUM, f"node={image}", *where)
    kube.settle()


def ports(app: App, service: str) -> list[int] | None:
    """Return the ports of a Service, or None if it does not exist."""
    found = kube.get("service", service, "-n", app.namespace)
    return [port["port"] for port in found["spec"]["ports"]] if found else None


def roles(app: App) -> dict[str, str]:
    """Return the role labels of the pods."""
    return {pod["metadata"]["name"]: pod["metadata"]["labels"].get("leaderlease.dev/role", "") for pod in app.pods()}


def hand_over(app: App, pod: str, successor: str) -> None:
    """Ask the leader's sidecar to transfer the lease, as the application would."""
    script = (
        "import sys, urllib.request as r; "
        "q = r.Request(f'http://127.0.0.1:4040/v1/leases/{sys.argv[1]}/transfer', sys.argv[2].encode(), "
        "{'Content-Type': 'application/json'}); print(r.urlopen(q, timeout=20).read())"
    )
    body = json.dumps({"successor": successor})
    kube.kubectl("exec", pod, "-n", app.namespace, "-c", "app", "--", "python3", "-c", script, app.name, body)


def leave_stray(app: App) -> None:
    """Create an extra Lease owned by the LeaderLease, such as an earlier version might leave behind."""
    body = app.leaderlease()
    owner = {"apiVersion": body["apiVersion"], "kind": body["kind"], "name": app.name, "uid": body["metadata"]["uid"]}
    labels = {"leaderlease.dev/lease": app.name}
    metadata = {"name": "stray", "namespace": app.namespace, "labels": labels, "ownerReferences": [owner]}
    kube.apply({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata})


def writer() -> str:
    """Return the name of the active operator pod, or an empty string if there is none."""
    for pod in kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.OPERATOR_LABELS):
        address = (pod.get("status") or {}).get("podIP")
        try:
            url = f"http://{address}:7403/readyz?verbose"
            with urllib.request.urlopen(url, timeout=2) as answer:
                if address and b"active, term" in answer.read():
                    return str(pod["metadata"]["name"])
        except urllib.error.HTTPError as error:
            error.close()
        except OSError:
            continue
    return ""


def leave_record() -> None:
    """Store a recovery record that simulates an earlier installation of the second quorum.

    The record makes the operator check the host on which the earlier member ran.
    """
    record = Record(founded=0, members=(RecordedMember("node-0", "disk", kube.nodes()[0]),))
    empty = plan_store(None, record, origin=str(uuid.uuid4()), quorum=SECOND, nodes="earlier/node")
    assert isinstance(empty, Apply)
    kube.apply(empty.body)
    text = msgspec.json.encode(record).decode()
    kube.kubectl("annotate", "leaderquorum", empty.body["metadata"]["name"], f"{ANNOTATION_RECORD}={text}")


def install_second(space: str) -> None:
    """Install a second Helm release, run an election, and trigger the certificate job and the host checks."""
    leave_record()
    node = {"nodeSelector": {"kubernetes.io/hostname": kube.nodes()[0]}}
    values = {**SECOND_VALUES, "node": node, "operator": {"replicas": 1, "watchNamespaces": [space]}}
    kube.run(
        *("helm", "install", SECOND, str(kube.CHART), "-n", space, "--wait", "--timeout", "180s", "-f", "-"),
        stdin=yaml.safe_dump(values),
    )
    kube.until("the second LeaderQuorum is whole", lambda: (kube.get("leaderquorum", SECOND) or {}).get("status"))
    kube.run("helm", "test", SECOND, "-n", space, "--timeout", "120s")
    kube.kubectl("create", "job", "again", "--from", f"cronjob/{SECOND}-certificates", "-n", space)
    kube.kubectl("wait", "--for=condition=Complete", "job/again", "-n", space, "--timeout=120s")
    kube.until("it has looked for a free host", lambda: "no free host" in str(kube.get("leaderquorum", SECOND)))


def test_no_api_request_is_forbidden(audit: Audit) -> None:
    assert [str(call) for call in audit.calls if call.is_forbidden] == []


def test_every_api_request_is_allowed_by_chart_rbac_rules(audit: Audit) -> None:
    """No request may depend on a permission that this cluster happens to grant.

    The exception is API discovery, which Kubernetes allows for every authenticated user.
    """
    foreign = {
        str(call)
        for call in audit.calls
        for verb in call.verbs
        if not any(right.allows(call, verb) for right in audit.rights)
        and not (call.verb == "get" and not call.resource and '"system:discovery"' in call.reason)
    }
    assert sorted(foreign) == []


def test_every_rbac_permission_is_used(audit: Audit) -> None:
    """A permission counts as used if its component used it in either of the two Helm releases."""
    used = {kind(right) for right in audit.rights for call in audit.calls for v in call.verbs if right.allows(call, v)}
    # Only OpenShift checks this permission.
    asked = {kind(right) for right in audit.rights if "endpointslices/restricted" not in right.target}
    if not stock.can_seal():
        asked.remove(("operator", "leaderlease.dev/leaderleases", "patch"))  # for the finalizer of a seal
    unused = sorted(asked - used)
    assert unused == []


def kind(right: Right) -> tuple[str, str, str]:
    """Return a permission's component, target and verb, which identify it across Helm releases."""
    return right.account.rpartition("-")[2], right.target, right.verb


def test_node_service_accounts_have_no_permissions_and_make_no_requests(audit: Audit) -> None:
    """Leases work without the API server, so neither the nodes nor `helm test` call it."""
    nodes = {account for account in audit.accounts if account.endswith("-node")}
    assert len(nodes) == 2
    assert [str(call) for call in audit.calls if call.account in nodes] == []
    assert [right for right in audit.rights if right.account in nodes] == []
