"""Node placement, the fix-owner patch, and the rollout pod that makes deployment tools wait for node updates."""

import runpy
from typing import Any

import pytest
import yaml

from support.helm import CHART, ROOT, Helm, pick, read

MARK = "leaderlease.dev/rollout"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def pod_spec(objects: list[dict[str, Any]], kind: str = "StatefulSet", name: str = "") -> Any:
    """Return the pod spec of a workload."""
    return pick(objects, kind, name)["spec"]["template"]["spec"]


def awaited(objects: list[dict[str, Any]]) -> str:
    """Return the rollout ID that the rollout pod waits for, after checking that the StatefulSet has it."""
    [wait] = pod_spec(objects, "Deployment", "-rollout")["initContainers"]
    [mark] = [one["value"] for one in wait["env"] if one["name"] == "ROLLOUT"]
    assert mark == pick(objects, "StatefulSet")["metadata"]["annotations"][MARK]
    return str(mark)


def test_pod_that_tracks_the_rollout_is_replaced_only_when_nodes_must_restart(helm: Helm) -> None:
    usual = awaited(helm.objects("defaults"))
    assert awaited(helm.objects("seven nodes")) == usual
    assert awaited(helm.objects("root disks")) != usual
    assert awaited(read(helm.text({"node": {"updateStrategy": {"partition": 1}}}))) != usual


@pytest.mark.parametrize("title", ["nodes only", "on delete", "no policies"])
def test_pod_that_tracks_the_rollout_is_omitted_if_it_could_never_become_ready(helm: Helm, title: str) -> None:
    assert not [one for one in helm.objects(title) if one["metadata"]["name"].endswith("-rollout")]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"mark": "earlier"}, "the StatefulSet does not have the template of this release"),
        ({"observed": 1}, "Kubernetes has not seen the new template"),
        ({"pods": ["old", "old", "unready"]}, "node-2 is not ready"),
        ({"pods": ["old", "new", "new"]}, "node-0 has not restarted"),
        ({"pods": ["missing", "new", "new"]}, "node-0 is being replaced"),
        ({"pods": ["terminating", "new", "new"]}, "node-0 is being replaced"),
        ({"available": 2}, "2 of 3 nodes are available"),
        ({"pods": ["old", "old", "new"], "first": "2"}, ""),
        ({"pods": ["new", "new", "old"], "first": "2"}, "node-2 has not restarted"),
    ],
)
def test_rollout_completes_only_when_nodes_are_updated_and_available(changes: dict[str, Any], expected: str) -> None:
    given = {"mark": "now", "first": "0", "observed": 2, "available": 3, "pods": ["new"] * 3, **changes}
    annotations = {MARK: given["mark"], "leaderlease.dev/update-from": given["first"]}
    nodes = {
        "metadata": {"name": "node", "generation": 2, "annotations": annotations},
        "spec": {"replicas": 3},
        "status": {
            "observedGeneration": given["observed"],
            "updateRevision": "new",
            "availableReplicas": given["available"],
        },
    }

    def get_pod(name: str) -> Any:
        state = given["pods"][int(name[-1])]
        metadata: dict[str, Any] = {"labels": {"controller-revision-hash": "old" if state == "old" else "new"}}
        metadata |= {"deletionTimestamp": "now"} if state == "terminating" else {}
        status = {"conditions": [{"type": "Ready", "status": str(state != "unready")}]}
        return None if state == "missing" else {"metadata": metadata, "status": status}

    assert runpy.run_path(str(CHART / "files" / "rollout.py"))["missing"](nodes, "now", get_pod) == expected


def test_host_anti_affinity_is_merged_with_user_affinity(helm: Helm) -> None:
    nodes = pick(helm.objects("defaults"), "StatefulSet")
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": nodes["spec"]["selector"]}
    ours = {"weight": 100, "podAffinityTerm": term}
    assert pod_spec(helm.objects("defaults"))["affinity"] == {"podAntiAffinity": {PREFERRED: [ours]}}
    theirs = {"weight": 1, "podAffinityTerm": {"topologyKey": "rack"}}
    affinity = {"nodeAffinity": {PREFERRED: []}, "podAntiAffinity": {PREFERRED: [theirs]}}
    found = pod_spec(read(helm.text({"node": {"affinity": affinity}})))["affinity"]
    assert found == {**affinity, "podAntiAffinity": {PREFERRED: [theirs, ours]}}


@pytest.mark.parametrize("node", [{"rebalance": False}, {"topologySpread": {"host": ""}}])
def test_rebalancing_can_be_turned_off(helm: Helm, node: dict[str, Any]) -> None:
    for objects, expected in ((helm.objects("defaults"), "true"), (read(helm.text({"node": node})), "false")):
        assert pick(objects, "StatefulSet")["metadata"]["annotations"]["leaderlease.dev/rebalance"] == expected


def test_volume_ownership_patch_adds_the_same_init_container_as_the_chart(helm: Helm) -> None:
    patch = yaml.safe_load((ROOT / "manifests" / "fix-owner.yaml").read_text())
    assert patch["spec"]["template"]["spec"] == {
        "initContainers": pod_spec(helm.objects("root disks"))["initContainers"]
    }
