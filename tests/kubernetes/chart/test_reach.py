"""Compatibility with the oldest supported Kubernetes version, listen addresses and NetworkPolicies."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.cli.types import variable_of
from support.helm import CHART, NAMESPACE, VALUES, Helm, pick, read
from support.kubernetes_fields import load, problems

OLDEST = load(Path(__file__).with_name("kubernetes-1.29.json"))


def test_selectable_fields_are_omitted_before_kubernetes_1_30(helm: Helm) -> None:
    """Clients that validate strictly reject unknown fields."""
    for version, is_there in (("1.29.0", False), ("1.30.0", True), ("v1.29.9-eks-1234567", False)):
        found = helm.run("template", "leaderlease", str(CHART), "--namespace", NAMESPACE, "--kube-version", version)
        assert found.returncode == 0, found.stderr
        objects = [one for one in yaml.safe_load_all(found.stdout) if one]
        [definition] = pick(objects, "CustomResourceDefinition", "leaderleases.leaderlease.dev")["spec"]["versions"]
        assert ("selectableFields" in definition) is is_there, version
        assert definition["additionalPrinterColumns"], version


@pytest.mark.slow
def test_manifests_are_compatible_with_kubernetes_1_29_except_for_selectable_fields(helm: Helm) -> None:
    """``test_apiserver.py`` checks newer versions against a real API server."""
    unknown, others = set(), set()
    for title in VALUES:
        for one in helm.objects(title):
            if f"V1{one['kind']}" in OLDEST:
                unknown |= {f"{one['kind']}{found}" for found in problems(OLDEST, one, f"V1{one['kind']}")}
            elif not one["kind"].startswith("ValidatingAdmissionPolicy"):  # the chart omits these on 1.29
                others.add(one["apiVersion"].split("/")[0])
    assert unknown == {"CustomResourceDefinition.spec.versions[0].selectableFields: unknown"}
    assert others == {"cert-manager.io", "leaderlease.dev", "monitoring.coreos.com"}


@pytest.mark.parametrize(("title", "host"), [("defaults", "*"), ("IPv6", "[::]")])
def test_every_port_is_open_for_both_address_families(helm: Helm, title: str, host: str) -> None:
    """The values for IPv6 give the address with and without brackets."""
    for kind in ("StatefulSet", "Deployment"):
        [container] = pick(helm.objects(title), kind)["spec"]["template"]["spec"]["containers"]
        told = [one["value"] for one in container["env"] if "_LISTEN" in one["name"]]
        assert told
        assert all(value.startswith(f"{host}:") for value in told)


def test_default_network_policy_allows_any_source_except_on_peer_port(helm: Helm) -> None:
    """Rules that allow any source omit `from`.

    A namespace selector would exclude host-network pods and external clients.
    """
    for title, is_narrow in (("defaults", False), ("egress", True)):
        policy = pick(helm.objects(title), "NetworkPolicy", "-node")["spec"]
        for port in (7400, 7402):
            rules = [rule for rule in policy["ingress"] if rule["ports"] == [{"port": port}]]
            assert rules
            assert all(("from" in rule) is is_narrow for rule in rules)
        [peer] = [rule for rule in policy["ingress"] if rule["ports"] == [{"port": 7401}]]
        assert peer["from"], "only nodes may reach the peer port"


MONITORING = {"namespaceSelector": {"matchLabels": {"name": "monitoring"}}}


def _shows_keys(objects: list[dict[str, Any]]) -> bool:
    container = pick(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    assert container["args"] == ["node"], "a node of the release before refuses a new flag"
    return {"name": variable_of("--metrics-show-keys"), "value": "true"} in container["env"]


def test_metrics_show_keys_with_the_production_values_but_not_by_default(helm: Helm) -> None:
    assert [_shows_keys(helm.objects(title)) for title in ("defaults", "production")] == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "rule", "is_shown"),
    [
        ({"enabled": False}, None, False),
        ({"metricsFrom": [MONITORING, {"namespaceSelector": {}}]}, None, False),
        ({"metricsFrom": [{"namespaceSelector": {"matchLabels": {}}, "podSelector": {}}]}, None, False),
        ({"metricsFrom": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}, None, False),
        ({"metricsFrom": [{"ipBlock": {"cidr": "192.0.2.0/24"}}, {"podSelector": {}}]}, None, True),
        ({"metricsFrom": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "a"}}}]}, None, True),
        ({}, {}, False),
        ({}, {"ports": [{"port": 7402}]}, False),
        ({}, {"ports": [{"port": "http"}]}, False),
        ({}, {"ports": [{"protocol": "TCP"}]}, False),
        ({}, {"ports": [{"port": 7000, "endPort": 8000}], "from": [{"namespaceSelector": {}}]}, False),
        ({}, {"ports": [{"port": 9100}, {"port": "exporter"}, {"protocol": "UDP"}]}, True),
        ({}, {"ports": [{"port": 7402}], "from": [MONITORING]}, True),
    ],
    ids=str,
)
def test_metrics_show_keys_only_if_no_rule_admits_everybody(
    helm: Helm, policy: dict[str, Any], rule: dict[str, Any] | None, is_shown: bool
) -> None:
    values = {
        "networkPolicy": {"metricsFrom": [MONITORING], **policy},
        "node": {"extraIngress": [] if rule is None else [rule]},
    }
    assert _shows_keys(read(helm.text(values))) is is_shown
