"""The chart at a real API server, with the behaviour of AKS, OpenShift and GitOps tools imitated."""

import asyncio
import json
import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl
from leaderlease.cli.plugin.why import explain_in_cluster
from support.apiserver import ApiError, ApiServer
from support.helm import VALUES, Helm, kubectl, pick, read
from support.waiting import until

NAME = "leaderlease-platform"
"""The release, its namespace and its quorum."""
WEBHOOKS = f"/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/{NAME}-{NAME}"
NODES = f"/apis/apps/v1/namespaces/{NAME}/statefulsets/{NAME}-node"
LABEL = "leaderlease.dev/inject"
OURS = {
    **VALUES["production"],
    "crds": {"enabled": False},
    "quorum": {"name": NAME},
    "commonLabels": {LABEL: "of-a-parent-chart"},
    "networkPolicy": {**VALUES["production"]["networkPolicy"], "egress": True},
}

pytestmark = pytest.mark.usefixtures("release")


@pytest.fixture(scope="module")
def release(helm: Helm, api: ApiServer) -> Iterator[None]:
    """A release with the production values. No operator answers, because no pods run here."""
    kubectl(api, "create", "namespace", NAME)
    for space in (NAME, "kube-system"):
        kubectl(api, "create", "serviceaccount", NAME, "-n", space)
    helm.upgrade(api, NAME, NAME, OURS)
    until("the API server calls the webhook", lambda: not is_admitted(api, NAME, {LABEL: "web"}))
    yield
    helm.uninstall(api, NAME, NAME)


def pod(labels: dict[str, str]) -> dict[str, Any]:
    spec = {"serviceAccountName": NAME, "containers": [{"name": "app", "image": "app"}]}
    return {"metadata": {"name": "web", "labels": labels}, "spec": spec}


def is_admitted(api: ApiServer, space: str, labels: dict[str, str]) -> bool:
    try:
        api.request("POST", f"/api/v1/namespaces/{space}/pods?dryRun=All", pod(labels))
    except ApiError as error:
        if "inject.leaderlease.dev" not in str(error):
            raise
        return False
    return True


def test_only_pods_that_ask_for_a_sidecar_wait_for_the_operator(api: ApiServer) -> None:
    own = json.loads(kubectl(api, "get", "statefulsets,deployments,jobs", "-n", NAME, "-o", "json"))["items"]
    for labels in ({}, {LABEL: "false"}, *(one["spec"]["template"]["metadata"]["labels"] for one in own)):
        assert is_admitted(api, NAME, labels), labels
    assert not is_admitted(api, NAME, {LABEL: ""}), "an annotation can name its leases"


def test_why_names_a_namespace_that_the_webhook_excludes(api: ApiServer) -> None:
    def without_nodes(_: str) -> Any:
        raise Forbidden("no nodes run here")

    lease = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": "web"}, "spec": {}}
    kubectl(api, "create", "-n", "kube-system", "-f", "-", stdin=json.dumps(lease))
    api.request("POST", "/api/v1/namespaces/kube-system/pods", pod({LABEL: "web"}))
    asking = explain_in_cluster(Kubectl(kubeconfig=str(api.kubeconfig)), "kube-system/web", without_nodes)
    answer = repr(asyncio.run(asking))
    assert "the webhook excludes the namespace kube-system" in answer
    assert "delete" not in answer


def test_upgrade_works_beside_the_admissions_enforcer_of_aks(helm: Helm, api: ApiServer) -> None:
    """AKS adds to every namespaceSelector as another field manager, unless the configuration opts out."""
    found = api.get(WEBHOOKS)
    if found["metadata"]["annotations"].get("admissions.enforcer/disabled") != "true":
        for hook in found["webhooks"]:
            rules = hook["namespaceSelector"].setdefault("matchExpressions", [])
            rules.append({"key": "kubernetes.azure.com/managedby", "operator": "NotIn", "values": ["aks"]})
        api.request("PUT", f"{WEBHOOKS}?fieldManager=admissionsenforcer", found)
    assert "STATUS: deployed" in helm.upgrade(api, NAME, NAME, OURS)


@pytest.mark.parametrize(
    ("part", "ports", "public"), [("node", (7400, 7401, 7402), 7400), ("operator", (7403, 9443), 9443)]
)
def test_network_policies_hide_metrics_and_allow_dns_on_openshift(
    api: ApiServer, part: str, ports: tuple[int, ...], public: int
) -> None:
    """OVN-Kubernetes takes a named port for all ports, and the DNS pods listen on 5353."""
    policy = api.get(f"/apis/networking.k8s.io/v1/namespaces/{NAME}/networkpolicies/{NAME}-{part}")["spec"]
    to_all = [one["port"] for rule in policy["ingress"] if "from" not in rule for one in rule["ports"]]
    assert [port for port in ports if any(isinstance(one, str) or one == port for one in to_all)] == [public]
    assert {one["port"] for rule in policy["ingress"] for one in rule["ports"]} == set(ports)
    outgoing = {(one["port"], one["protocol"]) for rule in policy["egress"] for one in rule["ports"]}
    assert outgoing >= {(port, protocol) for port in (53, 5353) for protocol in ("UDP", "TCP")}


def test_every_upgrade_runs_the_certificates_job(helm: Helm, api: ApiServer) -> None:
    before = kubectl(api, "get", "jobs", "-n", NAME, "-o", "name")
    helm.upgrade(api, NAME, NAME, OURS)
    assert set(kubectl(api, "get", "jobs", "-n", NAME, "-o", "name").split()) - set(before.split())


def test_gitops_tools_find_no_difference(helm: Helm, api: ApiServer) -> None:
    text = helm.text(OURS)
    assert helm.text(OURS) == text
    [rendered] = pick(read(text), "StatefulSet")["spec"]["volumeClaimTemplates"]
    [stored] = api.get(NODES)["spec"]["volumeClaimTemplates"]
    assert rendered.keys() == stored.keys() - {"status"}


def test_no_pod_blocks_the_autoscaler_with_files_on_its_host(helm: Helm) -> None:
    pods = [one["spec"]["template"]["spec"] for one in helm.objects("production") if "template" in one.get("spec", {})]
    folders = [volume["emptyDir"] for one in pods for volume in one["volumes"] if "emptyDir" in volume]
    assert {folder.get("medium") for folder in folders} == {"Memory"}


@pytest.mark.slow
def test_storage_class_can_be_chosen_as_advised_until_a_claim_has_a_volume(helm: Helm, api: ApiServer) -> None:
    """Without a default StorageClass, the first installation leaves claims that never get a volume."""
    chosen = {**OURS, "node": {"persistence": {"storageClassName": "fast"}}}
    with pytest.raises(AssertionError, match="none has a volume") as refusal:
        helm.upgrade(api, NAME, NAME, chosen)
    kubectl(api, *shlex.split(re.findall("`kubectl (.*?)`", str(refusal.value))[0]))
    helm.upgrade(api, NAME, NAME, chosen)

    [claim] = api.get(NODES)["spec"]["volumeClaimTemplates"]
    bound = {"metadata": {"name": f"data-{NAME}-node-1"}, "spec": {**claim["spec"], "volumeName": "disk"}}
    api.request("POST", f"/api/v1/namespaces/{NAME}/persistentvolumeclaims", bound)
    with pytest.raises(AssertionError, match="set the value to the old class"):
        helm.upgrade(api, NAME, NAME, OURS)
