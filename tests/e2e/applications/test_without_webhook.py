"""Pods that become candidates without the webhook or a sidecar, using the documented commands and manifests."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from support.documented import ROOT, shown, type_in

pytestmark = pytest.mark.slow

EXAMPLES = ROOT / "examples"


def holder(space: str, lease: str) -> str:
    """Return the holder's pod name from the LeaderLease status, or an empty string if there is no holder."""
    status = (kube.get("ll", lease, "-n", space) or {}).get("status") or {}
    return str((status.get("holder") or {}).get("podName", ""))


def role(space: str, pod: str) -> str:
    """Return the pod's role label."""
    return str(kube.get("pod", pod, "-n", space)["metadata"]["labels"].get("leaderlease.dev/role", ""))


@pytest.mark.parametrize(("file", "lease"), [("run", "reports"), ("sdk", "invoices")])
def test_examples_without_sidecar_elect_leader_and_fail_over(space: str, file: str, lease: str) -> None:
    kube.kubectl("apply", "-n", space, "-f", str(EXAMPLES / f"{file}.yaml"))
    first = kube.until("a pod leads", lambda: holder(space, lease))
    kube.until("it is marked", lambda: role(space, first) == "leader")
    kube.kubectl("delete", "pod", first, "-n", space, "--wait=false")
    kube.until("the next one leads", lambda: holder(space, lease) not in ("", first))


def test_leader_is_elected_when_the_sidecar_is_injected_with_the_cli(space: str, tmp_path: Path) -> None:
    """The test runs the commands from the manual's section "Without the webhook" in a kustomization directory."""
    (tmp_path / "billing.yaml").write_bytes((EXAMPLES / "billing.yaml").read_bytes())
    (tmp_path / "kustomization.yaml").write_text("resources: [billing.yaml]\n")
    type_in(shown("sidecar-reference.md", "leaderlease inject"), tmp_path)
    injected = (tmp_path / "injected.yaml").read_text()
    template = _deployment(list(yaml.safe_load_all(injected)))["spec"]["template"]
    assert [one["name"] for one in template["spec"]["initContainers"]] == ["leaderlease"]
    kube.kubectl("apply", "-n", space, "-f", "-", stdin=injected)
    kube.until("a pod leads", lambda: holder(space, "billing"))


def test_host_network_pod_becomes_leader(space: str) -> None:
    """The pod needs ``ClusterFirstWithHostNet``, because the host's resolver cannot resolve Service names."""
    bodies = list(yaml.safe_load_all((EXAMPLES / "billing.yaml").read_text()))
    spec = _deployment(bodies)["spec"]
    spec["replicas"] = 1
    spec["template"]["metadata"]["annotations"] = {"leaderlease.dev/host-network": "true"}
    spec["template"]["spec"] |= {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}
    kube.apply(*({**body, "metadata": {**body["metadata"], "namespace": space}} for body in bodies))
    kube.until("it leads", lambda: holder(space, "billing"))


def _deployment(bodies: list[Any]) -> Any:
    return next(body for body in bodies if body["kind"] == "Deployment")
