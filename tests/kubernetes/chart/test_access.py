"""The accounts and Roles for viewers and administrators, and ``status.access``, which tells clients about them."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
import yaml

import leaderlease
from chart.test_certificates import Site, running
from chart.test_render import pods
from leaderlease.cli.plugin.access_limits import account_name
from leaderlease.cli.plugin.quorums import Access
from support.apiserver import ApiServer
from support.helm import NAMESPACE, VALUES, Helm, kubectl, pick, read
from support.issuer import Authority
from support.tables import first_in_ci
from support.waiting import until

VIEWER, ADMINISTRATOR = "leaderlease-viewer", "leaderlease-administrator"
REPLICAS_MAX = 9
"""The largest ``spec.replicas`` of a LeaderQuorum."""
QUORUM = "/apis/leaderlease.dev/v1alpha1/leaderquorums/default"
REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"


def for_access(objects: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the accounts and Roles for viewers and administrators."""
    return [one for one in objects if one["metadata"]["labels"].get("app.kubernetes.io/component") == "access"]


def named_to_nodes(objects: list[dict[str, Any]]) -> list[str]:
    """Return the accounts that the nodes accept."""
    variables = pick(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["env"]
    return [one["value"] for one in variables if one["name"].endswith("_ACCOUNT")]


@pytest.mark.parametrize("title", first_in_ci(VALUES))
def test_nodes_accept_the_two_accounts_which_no_pod_or_binding_uses(helm: Helm, title: str) -> None:
    objects = helm.objects(title)
    accounts = [one for one in for_access(objects) if one["kind"] == "ServiceAccount"]
    assert [one["automountServiceAccountToken"] for one in accounts] == [False, False]
    names = [one["metadata"]["name"] for one in accounts]
    is_open = VALUES[title].get("auth") == {"mode": "open"}
    assert named_to_nodes(objects) == ([] if is_open else [f"{NAMESPACE}/{name}" for name in names])
    access = Access(NAMESPACE, pick(objects, "StatefulSet")["metadata"]["name"], "", 0)
    assert names == [account_name(access, "viewer"), account_name(access, "administrator")], "the plugin refuses others"
    used = {spec.get("serviceAccountName") for _, spec in pods(objects)}
    for binding in (one for one in objects if one["kind"].endswith("RoleBinding")):
        used |= {one["name"] for one in (binding["roleRef"], *binding["subjects"])}
    assert used.isdisjoint(names)


@pytest.mark.parametrize(("has_accounts", "kinds"), [(True, ["ServiceAccount"] * 2), (False, [])])
def test_without_rbac_the_accounts_follow_that_of_the_nodes(helm: Helm, has_accounts: bool, kinds: list[str]) -> None:
    values = {"rbac": {"create": False}, "node": {"serviceAccount": {"create": has_accounts, "name": "mine"}}}
    objects = read(helm.text(values))
    assert [one["kind"] for one in for_access(objects)] == kinds
    assert named_to_nodes(objects) == [f"{NAMESPACE}/{VIEWER}", f"{NAMESPACE}/{ADMINISTRATOR}"]


def test_roles_allow_their_tokens_and_the_ports_of_the_nodes_only(helm: Helm, api: ApiServer) -> None:
    def may(user: str, verb: str, resource: str, name: str = "", namespace: str = NAMESPACE) -> bool:
        resource, _, subresource = resource.partition("/")
        wanted = {"verb": verb, "resource": resource, "subresource": subresource, "name": name, "namespace": namespace}
        answer = api.request("POST", REVIEWS, {"spec": {"user": user, "resourceAttributes": wanted}})
        return bool(answer["status"]["allowed"])

    kubectl(api, "apply", "-f", "-", stdin=yaml.safe_dump_all(for_access(helm.objects("defaults"))))
    for role in (VIEWER, ADMINISTRATOR):
        kubectl(api, "create", "rolebinding", "-n", NAMESPACE, role, f"--role={role}", f"--user={role}")
        until("the binding applies", lambda role=role: may(role, "list", "pods"))
        assert may(role, "create", "serviceaccounts/token", VIEWER)
        assert may(role, "create", "serviceaccounts/token", ADMINISTRATOR) is (role == ADMINISTRATOR)
        assert not may(role, "create", "serviceaccounts/token", "leaderlease-operator")
        for verb in ("get", "create"):
            assert all(may(role, verb, "pods/portforward", f"leaderlease-node-{i}") for i in range(REPLICAS_MAX))
            assert not may(role, verb, "pods/portforward", "leaderlease-operator-1")
            for resource in ("secrets", "pods/exec", "pods/log", "pods/proxy"):
                assert not may(role, verb, resource, "leaderlease-node-0"), resource
        assert not may(role, "create", "pods")
        assert not may(role, "list", "pods", namespace="shop")


@pytest.mark.timeout(500)
def test_access_in_the_status_leads_to_the_nodes_and_follows_their_ca(
    helm: Helm, api: ApiServer, tmp_path: Path
) -> None:
    def access() -> dict[str, Any]:
        return dict(((api.get(QUORUM) or {}).get("status") or {}).get("access") or {})

    async def declare_as(account: str) -> str:
        found = access()
        options = ("-n", found["namespace"], "--audience", found["audience"], "--duration", "10m")
        token = kubectl(api, "create", "token", found[account], *options).strip()
        (tmp_path / "ca.crt").write_text(found["ca"])
        endpoints = [f"{node.address}:{found['port']}" for node in site.installation.nodes]
        try:
            async with leaderlease.connect(endpoints, tls=(None, None, tmp_path / "ca.crt"), token=token) as client:
                await client.declare("shop/by-hand", duration="3s")
        except leaderlease.LeaderLeaseError as error:
            return error.code
        return "done"

    site = Site(helm, api, tmp_path)
    nodes = pick(site.objects, "StatefulSet")
    kubectl(api, "apply", "-f", "-", stdin=yaml.safe_dump_all([nodes, *for_access(site.objects)]))
    try:
        with running(site):
            found = until("access is published", access)
            selector = dict(pair.split("=") for pair in found.pop("podSelector").split(","))
            assert selector == nodes["spec"]["selector"]["matchLabels"]
            place = {"namespace": NAMESPACE, "statefulSet": "leaderlease-node", "port": 7400}
            accounts = {"audience": "leaderlease", "viewer": VIEWER, "administrator": ADMINISTRATOR}
            assert found == {**place, **accounts, "ca": site.nodes.pem.decode()}
            until("the nodes have the keys", lambda: asyncio.run(declare_as("administrator")) == "done")
            assert asyncio.run(declare_as("viewer")) == leaderlease.LeaseRefused.code

            for node in site.installation.nodes:
                node.stop()
            until("the majority is lost", lambda: api.get(QUORUM)["status"]["healthy"] == 0, 120)
            new = Authority("the next one")
            site.trust(site.nodes, new)
            site.installation.sync()
            until("both CAs are published", lambda: access()["ca"] == (site.nodes.pem + new.pem).decode(), 120)
    finally:
        kubectl(api, "delete", "statefulset", "-n", NAMESPACE, "leaderlease-node")
        kubectl(api, "delete", "configmaps", "-n", NAMESPACE, "--all")
        kubectl(api, "delete", "leaderquorums", "--all")
