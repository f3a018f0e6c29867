"""The update strategy of the nodes, and the settings that prevent a cluster from bootstrapping twice."""

from typing import Any

import pytest

from support.helm import Helm, pick, read

MARK = "leaderlease.dev/update-from"


@pytest.mark.parametrize(
    ("title", "strategy", "mark"),
    [
        ("defaults", {"type": "OnDelete"}, "0"),
        ("canary", {"type": "OnDelete"}, "2"),
        ("on delete", {"type": "OnDelete"}, None),
        ("nodes only", {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}, None),
    ],
)
def test_nodes_use_on_delete_strategy_when_operator_is_deployed(
    helm: Helm, title: str, strategy: dict[str, Any], mark: str | None
) -> None:
    """With a parallel StatefulSet, Kubernetes deletes the next pod regardless of the health of the others."""
    nodes = pick(helm.objects(title), "StatefulSet")
    assert nodes["spec"]["updateStrategy"] == strategy
    assert (nodes["metadata"].get("annotations") or {}).get(MARK) == mark


@pytest.mark.parametrize("title", ["defaults", "two namespaces", "a long name"])
def test_operator_has_permission_to_restart_nodes_and_write_their_configmaps(helm: Helm, title: str) -> None:
    """The operator must be able to manage the nodes in its own namespace, whichever namespaces it watches."""
    objects = helm.objects(title)
    nodes, rules = pick(objects, "StatefulSet"), pick(objects, "Role", "-nodes")["rules"]
    rights = {(resource, verb) for rule in rules for resource in rule["resources"] for verb in rule["verbs"]}
    assert {("pods/eviction", "create"), ("pods", "delete"), ("statefulsets", "get"), ("configmaps", "patch")} <= rights
    name = nodes["metadata"]["name"]
    environ = pick(objects, "Deployment")["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "LEADERLEASE_NODES", "value": name} in environ
    [volume] = [one for one in nodes["spec"]["template"]["spec"]["volumes"] if one["name"] == "known"]
    assert volume["configMap"] == {"name": f"{name}-clusters", "optional": True}
    assert [f"{name}-clusters", f"{name}-peers"] in [rule.get("resourceNames") for rule in rules]


@pytest.mark.parametrize("operators", [0, 1])
def test_nodes_wait_for_permission_to_bootstrap_only_when_operator_is_deployed(helm: Helm, operators: int) -> None:
    nodes = pick(read(helm.text({"operator": {"replicas": operators}})), "StatefulSet")
    environ = nodes["spec"]["template"]["spec"]["containers"][0]["env"]
    assert ({"name": "LEADERLEASE_AWAIT_PERMIT", "value": "true"} in environ) == bool(operators)
