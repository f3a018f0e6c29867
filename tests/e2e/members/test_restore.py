"""Restoring the nodes' disks, and rebuilding a cluster from a backup, with a resource that checks terms."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.members import quorum
from e2e.harness.work import IMAGE
from support.documented import shown, type_in
from support.helm import PRODUCTION
from support.manual import block

pytestmark = [pytest.mark.slow, pytest.mark.alone, pytest.mark.usefixtures("installed_anew")]

WHERE = ("-n", kube.NAMESPACE)
AUTHORITIES = ("leaderlease-node-ca", "leaderlease-webhook-ca")


@pytest.fixture
def installed_anew(space: str) -> Iterator[None]:
    """Begin and end with a new installation, whose era is 0."""
    kube.remove_everything()
    yield
    kube.remove_everything()
    kube.install()


def install() -> None:
    files = ("-f", str(PRODUCTION), "-f", "-")
    kube.helm("install", kube.RELEASE, str(kube.CHART), "--create-namespace", *files, given=kube.values())
    kube.settle()


class Shop:
    """An application with one pod, and the ConfigMap of the page on fencing, which rejects lower terms."""

    def __init__(self, space: str) -> None:
        self.space = space
        kube.kubectl("create", "configmap", "till", "-n", space)

    def start(self) -> None:
        metadata, labels = {"name": "app", "namespace": self.space}, {"leaderlease.dev/inject": "app"}
        pod = {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "app", **IMAGE, "command": ["sleep", "infinity"]}],
        }
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        kube.apply(
            {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": metadata, "spec": {}},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec},
        )

    def status(self) -> dict[str, Any]:
        return dict(kube.get("leaderlease", "app", "-n", self.space).get("status", {}))

    def conditions(self) -> set[str]:
        return {one["type"] for one in self.status().get("conditions", ())}

    def term(self, other_than: str = "") -> int:
        """Wait for a holder, and return its term."""
        found = kube.until(
            "a pod leads",
            lambda: (one := self.status()).get("holder", {}).get("podName", other_than) != other_than and one,
        )
        return int(found["history"][0]["term"])

    def next_term(self) -> int:
        pod = kube.get("pods", "-n", self.space)[0]["metadata"]["name"]
        kube.kubectl("delete", "pod", pod, "-n", self.space)
        return self.term(other_than=pod)

    def write(self, term: int, *, is_accepted: bool) -> None:
        script = block("fencing.md", "sh", "write()").replace("kubectl ", f"kubectl -n {self.space} ")
        type_in(f"{script}write {term} 10", code=0 if is_accepted else 1)


def with_stopped_nodes(change: Callable[[Path], object]) -> None:
    """Stop all nodes, call ``change`` for each of their volumes, and start them again."""
    volumes = [kube.get("pv", claim["spec"]["volumeName"]) for claim in kube.get("pvc", *WHERE)]
    kube.kubectl("cordon", *kube.nodes())
    try:
        kube.kubectl("delete", "pods", "-l", kube.QUORUM_LABELS, *WHERE)
        for volume in volumes:
            change(Path(volume["spec"]["hostPath"]["path"]))
    finally:
        kube.kubectl("uncordon", *kube.nodes())
    kube.settle()


def begin_new_era() -> None:
    before = quorum()["status"]["clusterUID"]
    type_in(shown("disks.md", "/restored"))
    kube.until("the era has begun", lambda: (one := quorum()["status"])["clusterUID"] != before and "Locks" in str(one))


def test_restored_disks_are_reported_until_a_new_era_raises_the_terms(space: str, tmp_path: Path) -> None:
    install()
    shop = Shop(space)
    shop.start()
    shop.term()
    with_stopped_nodes(lambda volume: kube.run("cp", "-a", str(volume), str(tmp_path)))
    highest = [shop.next_term() for _ in range(4)][-1]
    shop.write(highest, is_accepted=True)
    assert "TermsRepeat" not in shop.conditions()

    def restore(volume: Path) -> None:
        shutil.rmtree(volume)
        kube.run("cp", "-a", str(tmp_path / volume.name), str(volume))

    with_stopped_nodes(restore)
    repeated = shop.next_term()
    shop.write(repeated, is_accepted=False)
    assert (shop.status()["term"], shop.status()["repeatedTerm"]) == (highest, highest)
    assert "TermsRepeat" in shop.conditions()
    assert kube.get("events", "-n", space, "--field-selector=reason=TermsRepeat,type=Warning")

    begin_new_era()
    kube.until("the terms are higher", lambda: shop.status()["term"] > highest)
    shop.write(shop.term(), is_accepted=True)
    kube.until("the report ends", lambda: "TermsRepeat" not in shop.conditions())


def test_leaders_of_a_cluster_that_was_rebuilt_as_documented_pass_the_fence(space: str) -> None:
    install()
    shop = Shop(space)
    shop.start()
    shop.term()
    shop.write([shop.next_term() for _ in range(2)][-1], is_accepted=True)
    backup = kube.get("secrets", *AUTHORITIES, *WHERE)
    kube.kubectl("delete", "deployment", "app", "-n", space, "--cascade=foreground")
    kube.remove_everything()

    kube.kubectl("create", "namespace", kube.NAMESPACE)
    kept = ("name", "namespace", "labels", "annotations")
    kube.apply(*({**one, "metadata": {k: v for k, v in one["metadata"].items() if k in kept}} for one in backup))
    install()
    assert [one["data"] for one in kube.get("secrets", *AUTHORITIES, *WHERE)] == [one["data"] for one in backup]
    begin_new_era()
    shop.start()
    shop.write(shop.term(), is_accepted=True)
    assert "TermsRepeat" not in shop.conditions()
