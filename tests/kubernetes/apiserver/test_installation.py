"""Node management by the operator when its writes are rejected or other clients modify its objects."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.controller.actions import Apply, Merge
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.quorums.record import Record
from leaderlease.controller.quorums.record_object import plan_store, read_record
from support.apiserver import ApiError, ApiServer
from support.mirror import GROUP
from support.operators import Replica, condition
from support.processes import Quorum
from support.stateful_set import MERGE, Controller
from support.waiting import until

RBAC = "/apis/rbac.authorization.k8s.io/v1"
WRITTEN = ("configmaps", "events", "pods/eviction", "statefulsets/scale", "statefulsets", "leaderquorums")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Site:
    """An installation whose quorum, namespace, ClusterRole and user share the same name."""

    def __init__(self, api: ApiServer, name: str, home: Path, endpoints: list[str]) -> None:
        self.api, self.name, self._home, self._endpoints = api, name, home, endpoints
        self.quorum = f"{GROUP}/leaderquorums/{name}"
        self.nodes = f"/apis/apps/v1/namespaces/{name}/statefulsets/node"
        self.maps = f"/api/v1/namespaces/{name}/configmaps"
        self.controller = Controller(api, name)
        self.replicas: list[Replica] = []
        self.owner = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": name}
        self.owner_uid = self.refuse()
        binding = {**self.owner, "kind": "ClusterRoleBinding", "metadata": {"name": name}}
        binding |= {"roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [{"kind": "User", "name": name}]}
        del binding["name"]
        api.apply(binding, f"{RBAC}/clusterrolebindings")

    def refuse(self, *resources: str) -> str:
        """Allow the operator everything except writing the given resources, and return the ClusterRole's UID."""
        allowed = ["leaderquorums/status", "pods", *(one for one in WRITTEN if one not in resources)]
        rules = [
            {"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]},
            {"apiGroups": ["*"], "resources": allowed, "verbs": ["*"]},
        ]
        role = {"apiVersion": self.owner["apiVersion"], "kind": "ClusterRole", "metadata": {"name": self.name}}
        return str(self.api.apply({**role, "rules": rules}, f"{RBAC}/clusterroles")["metadata"]["uid"])

    def wanted(self, **metadata: Any) -> dict[str, Any]:
        """Return the desired LeaderQuorum manifest."""
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum"}
        return {**body, "metadata": {"name": self.name, **metadata}, "spec": {"endpoints": self._endpoints}}

    def start(self, **spec: Any) -> None:
        """Start the operator."""
        path, wanted = self._home / "quorum.yaml", self.wanted(ownerReferences=[self.owner])
        path.write_text(yaml.safe_dump({**wanted, "spec": {**wanted["spec"], **spec}}))
        options = ["--lease-quorum", self.name, "--quorum", f"{self.name}={','.join(self._endpoints)}"]
        options += ["--nodes", "node", "--namespace", self.name, "--own-quorum", str(path)]
        kubeconfig = self.api.write_kubeconfig(self._home / "kubeconfig", self.name)
        self.replicas.append(Replica(self.api, self._home, self.name, options, kubeconfig))

    def make_resizable(self, replicas: int) -> None:
        """Set the StatefulSet's replica count and peers ConfigMap with server-side apply, as Helm 4 does."""
        container = {"name": "node", "envFrom": [{"configMapRef": {"name": "node-peers"}}]}
        spec = {"replicas": replicas, "template": {"spec": {"containers": [container]}}}
        body = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "node"}, "spec": spec}
        found = self.api.request(
            "PATCH", f"{self.nodes}?fieldManager=helm", body, content="application/apply-patch+yaml"
        )
        self.patch(f"{self.nodes}/status", {"status": {"observedGeneration": found["metadata"]["generation"]}})

    def patch(self, path: str, body: dict[str, Any]) -> None:
        """Merge a patch into an object."""
        self.api.request("PATCH", path, body, content=MERGE)

    def is_adopted(self, path: str) -> bool:
        """Return whether the ClusterRole owns an object."""
        owners = (self.api.get(path) or {}).get("metadata", {}).get("ownerReferences", ())
        return self.owner_uid in {one["uid"] for one in owners}

    def requests(self, since: int) -> list[tuple[str, str]]:
        """Return the verb and resource of each operator request, from position ``since`` of the audit log."""
        entries = [one for one in self.api.audit(since) if one["user"]["username"] == self.name]
        return [(one["verb"], one.get("objectRef", {}).get("resource", "")) for one in entries]

    def check_again(self) -> None:
        """Change an unrelated LeaderQuorum annotation and wait until the operator starts to check the nodes again."""
        since = self.api.audit_end()
        self.patch(self.quorum, {"metadata": {"annotations": {"example.com/seen": str(since)}}})
        until("a check has begun", lambda: ("get", "statefulsets") in self.requests(since))


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A running local quorum that is shared by the tests in this module."""
    with Quorum(tmp_path_factory.mktemp("members"), auto_declare=False) as found:
        yield found


def run(site: Site) -> Iterator[Site]:
    """Run the fake StatefulSet controller during one test, and stop the operator afterwards."""
    site.controller.start()
    yield site
    for replica in site.replicas:
        replica.stop()
    site.controller.stop()


@pytest.fixture
def site(api: ApiServer, namespace: str, members: Quorum, tmp_path: Path) -> Iterator[Site]:
    """An installation whose operator has not started."""
    yield from run(Site(api, namespace, tmp_path, members.endpoints))


@pytest.fixture
def site_without_nodes(api: ApiServer, namespace: str, tmp_path: Path) -> Iterator[Site]:
    """An installation whose nodes have exited."""
    with Quorum(tmp_path / "members", size=1) as found:
        endpoints = found.endpoints
    yield from run(Site(api, namespace, tmp_path, endpoints))


def test_objects_restored_from_backup_are_adopted_without_repeated_writes(api: ApiServer, site: Site) -> None:
    site.make_resizable(3)
    stale = {"ownerReferences": [{**site.owner, "uid": "stale"}], "labels": {"restored": "yes"}}
    api.apply(site.wanted(**stale), f"{GROUP}/leaderquorums", "backup")
    for name, metadata, data in (("node-clusters", {}, {"restart": "none"}), ("node-peers", stale, {})):
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **metadata}}
        api.apply({**body, "data": {"theirs": "x", **data}}, site.maps, "backup")
    site.start()
    for path in (site.quorum, f"{site.maps}/node-clusters", f"{site.maps}/node-peers"):
        until(f"{path} is adopted", lambda path=path: site.is_adopted(path))
    until("the obsolete key is removed", lambda: "restart" not in api.get(f"{site.maps}/node-clusters")["data"])
    site.check_again()
    since = api.audit_end()
    for _ in range(3):
        site.check_again()
    assert ("patch", "configmaps") not in site.requests(since)
    assert [api.get(f"{site.maps}/node-{name}")["data"]["theirs"] for name in ("clusters", "peers")] == ["x", "x"]
    assert api.get(site.quorum)["metadata"]["labels"] == {"restored": "yes"}


def test_operator_keeps_working_when_evictions_and_events_are_forbidden(api: ApiServer, site: Site) -> None:
    site.refuse("pods/eviction", "events")
    site.make_resizable(3)
    site.controller.revision = "two"
    site.patch(f"{site.nodes}/status", {"status": {"updateRevision": "two"}})
    site.start()
    for name in ("clusters", "peers"):
        until(f"the {name} are recorded", lambda name=name: api.get(f"{site.maps}/node-{name}"))
    until("the refusal is reported", lambda: "refuses the eviction of node-2" in str(api.get(site.quorum)))
    site.patch(f"{site.nodes}/scale", {"spec": {"replicas": 5}})
    until("the scaling is undone", lambda: api.get(site.nodes)["spec"]["replicas"] == 3)
    site.refuse()
    site.patch(
        f"{site.nodes}/status", {"status": {"observedGeneration": api.get(site.nodes)["metadata"]["generation"]}}
    )
    until("the update completes", lambda: site.controller.revisions() == ["two"] * 3)


def test_operator_updates_quorum_status_even_if_other_writes_are_forbidden(api: ApiServer, site: Site) -> None:
    api.apply(site.wanted(), f"{GROUP}/leaderquorums")
    site.refuse("configmaps", "leaderquorums")
    site.make_resizable(3)
    site.patch(f"{site.nodes}/scale", {"spec": {"replicas": 5}})
    site.start()
    until("the status is written", lambda: condition(api.get(site.quorum), "Available")[0] == "True")
    until("the scaling is undone", lambda: api.get(site.nodes)["spec"]["replicas"] == 3)
    assert not site.is_adopted(site.quorum)


def test_scaling_by_the_operator_does_not_cause_a_server_side_apply_conflict(api: ApiServer, site: Site) -> None:
    site.make_resizable(3)
    site.start()
    until("the peers are recorded", lambda: api.get(f"{site.maps}/node-peers"))
    site.patch(site.quorum, {"spec": {"replicas": 5}})

    def is_scaled_and_released() -> bool:
        found = api.get(site.nodes)
        return found["spec"]["replicas"] == 5 and "'subresource': 'scale'" not in str(found["metadata"])

    until("the operator has scaled it", is_scaled_and_released)
    site.make_resizable(3)  # raises on conflict


def test_operator_spreads_nodes_across_hosts_when_a_free_host_is_uncordoned(api: ApiServer, site: Site) -> None:
    def spread() -> str:
        return find((api.get(site.quorum) or {}).get("status") or {}, "Spread").get("message", "")

    for ordinal in range(3):
        name, storage = f"{site.name}-{ordinal}", {"storage": "1Gi"}
        host = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["host-0"]}]}
        volume = {"accessModes": ["ReadWriteOnce"], "capacity": storage, "hostPath": {"path": "/data"}}
        volume |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [host]}}} if ordinal == 2 else {}
        api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": volume})
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}, "volumeName": name}
        claims = f"/api/v1/namespaces/{site.name}/persistentvolumeclaims"
        api.request("POST", claims, {"metadata": {"name": f"data-node-{ordinal}"}, "spec": claim})
    free = f"/api/v1/nodes/{site.name}"
    api.request("POST", "/api/v1/nodes", {"metadata": {"name": site.name}})
    site.patch(free, {"spec": {"unschedulable": True, "taints": None}})
    site.patch(f"{free}/status", {"status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    site.controller.hosts = {"node-2": "host-0", "node-0": site.name}
    api.request("DELETE", f"/api/v1/namespaces/{site.name}/pods/node-2")
    until("node-2 shares a host", lambda: len(site.controller.order) == 4)
    site.patch(site.nodes, {"metadata": {"annotations": {"leaderlease.dev/rebalance": "true"}}})
    site.start()
    until("the operator has found no host", lambda: "no free host" in spread())
    site.patch(free, {"spec": {"unschedulable": False}})
    until("the nodes are spread", lambda: condition(api.get(site.quorum), "Spread") == ("True", "HostEach"))
    assert until("its pod is created again", lambda: site.controller.order[4:]) == ["node-0"]
    api.request("DELETE", free)


def test_unwritable_volume_is_reported_even_if_quorum_never_started(api: ApiServer, site_without_nodes: Site) -> None:
    site = site_without_nodes
    ended = {"exitCode": 74, "message": "leaderlease: /data: cannot be used: Permission denied. Mount it"}
    container = {"name": "node", "image": "node", "imageID": "", "restartCount": 1, "ready": False}
    status = {"conditions": [], "containerStatuses": [{**container, "state": {"terminated": ended}}]}
    site.patch(f"/api/v1/namespaces/{site.name}/pods/node-0/status", {"status": status})
    site.start(clusterUID="11111111-2222-4333-8444-555555555555")
    until("the cause is named", lambda: condition(api.get(site.quorum), "NodeFailing") == ("True", "VolumeNotWritable"))
    assert "clusterUID" not in api.get(site.quorum)["spec"]


def test_operator_rejects_a_request_to_recover_a_healthy_quorum(api: ApiServer, site: Site) -> None:
    site.start()
    cluster = until("it works", lambda: ((api.get(site.quorum) or {}).get("status") or {}).get("clusterUID"))
    site.patch(site.quorum, {"metadata": {"annotations": {"leaderlease.dev/give-up": cluster}}})
    until("it is refused", lambda: condition(api.get(site.quorum), "GiveUpRefused") == ("True", "Refused"))
    events = f"/api/v1/namespaces/default/events?fieldSelector=reason%3DGiveUpRefused,involvedObject.name%3D{site.name}"
    [event] = until("the Event is posted", lambda: api.get(events)["items"])
    assert event["message"].endswith(f"give-up={cluster}/2")
    [stored] = api.get(f"{GROUP}/leaderquorums?labelSelector=leaderlease.dev/record-of%3D{site.name}")["items"]
    record = read_record(stored)
    assert record is not None
    assert ([one.value for one in record.verdicts], record.era) == ([cluster], 0)
    assert [one.host for one in record.members] == ["host-0", "host-1", "host-2"]
    assert "ownerReferences" not in stored["metadata"]
    assert "status" not in stored
    site.patch(site.quorum, {"metadata": {"annotations": {"leaderlease.dev/give-up": None}}})
    until("the condition is gone", lambda: not find(api.get(site.quorum)["status"], "GiveUpRefused"))


def test_recovery_record_cannot_be_updated_with_a_stale_resource_version(api: ApiServer, namespace: str) -> None:
    """Two operator replicas can write concurrently while the quorum has no majority."""
    names = {"origin": "11111111-2222-4333-8444-555555555555", "quorum": namespace, "nodes": f"{namespace}/node"}
    empty = plan_store(None, Record(), **names)
    assert isinstance(empty, Apply)
    read = api.apply(empty.body, f"{GROUP}/leaderquorums")
    first, second = (plan_store(read, Record(era=era), **names) for era in (1, 2))
    assert isinstance(first, Merge)
    assert isinstance(second, Merge)
    path = f"{GROUP}/leaderquorums/{first.name}"
    api.request("PATCH", path, first.body, content=MERGE)
    with pytest.raises(ApiError, match="has been modified"):
        api.request("PATCH", path, second.body, content=MERGE)
    assert read_record(api.apply(empty.body, f"{GROUP}/leaderquorums")) == Record(era=1)
