"""Compatibility with the oldest supported Kubernetes version, listen addresses and NetworkPolicies."""

from pathlib import Path

import pytest
import yaml

from support.helm import CHART, NAMESPACE, VALUES, Helm, pick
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
