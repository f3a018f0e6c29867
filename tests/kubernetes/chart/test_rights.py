"""What the chart's pods and its users may do: credentials at the nodes, keys, and permissions at the API server."""

from typing import Any

import pytest

from chart.test_render import pods
from support.aging import SECRETS
from support.helm import Helm, pick

Objects = list[dict[str, Any]]
READING = {"get", "list", "watch"}
USUAL = pytest.mark.parametrize("title", ["defaults", "production", "two namespaces"])


def rules_of(objects: Objects, account: str) -> Objects:
    """Return the rules of all roles that are bound to an account."""
    bindings = [one for one in objects if account in {subject["name"] for subject in one.get("subjects", ())}]
    bound = {(one["roleRef"]["kind"], one["roleRef"]["name"]) for one in bindings}
    roles = [one for one in objects if (one["kind"], one["metadata"]["name"]) in bound]
    assert {(one["kind"], one["metadata"]["name"]) for one in roles} == bound, "only roles of the chart are bound"
    return [rule for role in roles for rule in role["rules"]]


def private_keys(pod: dict[str, Any]) -> set[str]:
    """Return the Secrets of which a pod mounts more than the CA certificate."""
    secrets = [volume["secret"] for volume in pod.get("volumes", ()) if "secret" in volume]
    return {one["secretName"] for one in secrets if [item["key"] for item in one.get("items", ())] != ["ca.crt"]}


@USUAL
def test_nodes_demand_tls_and_tokens(helm: Helm, title: str) -> None:
    [container] = pick(helm.objects(title), "StatefulSet")["spec"]["template"]["spec"]["containers"]
    variables = {one["name"]: one.get("value") for one in container["env"]}
    assert variables["LEADERLEASE_AUTH"] == "tokens"
    assert all(variables[f"LEADERLEASE_TLS_{part}"] for part in ("CERT", "KEY", "CA"))


@USUAL
def test_each_pod_mounts_only_its_own_keys(helm: Helm, title: str) -> None:
    """A certificate of the node CA, or the key of that CA, makes its owner an administrator."""
    mounted = {name: private_keys(spec) for name, spec in pods(helm.objects(title))}
    assert {name: secrets for name, secrets in mounted.items() if secrets} == {
        "StatefulSet leaderlease-node": {"leaderlease-node-tls"},
        "Deployment leaderlease-operator": {"leaderlease-operator-tls", "leaderlease-webhook-tls"},
    }


@USUAL
def test_account_of_the_nodes_has_no_permissions(helm: Helm, title: str) -> None:
    objects = helm.objects(title)
    account = pick(objects, "StatefulSet")["spec"]["template"]["spec"]["serviceAccountName"]
    assert rules_of(objects, account) == []
    assert {subject["kind"] for one in objects for subject in one.get("subjects", ())} == {"ServiceAccount"}


@USUAL
def test_only_the_certificate_job_may_read_secrets_and_only_its_own(helm: Helm, title: str) -> None:
    objects = helm.objects(title)
    rules = [rule for one in objects if one["kind"].endswith("Role") for rule in one["rules"]]
    assert not [rule for rule in rules if any("*" in word for words in rule.values() for word in words)]
    on_secrets = [rule for rule in rules if "secrets" in rule.get("resources", ())]
    assert on_secrets == [one for one in rules_of(objects, "leaderlease-certificates") if one in on_secrets]
    [named] = [rule for rule in on_secrets if rule["verbs"] != ["create"]]
    assert set(named["resourceNames"]) == {f"leaderlease-{name}" for name in SECRETS}


@pytest.mark.parametrize(
    ("users", "writable"), [("view", set()), ("edit", {"leaderleases"}), ("admin", {"leaderleases"})]
)
def test_users_of_a_namespace_can_change_no_quorum_and_no_status(helm: Helm, users: str, writable: set[str]) -> None:
    label = f"rbac.authorization.k8s.io/aggregate-to-{users}"
    rules = [rule for one in helm.objects("defaults") if label in one["metadata"]["labels"] for rule in one["rules"]]
    assert {resource for rule in rules for resource in rule["resources"]} == {"leaderleases", "leaderquorums"}
    assert {resource for rule in rules if set(rule["verbs"]) - READING for resource in rule["resources"]} == writable
