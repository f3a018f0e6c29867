"""Eviction of pods that missed sidecar injection. The tests stand in for the controllers that own the pods."""

import base64
import copy
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease.controller.seals.lease_object import sealed_lease
from support.apiserver import ApiError, ApiServer
from support.certificates import issue_files
from support.mirror import GROUP, World, serving, start
from support.operators import Replica
from support.processes import Quorum
from support.program import free_ports
from support.seals import Migrating
from support.waiting import until

QUORUM = "evictions"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
MERGE = "application/merge-patch+json"

pytestmark = pytest.mark.timeout(300)


def configuration(port: int, authority: trustme.CA) -> dict[str, Any]:
    """Return a webhook configuration like the chart's, limited to namespaces labeled ``evictions=tested``."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods", "pods/eviction"], "operations": ["CREATE"]}
    webhook = {
        "name": "inject.leaderlease.dev",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Ignore",
        "objectSelector": {"matchExpressions": [{"key": "leaderlease.dev/inject", "operator": "Exists"}]},
        "namespaceSelector": {"matchLabels": {"evictions": "tested"}},
        "rules": [rule],
        "clientConfig": {
            "url": f"https://127.0.0.1:{port}/mutate",
            "caBundle": base64.b64encode(authority.cert_pem.bytes()).decode(),
        },
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": QUORUM},
        "webhooks": [webhook],
    }


@pytest.fixture(scope="module")
def webhook(api: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """Run an operator with ``--evict-missed`` and yield its webhook configuration."""
    home: Path = tmp_path_factory.mktemp("evictions")
    authority, (port,) = trustme.CA(), free_ports(1)
    cert, key, _ = issue_files(authority, home)
    files = ("--webhook-cert", str(cert), "--webhook-key", str(key))
    replicas: list[Replica] = []
    with serving(Quorum(home / "quorum", 1, auto_declare=False), api, QUORUM):
        try:
            start(api, replicas, home, "--webhook-listen", f"127.0.0.1:{port}", *files, "--evict-missed", quorum=QUORUM)
            api.apply(configuration(port, authority), WEBHOOKS)
            yield configuration(port, authority)
        finally:
            for one in replicas:
                one.stop()
            api.request("DELETE", f"{WEBHOOKS}/{QUORUM}")


class Shop(World):
    """A namespace that the webhook does not select initially, so its pods are created without a sidecar."""

    @property
    def path(self) -> str:
        """The API path of the namespace's pods."""
        return f"/api/v1/namespaces/{self.namespace}/pods"

    def create(self, name: str, kind: str = "ReplicaSet", query: str = "", **annotations: str) -> dict[str, Any]:
        """Create a pod. Pods with the same name prefix before the first dash share an owner."""
        workload = name.partition("-")[0]
        api_version = "batch/v1" if kind == "Job" else "apps/v1"
        uid = f"{self.namespace}-{workload}"
        owner = {"apiVersion": api_version, "kind": kind, "name": workload, "uid": uid, "controller": True}
        metadata = {
            "name": name,
            "labels": {"leaderlease.dev/inject": "billing", "app": workload},
            "annotations": {f"leaderlease.dev/{key}": value for key, value in annotations.items()},
            "ownerReferences": [owner] if kind else [],
        }
        spec = {"serviceAccountName": "default", "containers": [{"name": "app", "image": "app"}]}
        body = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        return dict(self.api.request("POST", self.path + query, body))

    def select(self, *, is_selected: bool = True) -> None:
        """Set whether the webhook selects the namespace, and wait until the change takes effect."""
        labels = {"metadata": {"labels": {"evictions": "tested" if is_selected else None}}}
        self.api.request("PATCH", f"/api/v1/namespaces/{self.namespace}", labels, content=MERGE)
        until("the label counts", lambda: self.would_inject() is is_selected)

    def would_inject(self) -> bool:
        """Return whether a new pod gets a sidecar."""
        return "initContainers" in self.create("probe", query="?dryRun=All")["spec"]

    def names(self) -> set[str]:
        """Return the names of the namespace's pods."""
        return {one["metadata"]["name"] for one in self.api.get(self.path)["items"]}

    def notes(self, reason: str) -> dict[str, str]:
        """Map each pod name to the message of its latest Event with the given reason."""
        found = self.api.get(f"/apis/events.k8s.io/v1/namespaces/{self.namespace}/events")["items"]
        found.sort(key=lambda one: str(one["eventTime"]))
        return {one["regarding"]["name"]: one["note"] for one in found if one["reason"] == reason}

    def requests(self, path: str, since: int = 0) -> int:
        """Count the audited requests for a path relative to ``self.path``."""
        return sum(one["requestURI"] == f"{self.path}/{path}" for one in self.api.audit(since))

    def wait_skipped(self, name: str, why: str) -> None:
        """Wait for an EvictionSkipped Event that contains ``why``, and check that the pod still exists."""
        until(f"{name} stays: {why}", lambda: why in self.notes("EvictionSkipped").get(name, ""), poll_s=0.2)
        assert name in self.names()


@pytest.fixture
def shop(api: ApiServer, namespace: str, webhook: dict[str, Any]) -> Shop:
    return Shop(api, namespace, QUORUM)


def test_operator_evicts_eligible_pods_that_lack_a_sidecar_one_at_a_time(shop: Shop) -> None:
    for name, kind in (("web-0", "ReplicaSet"), ("web-1", "ReplicaSet"), ("job", "Job"), ("bare", "")):
        shop.create(name, kind)
    shop.create("invalid", port="none")
    shop.create("covered")
    running = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    shop.api.request("PATCH", f"{shop.path}/covered/status", running, content=MERGE)
    budgets = f"/apis/policy/v1/namespaces/{shop.namespace}/poddisruptionbudgets"
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "covered"}}}
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "covered"}, "spec": spec}
    shop.api.apply(budget, budgets)
    shop.select()
    shop.apply()
    shop.wait_skipped("invalid", "would refuse its replacement")
    shop.wait_skipped("covered", "PodDisruptionBudget")
    assert shop.names() == {"web-1", "job", "bare", "invalid", "covered"}
    assert "initContainers" in shop.create("web-2")["spec"]
    shop.api.request("DELETE", f"{budgets}/covered")
    until("the others follow", lambda: shop.notes("EvictedForInjection").keys() == {"web-0", "web-1", "covered"})
    assert shop.names() == {"web-2", "job", "bare", "invalid"}


@pytest.mark.slow
def test_pod_is_not_evicted_until_webhook_selects_its_namespace(shop: Shop) -> None:
    shop.apply()
    shop.create("web-0")
    shop.wait_skipped("web-0", "does not call the webhook")
    shop.select()
    until("it is evicted", lambda: not shop.names())


@pytest.mark.slow
def test_pod_is_not_evicted_while_api_server_cannot_call_webhook(shop: Shop, webhook: dict[str, Any]) -> None:
    shop.select()
    shop.apply()
    broken = copy.deepcopy(webhook)
    broken["webhooks"][0]["clientConfig"]["caBundle"] = base64.b64encode(trustme.CA().cert_pem.bytes()).decode()
    shop.api.apply(broken, WEBHOOKS)
    try:
        until("the API server distrusts the webhook", lambda: not shop.would_inject())
        shop.create("web-0")
        shop.wait_skipped("web-0", "does not call the webhook")
    finally:
        shop.api.apply(webhook, WEBHOOKS)
    until("it is evicted", lambda: not shop.names())


@pytest.mark.slow
def test_pod_of_another_installation_is_not_evicted(shop: Shop) -> None:
    metadata = {"name": "theirs", "labels": {"leaderlease.dev/operator": "elsewhere"}}
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": metadata}
    shop.api.apply({**body, "spec": {"endpoints": ["127.0.0.1:1"]}}, f"{GROUP}/leaderquorums")
    shop.create("web-0")
    shop.select()
    shop.apply(quorum="theirs")
    until("the operator has asked often", lambda: shop.requests("web-0/eviction?dryRun=All") >= 5, poll_s=0.5)
    assert (shop.names(), shop.notes("EvictionSkipped")) == ({"web-0"}, {})


@pytest.mark.slow
def test_evictions_continue_as_long_as_replacement_pods_get_a_sidecar(shop: Shop) -> None:
    shop.apply()
    for _ in range(4):
        shop.select(is_selected=False)
        shop.create("web-0")
        shop.select()
        until("it is evicted", lambda: not shop.names())
        since = shop.api.audit_end()
        shop.create("web-1")
        until("the operator has read it", lambda: shop.requests("web-1", since), poll_s=0.5)  # noqa: B023
        shop.api.request("DELETE", f"{shop.path}/web-1")


@pytest.mark.slow
def test_evictions_stop_if_replacement_pods_never_get_a_sidecar(shop: Shop) -> None:
    """The test creates replacement pods without a sidecar, as if another webhook had undone the injection."""
    shop.apply()
    for number in range(4):
        shop.select(is_selected=False)
        shop.create(f"web-{number}")
        shop.select()
        if number < 3:
            until("it is evicted", lambda: not shop.names(), 200)
    shop.wait_skipped("web-3", "got no sidecar either")


def test_l15_controller_cannot_create_an_endpoint_pod_that_could_not_lead(policy: None, shop: Shop) -> None:
    """Nothing waits for the status: a new or corrected LeaderLease counts for the very next pod."""
    app = Migrating(shop)
    endpoint = {"lease-endpoint": app.replaces, "pass-through": "false"}

    def refusal(kind: str = "ReplicaSet", **annotations: str) -> str:
        try:
            made = shop.create("web-0", kind, "?dryRun=All", **annotations)
        except ApiError as error:
            return str(error)
        return "" if "initContainers" in made["spec"] else "not injected"

    shop.select()
    assert app.elect("old", duration_s=15)
    assert "does not exist" in refusal(**endpoint)
    assert (refusal("", **endpoint), refusal()) == ("", "")

    other = Migrating(shop, "sealed")
    shop.api.request("POST", other.path.rpartition("/")[0], sealed_lease(other.replaces, owner=other.name, token="1"))
    assert refusal(**endpoint | {"lease-endpoint": other.replaces}) == ""

    app.apply(leaseDuration="15s")
    assert "at least 16s" in refusal(**endpoint)
    assert refusal("", **endpoint) == ""
    app.apply(leaseDuration="16s")
    assert refusal(**endpoint) == ""


@pytest.mark.slow
def test_pod_without_its_lease_endpoint_is_evicted_only_if_its_replacement_can_lead(policy: None, shop: Shop) -> None:
    app = Migrating(shop, "old")
    assert app.elect("right-a", duration_s=15)
    for name, lease in (("right-a", "old"), ("wrong-a", "other")):
        shop.create(name, **{"lease-endpoint": f"{shop.namespace}/{lease}", "pass-through": "false"})
    shop.select()
    app.apply(leaseDuration="15s")
    shop.wait_skipped("right-a", "at least 16s")
    app.apply(leaseDuration="16s")
    until("the pod is evicted", lambda: "no Lease endpoint" in shop.notes("EvictedForInjection").get("right-a", ""))
    shop.wait_skipped("wrong-a", "could never lead")


@pytest.mark.slow
def test_pod_that_needs_no_sidecar_is_evicted_only_if_it_lacks_its_credentials(shop: Shop) -> None:
    for name in ("web-1", "web-2"):
        shop.create(name, sidecar="false")
    shop.select()
    shop.apply()
    until("the first is evicted", lambda: shop.names() == {"web-2"})
    shop.create("web-0", sidecar="false")
    until("the second follows", lambda: "credentials" in shop.notes("EvictedForInjection").get("web-2", ""))
    assert shop.names() == {"web-0"}
