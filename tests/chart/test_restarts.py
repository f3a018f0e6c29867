"""Who restarts nodes for a new template, and what keeps a cluster from starting twice."""

from typing import Any

import pytest

from support.helm import Helm, pick, read

pytestmark = pytest.mark.chart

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
def test_the_operator_restarts_nodes_where_there_is_one(
    helm: Helm, title: str, strategy: dict[str, Any], mark: str | None
) -> None:
    """Kubernetes deletes the next pod of a parallel StatefulSet whatever the others are."""
    nodes = pick(helm.objects(title), "StatefulSet")
    assert nodes["spec"]["updateStrategy"] == strategy
    assert (nodes["metadata"].get("annotations") or {}).get(MARK) == mark


@pytest.mark.parametrize("title", ["defaults", "two namespaces", "a long name"])
def test_the_operator_may_do_what_it_must(helm: Helm, title: str) -> None:
    """In its own namespace, whichever it watches: restart its nodes, and name their cluster where they look."""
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
def test_nodes_wait_for_a_permit_only_if_an_operator_can_give_one(helm: Helm, operators: int) -> None:
    nodes = pick(read(helm.text({"operator": {"replicas": operators}})), "StatefulSet")
    environ = nodes["spec"]["template"]["spec"]["containers"][0]["env"]
    assert ({"name": "LEADERLEASE_AWAIT_PERMIT", "value": "true"} in environ) == bool(operators)
