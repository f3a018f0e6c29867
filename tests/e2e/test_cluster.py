"""The test cluster is as ordinary as the scenarios assume, and they break no other."""

import pytest

from support import e2e

pytestmark = pytest.mark.e2e

DNS_QUESTION = """
import socket, struct
name = b"".join(bytes([len(part)]) + part for part in b"kubernetes.default.svc.cluster.local.".split(b"."))
server = next(line.split()[1] for line in open("/etc/resolv.conf") if line.startswith("nameserver"))
with socket.socket(type=socket.SOCK_DGRAM) as dns:
    dns.settimeout(10)
    dns.sendto(struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + name + struct.pack("!2H", 1, 1), (server, 53))
    print(struct.unpack("!I", dns.recv(512)[-10:-6])[0])
"""
"""Prints the seconds for which an answer may be cached."""


def test_hosts_have_no_zone(cluster: None) -> None:
    assert not e2e.get("nodes", "-l", "topology.kubernetes.io/zone")


def test_the_volume_of_a_member_is_bound_to_its_host(installed: None) -> None:
    pods = e2e.get("pods", "-n", e2e.NAMESPACE, "-l", e2e.QUORUM_LABELS)
    assert pods
    for pod in pods:
        claim = e2e.get("pvc", f"data-{pod['metadata']['name']}", "-n", e2e.NAMESPACE)
        (term,) = e2e.get("pv", claim["spec"]["volumeName"])["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
        assert term["matchExpressions"][0]["values"] == [pod["spec"]["nodeName"]]


def test_a_movable_volume_is_made_at_once_and_goes_with_its_claim(space: str) -> None:
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {"storageClassName": e2e.MOVABLE, **size}
    metadata = {"name": "data", "namespace": space}
    e2e.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
    name = e2e.until("it is bound", lambda: e2e.get("pvc", "data", "-n", space)["spec"].get("volumeName"))
    assert "nodeAffinity" not in e2e.get("pv", name)["spec"]
    e2e.kubectl("delete", "pvc", "data", "-n", space)
    e2e.until("the volume is deleted", lambda: not e2e.get("pv", name))


def test_dns_answers_are_cached(installed: None) -> None:
    """The time in a cached answer counts down from 30 s."""
    ask = ("exec", e2e.OPERATOR, "-n", e2e.NAMESPACE, "--", "python3", "-c", DNS_QUESTION)
    e2e.until("an answer has aged", lambda: 15 < int(e2e.kubectl(*ask)) < 30, poll_s=1.0)


def test_a_cluster_without_the_mark_is_refused(cluster: None, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not e2e.refusal()
    monkeypatch.setattr(e2e, "CONSENT", "a-mark-that-this-cluster-lacks")
    assert "kubectl create configmap a-mark-that-this-cluster-lacks" in e2e.refusal()
