"""The operator's writes to its own objects under quotas, policies, competing writers, deletion and restore.

Leases must still be reconciled, a status must explain the failure, and all objects must converge afterwards.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml

from leaderlease.controller.kube.resource import ANNOTATION_CA, ANNOTATION_STATUS, INJECTED
from leaderlease.controller.quorums.record_object import ANNOTATION_RECORD, record_name
from support.admission import REFUSAL, Admission, Request, change, refuse, resource_of
from support.apiserver import ApiServer
from support.certificates import issue_files
from support.mirror import GROUP
from support.operators import Replica
from support.processes import Quorum
from support.stateful_set import Controller
from support.tenant import MERGE, Tenant, write_failure
from support.waiting import PATIENCE_S, until
from support.writes import DELETION, INSTALLATION, MANAGER, MUTATION, POLICY, QUOTA, RESTORE, meeting

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

NAME = "obstructed"
"""The name of the LeaderQuorum, the operator's namespace and its ClusterRole."""
QUORUM = f"{GROUP}/leaderquorums/{NAME}"
NODES = f"/apis/apps/v1/namespaces/{NAME}/statefulsets/node"
CLUSTERS = f"/api/v1/namespaces/{NAME}/configmaps/node-clusters"
CLUSTER_UID = "0b57ac1e-0c1a-4b0e-9d5e-3f6b1d7a9c11"
RECORD = f"{GROUP}/leaderquorums/{record_name(CLUSTER_UID, f'{NAME}/node')}"
PATHS = {"quorum": QUORUM, "clusters": CLUSTERS, "record": RECORD}
OTHER_CA = trustme.CA().cert_pem.bytes().decode()
MUTATIONS = {
    "quorum": ("/metadata/labels/team", "thief"),
    "record": ("/metadata/annotations/leaderlease.dev~1record", ""),
    "quorum status": ("/status/healthy", 9),
    "clusters": ("/data/clusters", ""),
    "scale": ("/spec/replicas", 4),
    "authorities": ("/metadata/annotations/leaderlease.dev~1ca", OTHER_CA),
}
POLL_S = 0.2
_numbers = count()


class Scene:
    """An installation with TLS, and one tenant whose lease has a leader."""

    def __init__(self, api: ApiServer, controller: Controller, operator: Replica, tenant: Tenant, ca: str) -> None:
        self.api, self.controller, self.operator, self.tenant, self._ca = api, controller, operator, tenant, ca
        self._pod = f"/api/v1/namespaces/{tenant.namespace}/pods/injected"

    def patch(self, path: str, body: dict[str, Any]) -> None:
        """Change an object as another field manager."""
        self.api.request("PATCH", f"{path}?fieldManager=another", body, content=MERGE)

    def disturb(self, row: str) -> None:
        """Modify an object as another field manager, so that the operator must make the write named by ``row``."""
        if row in ("eviction", "restart"):
            # The operator deletes a node that is not running, and evicts one that is voting.
            if row == "restart":
                self.patch(f"/api/v1/namespaces/{NAME}/pods/node-2/status", {"status": {"containerStatuses": []}})
            self.controller.revision = f"revision-{next(_numbers)}"
            generation = self.api.get(NODES)["metadata"]["generation"]
            status = {"updateRevision": self.controller.revision, "observedGeneration": generation}
            self.patch(f"{NODES}/status", {"status": status})
            return
        path, body = {
            "quorum": (QUORUM, {"metadata": {"labels": {"team": "thief"}}}),
            "record": (RECORD, {"metadata": {"annotations": {ANNOTATION_RECORD: None}}}),
            "quorum status": (f"{QUORUM}/status", {"status": {"healthy": 9}}),
            "clusters": (CLUSTERS, {"data": {"clusters": ""}}),
            "scale": (f"{NODES}/scale", {"spec": {"replicas": 4}}),
            "ownership": (NODES, {"spec": {"replicas": 4}}),
            "authorities": (self._pod, {"metadata": {"annotations": {ANNOTATION_CA: OTHER_CA}}}),
        }[row]
        self.patch(path, body)

    def is_right(self, row: str) -> bool:
        """Return whether the write named by ``row`` has taken effect."""
        quorum, nodes, clusters = self.api.get(QUORUM), self.api.get(NODES), self.api.get(CLUSTERS)
        if quorum is None or clusters is None or "status" not in quorum:
            return False
        checks: dict[str, Callable[[], Any]] = {
            "quorum": lambda: quorum["metadata"]["labels"]["team"] == "platform" and is_owned(quorum),
            "record": lambda: "node-2" in str((self.api.get(RECORD) or {}).get("metadata", {}).get("annotations")),
            "quorum status": lambda: quorum["status"]["healthy"] == 3,
            "clusters": lambda: clusters["data"]["clusters"].strip() and is_owned(clusters),
            "scale": lambda: nodes["spec"]["replicas"] == 3,
            "ownership": lambda: all(one.get("subresource") != "scale" for one in managers),
            "eviction": lambda: self.controller.revisions() == [self.controller.revision] * 3,
            "restart": lambda: self.controller.revisions() == [self.controller.revision] * 3,
            "authorities": lambda: self.api.get(self._pod)["metadata"]["annotations"][ANNOTATION_CA] == self._ca,
        }
        managers = nodes["metadata"].get("managedFields") or ()
        return bool(checks[row]())

    def problem(self, row: str) -> str:
        """Return the failure that the operator reports for the write named by ``row``."""
        if row == "quorum status":  # it cannot be written
            events = self.api.get("/apis/events.k8s.io/v1/namespaces/default/events")["items"]
            return " ".join(one["note"] for one in events if one["regarding"]["name"] == NAME)
        return self.tenant.problem() if row == "authorities" else write_failure(self.api.get(QUORUM) or {})

    def until(self, what: str, look: Callable[[], Any]) -> None:
        """Wait until ``look`` returns a true value.

        Each poll changes a LeaderQuorum annotation, so that the operator checks the nodes without its usual 10 s delay.
        """

        def woken() -> Any:
            if not (found := look()) and self.api.get(QUORUM) is not None:
                self.patch(QUORUM, {"metadata": {"annotations": {"example.com/seen": str(next(_numbers))}}})
            return found

        until(what, woken, poll_s=POLL_S)

    def change_leader(self) -> None:
        """Elect the other pod, and wait until all objects reflect the change."""
        self.tenant.elect()
        self.tenant.until_followed()

    def until_converged(self, row: str) -> None:
        """Wait until the write named by ``row`` has taken effect and no condition reports a failure."""
        self.until(f"{row} is right", lambda: self.is_right(row))
        self.until("no problem is left", lambda: not self.problem("quorum") and not self.tenant.problem())


def is_owned(body: dict[str, Any]) -> bool:
    """Return whether the installation's ClusterRole owns an object."""
    return [one["name"] for one in body["metadata"].get("ownerReferences") or ()] == [NAME]


def start_operator(api: ApiServer, home: Path, endpoints: list[str], tls: tuple[str, ...]) -> Replica:
    """Start an operator that applies its LeaderQuorum and manages the nodes."""
    owner = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": NAME}
    api.request("POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", {"metadata": {"name": NAME}})
    metadata = {"name": NAME, "labels": {"team": "platform"}, "ownerReferences": [owner]}
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": metadata}
    (home / "quorum.yaml").write_text(yaml.safe_dump({**body, "spec": {"endpoints": endpoints}}))
    options = ["--lease-quorum", NAME, "--quorum", f"{NAME}={','.join(endpoints)}", "--namespace", NAME, *tls]
    return Replica(api, home, NAME, [*options, "--nodes", "node", "--own-quorum", str(home / "quorum.yaml")])


@pytest.fixture(scope="module")
def admission(api: ApiServer) -> Iterator[Admission]:
    """The cluster's policy engine."""
    with Admission(api) as found:
        yield found


@pytest.fixture(scope="module")
def scene(api: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """An installation that all tests share. Each test must leave every object in its desired state."""
    home, authority = tmp_path_factory.mktemp(NAME), trustme.CA()
    cert, key, ca = issue_files(authority, home)
    tls = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca))
    for name in (NAME, f"{NAME}-tenant"):
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    with ExitStack() as stack:
        nodes = stack.enter_context(
            Quorum(home / "nodes", auto_declare=False, options=(*tls, "--cluster", CLUSTER_UID))
        )
        controller = Controller(api, NAME)
        controller.start()
        stack.callback(controller.stop)
        container = {"name": "node", "image": "node", "envFrom": [{"configMapRef": {"name": "node-peers"}}]}
        api.request("PATCH", NODES, {"spec": {"template": {"spec": {"containers": [container]}}}}, content=MERGE)
        operator = start_operator(api, home, nodes.endpoints, tls)
        stack.callback(operator.stop)
        tenant = Tenant(api, f"{NAME}-tenant", NAME)
        stack.enter_context(tenant.running(nodes.endpoints, tls=(None, None, ca)))
        annotations = {ANNOTATION_STATUS: INJECTED, ANNOTATION_CA: ca.read_text()}
        pod = {
            "metadata": {
                "name": "injected",
                "labels": {"leaderlease.dev/inject": "billing"},
                "annotations": annotations,
            },
            "spec": {"containers": [{"name": "leaderlease", "image": "agent"}]},
        }
        api.request("POST", f"/api/v1/namespaces/{tenant.namespace}/pods", pod)
        tenant.create()
        tenant.elect()
        tenant.until_followed(timeout_s=PATIENCE_S)
        found = Scene(api, controller, operator, tenant, ca.read_text())
        found.until_converged("clusters")
        yield found
        assert "Traceback" not in operator.log.read_text()


def writes_of(row: str) -> Callable[[Request], bool]:
    """Return a predicate that matches the write named by ``row``, excluding role label updates."""

    def matches(request: Request) -> bool:
        is_role = resource_of(request) == "pods" and request["name"].startswith("billing-")
        return resource_of(request) == INSTALLATION[row].resource and not is_role

    return matches


@pytest.mark.parametrize("row", meeting(INSTALLATION, POLICY))
def test_write_denied_by_policy_is_reported_and_retried(scene: Scene, admission: Admission, row: str) -> None:
    with admission.applying(refuse, writes_of(row)):
        scene.disturb(row)
        scene.until("the refusal is quoted", lambda: REFUSAL in scene.problem(row))
        scene.change_leader()
    scene.until_converged(row)


@pytest.mark.parametrize("row", meeting(INSTALLATION, MANAGER))
def test_field_changed_by_another_manager_is_restored(scene: Scene, row: str) -> None:
    scene.disturb(row)
    scene.change_leader()
    scene.until_converged(row)


@pytest.mark.parametrize("row", meeting(INSTALLATION, MUTATION))
def test_field_mutated_by_policy_is_reported_and_later_restored(scene: Scene, admission: Admission, row: str) -> None:
    """If a policy mutates the replica count, the operator reports only that the value keeps changing.

    The operator does not check the response to a scale request, so it cannot attribute the change to a policy.
    """
    path, value = MUTATIONS[row]
    words = "keeps overwriting" if row == "scale" else "an admission policy or webhook changes"
    with admission.applying(change({"op": "add", "path": path, "value": value}), writes_of(row)):
        scene.disturb(row)
        scene.until("the change is reported", lambda: words in scene.problem(row))
        scene.change_leader()
    scene.until_converged(row)


@pytest.mark.parametrize("row", meeting(INSTALLATION, DELETION))
def test_deleted_object_is_recreated(scene: Scene, row: str) -> None:
    scene.api.request("DELETE", PATHS[row])
    scene.change_leader()
    scene.until_converged(row)


@pytest.mark.parametrize("row", meeting(INSTALLATION, RESTORE))
def test_object_restored_without_owner_reference_is_adopted(scene: Scene, admission: Admission, row: str) -> None:
    """An admission policy prevents the operator from recreating the deleted object before the test restores it."""
    backup = scene.api.get(PATHS[row])
    backup["metadata"] = {key: value for key, value in backup["metadata"].items() if key in ("name", "labels")}
    with admission.applying(refuse, writes_of(row)):
        scene.api.request("DELETE", PATHS[row])
        restored = scene.api.request("POST", f"{PATHS[row].rpartition('/')[0]}?fieldManager=velero", backup)
    scene.change_leader()
    scene.until_converged(row)
    assert scene.api.get(PATHS[row])["metadata"]["uid"] == restored["metadata"]["uid"]


@pytest.mark.parametrize("row", meeting(INSTALLATION, QUOTA))
def test_write_blocked_by_quota_is_reported_and_retried(scene: Scene, row: str) -> None:
    """The test sets the ResourceQuota's status itself, in place of the quota controller."""
    quotas, none = f"/api/v1/namespaces/{NAME}/resourcequotas", {INSTALLATION[row].resource: "0"}
    scene.api.request("POST", quotas, {"metadata": {"name": "platform"}, "spec": {"hard": none}})
    scene.patch(f"{quotas}/platform/status", {"status": {"hard": none, "used": none}})

    def is_quoted() -> bool:
        if scene.api.get(PATHS[row]) is not None:  # also if the API server had not seen the quota yet
            scene.api.request("DELETE", PATHS[row])
        return "exceeded quota: platform" in scene.problem(row)

    scene.until("the refusal is quoted", is_quoted)
    scene.change_leader()
    scene.api.request("DELETE", f"{quotas}/platform")
    scene.until_converged(row)
