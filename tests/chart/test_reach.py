"""The oldest Kubernetes that the chart takes, and who may reach what."""

import pytest
import yaml

from support.helm import CHART, NAMESPACE, ROOT, VALUES, Helm, pick
from support.kubernetes_fields import load, problems

OLDEST = load(ROOT / "tests" / "chart" / "kubernetes-1.29.json")

pytestmark = pytest.mark.chart


def test_the_oldest_kubernetes_gets_no_field_that_it_does_not_know(helm: Helm) -> None:
    """Selectable fields came with 1.30; strict clients refuse unknown ones."""
    for version, is_there in (("1.29.0", False), ("1.30.0", True), ("v1.29.9-eks-1234567", False)):
        found = helm.run("template", "leaderlease", str(CHART), "--namespace", NAMESPACE, "--kube-version", version)
        assert found.returncode == 0, found.stderr
        objects = [one for one in yaml.safe_load_all(found.stdout) if one]
        [definition] = pick(objects, "CustomResourceDefinition", "leaderleases.leaderlease.dev")["spec"]["versions"]
        assert ("selectableFields" in definition) is is_there, version
        assert definition["additionalPrinterColumns"], version


def test_the_oldest_kubernetes_knows_every_other_field(helm: Helm) -> None:
    """Whatever values people choose. What a newer one takes, a real API server says in ``test_apiserver.py``."""
    unknown, others = set(), set()
    for title in VALUES:
        for one in helm.objects(title):
            if f"V1{one['kind']}" in OLDEST:
                unknown |= {f"{one['kind']}{found}" for found in problems(OLDEST, one, f"V1{one['kind']}")}
            else:
                others.add(one["apiVersion"].split("/")[0])
    assert unknown == {"CustomResourceDefinition.spec.versions[0].selectableFields: unknown"}
    assert others == {"cert-manager.io", "leaderlease.dev", "monitoring.coreos.com"}


def test_addresses_of_ipv6_are_taken_with_and_without_brackets(helm: Helm) -> None:
    """Nodes and operator listen where they are told, whichever way people write it."""
    for kind in ("StatefulSet", "Deployment"):
        [container] = pick(helm.objects("IPv6"), kind)["spec"]["template"]["spec"]["containers"]
        told = [one["value"] for one in container["env"] if "_LISTEN" in one["name"]]
        assert told
        assert all(value.startswith("[::]:") for value in told)


def test_everybody_is_no_selector(helm: Helm) -> None:
    """A selector of namespaces leaves out pods on their host's network and what is outside of the cluster."""
    for title, is_narrow in (("defaults", False), ("egress", True)):
        policy = pick(helm.objects(title), "NetworkPolicy", "-node")["spec"]
        for port in ("client", "http"):
            rules = [rule for rule in policy["ingress"] if rule["ports"] == [{"port": port}]]
            assert rules
            assert all(("from" in rule) is is_narrow for rule in rules)
        [peer] = [rule for rule in policy["ingress"] if rule["ports"] == [{"port": "peer"}]]
        assert peer["from"], "nodes alone may reach the port for peers"
