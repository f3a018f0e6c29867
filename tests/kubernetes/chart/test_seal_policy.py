"""The admission policies for sealed Leases, and the value ``leaseEndpoint.allow``."""

import json
from collections.abc import Iterator
from itertools import count
from typing import Any

import pytest

from support.apiserver import ApiError, ApiServer
from support.documented import commands
from support.helm import NAMESPACE, ROOT, Helm, kubectl, pick, read
from support.waiting import until

POLICIES = ROOT / "manifests" / "seal-policy.yaml"
SEALED = "leaderlease.dev/sealed"
SEAL = {"labels": {SEALED: "4f1c"}, "annotations": {"leaderlease.dev/sealed-by": "shop/web"}}
MERGE = "application/merge-patch+json"
ALLOW = [
    {"leaderLease": "shop/web", "lease": "kube-system/web.example.com"},
    {"leaderLease": "shop/cart", "lease": "kube-system/cart"},
    {"leaderLease": "shop/till", "lease": "billing/till"},
]
_numbers = count(1)


def policies(objects: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the admission policies and their bindings."""
    found = [one for one in objects if one["kind"].startswith("ValidatingAdmissionPolicy")]
    return sorted(found, key=lambda one: (one["kind"], one["metadata"]["name"]))


def test_chart_has_the_policies_of_the_manifests_and_keeps_them_with_the_definitions(helm: Helm) -> None:
    rendered = policies(helm.objects("defaults"))
    assert [one["spec"] for one in rendered] == [one["spec"] for one in policies(read(POLICIES.read_text()))]
    assert [one["metadata"]["annotations"] for one in rendered] == [{"helm.sh/resource-policy": "keep"}] * 6
    assert ["annotations" in one["metadata"] for one in policies(helm.objects("definitions go"))] == [False] * 6


def test_policies_stay_without_an_operator_and_need_no_more_rights_than_the_definitions(helm: Helm) -> None:
    assert policies(helm.objects("nodes only"))
    assert not policies(helm.objects("open, without definitions"))


def test_policies_are_left_out_where_kubernetes_lacks_them(helm: Helm) -> None:
    assert not policies(read(helm.text({}, "--kube-version", "1.29.9")))
    assert not policies(read((ROOT / "manifests" / "install.yaml").read_text()))
    assert policies(read(helm.text({}, "--kube-version", "1.30.0-eks-1")))
    served = "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy"
    assert policies(read(helm.text({}, "--kube-version", "1.29.0", "--api-versions", served)))


def test_allowed_leases_reach_the_operator_and_get_rights_only_where_it_has_none(helm: Helm) -> None:
    def seal_roles(objects: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [one for one in objects if one["metadata"]["name"].endswith("-seal")]

    values = {"leaseEndpoint": {"allow": ALLOW}}
    objects = read(helm.text({**values, "operator": {"watchNamespaces": ["shop", "billing"]}}))
    [operator] = pick(objects, "Deployment")["spec"]["template"]["spec"]["containers"]
    [allowed] = [one["value"] for one in operator["env"] if one["name"] == "LEADERLEASE_ALLOW_REPLACE"]
    assert allowed == "shop/web=kube-system/web.example.com shop/cart=kube-system/cart shop/till=billing/till"
    role, binding = seal_roles(objects)
    assert role["metadata"]["namespace"] == binding["metadata"]["namespace"] == "kube-system"
    assert [(rule.get("resourceNames"), rule["verbs"]) for rule in role["rules"]] == [
        (["web.example.com", "cart"], ["get", "patch"]),
        (None, ["create"]),
    ]
    assert not seal_roles(read(helm.text(values)))


@pytest.mark.parametrize(
    ("entry", "told"),
    [
        ({"leaderLease": "shop/web"}, "lease"),
        ({"leaderLease": "web", "lease": "a/b"}, "/leaseEndpoint/allow/0/leaderLease"),
        ({"leaderLease": "shop/web", "lease": "a/b c/d=e/f"}, "/leaseEndpoint/allow/0/lease"),
        ({"leaderLease": "shop/web", "lease": "a/" + "b" * 254}, "at most 253"),
        ({"leaderLease": "shop/web", "lease": "kube-node-lease/host"}, "heartbeat"),
        ({"leaderLease": "other/web", "lease": "a/b"}, "add it to operator.watchNamespaces"),
    ],
    ids=["no Lease", "no namespace", "two pairs", "long name", "heartbeat", "not watched"],
)
def test_invalid_allowed_lease_is_rejected(helm: Helm, entry: dict[str, str], told: str) -> None:
    assert told in helm.error({"leaseEndpoint": {"allow": [entry]}, "operator": {"watchNamespaces": ["shop"]}})


class Lease:
    """One Lease at the API server."""

    def __init__(self, api: ApiServer, namespace: str = "shop") -> None:
        self.api = api
        self.name = f"controller-{next(_numbers)}"
        self.collection = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
        self.path = f"{self.collection}/{self.name}"

    def body(self, holder: str, **metadata: Any) -> dict[str, Any]:
        """Return the Lease with this holder and metadata."""
        kind = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
        return {**kind, "metadata": {"name": self.name, **metadata}, "spec": {"holderIdentity": holder}}

    def create(self, holder: str, **metadata: Any) -> Any:
        """Create the Lease."""
        return self.api.request("POST", self.collection, self.body(holder, **metadata))

    def put(self, holder: str, **metadata: Any) -> Any:
        """Replace the Lease, with its labels and annotations."""
        version = self.api.request("GET", self.path)["metadata"]["resourceVersion"]
        return self.api.request("PUT", self.path, self.body(holder, resourceVersion=version, **metadata))

    def merge(self, patch: dict[str, Any]) -> Any:
        """Send a merge patch."""
        return self.api.request("PATCH", self.path, patch, content=MERGE)


def is_enforced(api: ApiServer) -> bool:
    """Return whether the API server denies a sealed Lease with a holder."""
    lease = Lease(api)
    try:
        api.request("POST", f"{lease.collection}?dryRun=All", lease.body("probe", **SEAL))
    except ApiError as error:
        return SEALED in error.message
    return False


@pytest.fixture(scope="module")
def held(api: ApiServer) -> Lease:
    """A sealed Lease that got a holder before the policy existed."""
    lease = Lease(api)
    lease.create("early", **SEAL)
    return lease


@pytest.fixture(scope="module")
def guarded(api: ApiServer, held: Lease) -> Iterator[ApiServer]:
    """The API server with the policies."""
    if api.version < (1, 30):
        pytest.xfail("Kubernetes 1.29 has no admission policies")
    kubectl(api, "apply", "--validate=strict", "-f", str(POLICIES))
    until("the policy is enforced", lambda: is_enforced(api))
    yield api
    kubectl(api, "delete", "-f", str(POLICIES))
    until("the policy is gone", lambda: not is_enforced(api))


WRITES = {
    "PUT": lambda lease: lease.put("pod", **SEAL),
    "PUT that drops the label": lambda lease: lease.put("pod"),
    "merge patch": lambda lease: lease.merge({"spec": {"holderIdentity": "pod"}}),
    "patch that removes the label": lambda lease: lease.merge(lease.body("pod", labels={SEALED: None})),
    "server-side apply": lambda lease: lease.api.apply(lease.body("pod"), lease.collection),
}


@pytest.mark.parametrize("write", WRITES)
def test_l20_sealed_lease_gets_no_holder_until_the_label_is_removed(guarded: ApiServer, write: str) -> None:
    lease = Lease(guarded)
    lease.create("", **SEAL)  # as the operator does, and a restore
    with pytest.raises(ApiError) as caught:
        WRITES[write](lease)
    assert caught.value.status == 403
    assert "LeaderLease shop/web replaces it" in caught.value.message
    command = caught.value.message.partition("run: kubectl ")[2]
    kubectl(guarded, *command.split())
    assert lease.put("pod")["spec"]["holderIdentity"] == "pod"


def test_l20_lease_cannot_be_sealed_with_a_holder(guarded: ApiServer) -> None:
    lease = Lease(guarded)
    with pytest.raises(ApiError, match="is sealed"):
        lease.create("pod", labels=SEAL["labels"])
    lease.create("pod")
    with pytest.raises(ApiError, match="is sealed"):
        lease.merge({"metadata": SEAL})
    assert lease.merge({"metadata": SEAL, "spec": None})["spec"] == {}


@pytest.mark.usefixtures("guarded")
def test_l20_holder_from_before_the_policy_cannot_renew_but_its_label_can_be_removed(held: Lease) -> None:
    renewal = {"spec": {"renewTime": "2030-01-01T00:00:00.000000Z"}}
    for patch in (renewal, {**renewal, "metadata": {"labels": None}}):
        with pytest.raises(ApiError, match="is sealed"):
            held.merge(patch)
    assert "labels" not in held.merge({"metadata": {"labels": None}})["metadata"]


def test_l20_other_leases_and_heartbeats_are_not_affected(guarded: ApiServer) -> None:
    for lease, metadata in ((Lease(guarded), {}), (Lease(guarded, "kube-node-lease"), SEAL)):
        lease.create("one", **metadata)
        assert lease.put("two", **metadata)["spec"]["holderIdentity"] == "two"


def test_deletion_that_waits_for_the_operator_says_so(guarded: ApiServer) -> None:
    def deletion(spec: dict[str, str]) -> str:
        metadata = {"name": f"web-{next(_numbers)}", "namespace": "shop", "finalizers": ["leaderlease.dev/unseal"]}
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": metadata, "spec": spec}
        kubectl(guarded, "create", "-f", "-", stdin=json.dumps(body))
        return kubectl(guarded, "delete", "--wait=false", "-f", "-", stdin=json.dumps(body))

    def dry_run(definition: str) -> str:
        return kubectl(guarded, "delete", "--dry-run=server", "crd", f"{definition}.leaderlease.dev")

    until("the policy warns", lambda: "waits for its finalizer" in dry_run("leaderleases"))
    assert "Warning" not in dry_run("leaderquorums")
    assert "the deletion waits until no pod has a Lease endpoint" in deletion({"replaces": "shop/web"})
    assert "Warning" not in deletion({})


def test_l20_seal_outlasts_helm_uninstall(helm: Helm, tmp_path_factory: pytest.TempPathFactory) -> None:
    """On Kubernetes 1.29, the chart installs without the policies and says that the value has no effect."""
    api = ApiServer(tmp_path_factory.mktemp("uninstall"))
    try:
        api.start()
        for name in (NAMESPACE, "shop"):
            kubectl(api, "create", "namespace", name)
        notes = helm.upgrade(api, "leaderlease", NAMESPACE, {"leaseEndpoint": {"allow": ALLOW}})
        assert ("leaseEndpoint.allow has no effect" in notes) == (api.version < (1, 30))
        helm.uninstall(api, "leaderlease", NAMESPACE)
        if api.version >= (1, 30):
            assert len(kubectl(api, "get", "-f", str(POLICIES), "-o", "name").splitlines()) == 6
            until("the policy is enforced", lambda: is_enforced(api))
        assert "STATUS: deployed" in helm.upgrade(api, "leaderlease", NAMESPACE, {})
        if api.version >= (1, 30):
            [command] = [one for one in commands([ROOT / "docs" / "install.md"]) if "delete validating" in one]
            assert kubectl(api, *command.removesuffix("|| true").split()[1:]).count("deleted") == 6
    finally:
        api.stop()
