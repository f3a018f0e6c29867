"""Checks the scenarios' assumptions about the test cluster, and that they refuse to run on other clusters."""

import pytest

from e2e.harness import kube

DNS_QUESTION = """
import socket, struct
name = b"".join(bytes([len(part)]) + part for part in b"kubernetes.default.svc.cluster.local.".split(b"."))
server = next(line.split()[1] for line in open("/etc/resolv.conf") if line.startswith("nameserver"))
with socket.socket(type=socket.SOCK_DGRAM) as dns:
    dns.settimeout(10)
    dns.sendto(struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + name + struct.pack("!2H", 1, 1), (server, 53))
    print(struct.unpack("!I", dns.recv(512)[-10:-6])[0])
"""
"""A script that prints the TTL of a DNS answer in seconds."""


def test_cluster_hosts_have_no_zone_label(cluster: None) -> None:
    assert not kube.get("nodes", "-l", "topology.kubernetes.io/zone")


def test_member_volume_is_pinned_to_its_host(installed: None) -> None:
    pods = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)
    assert pods
    for pod in pods:
        claim = kube.get("pvc", f"data-{pod['metadata']['name']}", "-n", kube.NAMESPACE)
        (term,) = kube.get("pv", claim["spec"]["volumeName"])["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
        assert term["matchExpressions"][0]["values"] == [pod["spec"]["nodeName"]]


@pytest.mark.slow
def test_volume_without_node_affinity_is_bound_and_then_deleted_with_its_claim(space: str) -> None:
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {"storageClassName": kube.MOVABLE, **size}
    metadata = {"name": "data", "namespace": space}
    kube.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
    name = kube.until("it is bound", lambda: kube.get("pvc", "data", "-n", space)["spec"].get("volumeName"))
    assert "nodeAffinity" not in kube.get("pv", name)["spec"]
    kube.kubectl("delete", "pvc", "data", "-n", space)
    kube.until("the volume is deleted", lambda: not kube.get("pv", name))


@pytest.mark.slow
def test_dns_answers_are_cached(installed: None) -> None:
    """The TTL of a cached DNS answer counts down from 30 s."""
    ask = ("exec", kube.OPERATOR, "-n", kube.NAMESPACE, "--", "python3", "-c", DNS_QUESTION)
    kube.until("an answer has aged", lambda: 15 < int(kube.kubectl(*ask)) < 30, poll_s=1.0)


def test_e2e_suite_refuses_to_run_unless_cluster_opts_in_with_configmap(
    cluster: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not kube.refusal()
    monkeypatch.setattr(kube, "CONSENT", "a-mark-that-this-cluster-lacks")
    assert "kubectl create configmap a-mark-that-this-cluster-lacks" in kube.refusal()
