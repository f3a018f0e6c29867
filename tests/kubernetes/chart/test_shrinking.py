"""Upgrades to fewer nodes of a quorum that has no operator to remove the members."""

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from support.apiserver import ApiServer
from support.helm import Helm, kubectl

slow = pytest.mark.slow


@dataclass
class Release:
    """A release in a namespace of its own. The test plays the controllers of Kubernetes."""

    helm: Helm
    api: ApiServer
    name: str

    def upgrade(self, nodes: int, operators: int = 0) -> str:
        values = {
            "fullnameOverride": "alone",
            "crds": {"enabled": False},
            "quorum": {"name": self.name},
            "tls": {"mode": "job"},
            "node": {"replicas": nodes},
            "operator": {"replicas": operators},
        }
        return self.helm.upgrade(self.api, self.name, self.name, values)

    def pods(self) -> int:
        return int(self.api.get(f"/apis/apps/v1/namespaces/{self.name}/statefulsets/alone-node")["spec"]["replicas"])

    def make_ready(self, ordinals: Iterable[int]) -> None:
        for ordinal in ordinals:
            body = {"spec": {"containers": [{"name": "node", "image": "agent"}]}}
            path, pod = self._create("pods", f"alone-node-{ordinal}", body)
            pod["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
            self.api.request("PUT", f"{path}/status", pod)

    def claim(self, count: int, *, is_bound: bool) -> None:
        for ordinal in range(count):
            spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            volume = {"volumeName": f"disk-{ordinal}"} if is_bound else {}
            self._create("persistentvolumeclaims", f"data-alone-node-{ordinal}", {"spec": spec | volume})

    def _create(self, plural: str, name: str, body: dict[str, Any]) -> tuple[str, Any]:
        path = f"/api/v1/namespaces/{self.name}/{plural}"
        return f"{path}/{name}", self.api.request("POST", path, {"metadata": {"name": name}, **body})


@pytest.fixture
def release(helm: Helm, api: ApiServer) -> Iterator[Release]:
    name = api.request("POST", "/api/v1/namespaces", {"metadata": {"generateName": "shrinking-"}})["metadata"]["name"]
    yield Release(helm, api, name)
    helm.uninstall(api, name, name)


@pytest.mark.parametrize(
    ("before", "ready", "after"),
    [
        pytest.param(3, range(3), 1, id="all are ready"),
        pytest.param(3, (), 1, id="all are down", marks=slow),
        pytest.param(7, range(7), 3, id="seven to three", marks=slow),
        pytest.param(5, range(1, 5), 3, id="a remaining node is down", marks=slow),
    ],
)
def test_shrinking_below_the_majority_is_refused(
    release: Release, before: int, ready: Iterable[int], after: int
) -> None:
    release.upgrade(before)
    release.make_ready(ready)
    with pytest.raises(AssertionError, match=rf"node\.replicas: .* {before} nodes.* operator\.replicas"):
        release.upgrade(after)
    assert release.pods() == before


@slow
def test_shrinking_that_keeps_a_majority_warns_and_cannot_be_repeated_until_it_is_lost(release: Release) -> None:
    release.upgrade(7)
    release.claim(7, is_bound=True)
    release.make_ready(range(5))
    assert "node.replicas was 7" in release.upgrade(5)
    with pytest.raises(AssertionError, match=r"node\.replicas: "):
        release.upgrade(3)


@slow
def test_shrinking_is_refused_while_the_statefulset_is_scaled_to_zero(release: Release) -> None:
    release.upgrade(3)
    kubectl(release.api, "scale", "statefulset/alone-node", "-n", release.name, "--replicas=0")
    with pytest.raises(AssertionError, match=r"node\.replicas: .* 3 nodes"):
        release.upgrade(1)


@slow
def test_nodes_that_never_became_members_can_be_dropped(release: Release) -> None:
    release.upgrade(1)
    release.make_ready([0])
    release.upgrade(3)
    release.upgrade(1)
    assert release.pods() == 1


@slow
def test_quorum_that_never_got_its_volumes_can_shrink(release: Release) -> None:
    release.upgrade(3)
    release.claim(3, is_bound=False)
    release.upgrade(1)
    assert release.pods() == 1


@slow
def test_command_in_the_refusal_lets_the_upgrade_pass(release: Release) -> None:
    release.upgrade(3)
    with pytest.raises(AssertionError) as refusal:
        release.upgrade(1)
    kubectl(release.api, *shlex.split(re.findall("`kubectl (.*?)`", str(refusal.value))[0]))
    release.upgrade(1)
    assert release.pods() == 1


def test_upgrade_that_adds_the_operator_leaves_the_shrinking_to_it(release: Release) -> None:
    release.upgrade(3)
    release.make_ready(range(3))
    assert "The operator now resizes the quorum" in release.upgrade(1, operators=2)
    assert release.pods() == 3
