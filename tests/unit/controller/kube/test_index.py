"""After any series of changes, the cache's lookups find what a scan of the namespace finds."""

import random

import pytest

from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.index import ANY, Index, pod_tags
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.queue import Subject
from leaderlease.controller.kube.resource import LABEL_INJECT, LABEL_ROLE, LEADER_LEASE, POD, Json
from leaderlease.controller.kube.shared_labels import bystanders
from leaderlease.controller.kube.specs import Selector
from support.controller import Listener, RecordingQueue

LEASES = ("alpha", "billing", "cron")
PODS = ("p0", "p1", "p2", "p3", "p4")
SELECTORS = (
    None,
    {},
    {"matchLabels": {"app": "a"}},
    {"matchLabels": {"app": "a", "tier": "b"}},
    *(
        {"matchExpressions": [{"key": "tier", "operator": operator, "values": values}]}
        for operator, values in (("In", ["a", "b", "a"]), ("NotIn", ["a"]), ("Exists", []), ("DoesNotExist", []))
    ),
)


def random_pod(dice: random.Random, name: str) -> Json:
    labels = {key: dice.choice("abc") for key in ("app", "tier", LABEL_ROLE) if dice.random() < 0.7}
    if asked := dice.sample(LEASES, dice.randrange(3)):
        labels[LABEL_INJECT] = ".".join(asked)
    annotations = {"leaderlease.dev/status": "injected"} | ({LABEL_INJECT: "cron"} if dice.random() < 0.1 else {})
    return {
        "metadata": {"uid": f"{name}-{dice.randrange(2)}", "labels": labels, "annotations": annotations},
        "spec": {
            "restartPolicy": dice.choice(("Always", "Never")),
            "initContainers": [{"name": "leaderlease", "args": ["sidecar", "--lease", dice.choice(LEASES)]}],
        },
        "status": {"conditions": [{"type": "Ready", "status": str(dice.random() < 0.8)}]},
    }


def random_lease(dice: random.Random, version: int) -> Json:
    return {
        "metadata": {"uid": "lease", "generation": version},
        "spec": {
            "candidates": {"podSelector": dice.choice(SELECTORS)},
            "leaderService": {"name": dice.choice("xy"), "ports": [{"name": "http", "port": 80}]},
            "keys": dice.random() < 0.2,
        },
    }


def selects(cache: Cache, lease: str, pod: Pod) -> bool:
    spec = cache.spec(("shop", lease))
    return spec is not None and (selector := spec.candidates.pod_selector) is not None and selector.matches(pod.labels)


def names(pods: list[Pod]) -> list[str]:
    return sorted(pod.name for pod in pods)


def check_lookups(cache: Cache) -> None:
    pods, existing = cache.pods("shop"), cache.lease_names("shop")
    specs = {name: spec for name in LEASES if (spec := cache.spec(("shop", name)))}
    assert cache.full_lease_names("shop") == {f"shop/{name}" for name in specs}
    for lease in LEASES:
        related = [pod for pod in pods if lease in pod.injected | pod.container.leases or selects(cache, lease, pod)]
        assert names(cache.pods_of(("shop", lease), specs.get(lease))) == names(related)
    assert names(cache.mistaken_pods("shop")) == names(
        [pod for pod in pods if pod.annotated or pod.injected - existing]
    )
    wanting = [name for name, spec in specs.items() if spec.leader_service and spec.leader_service.name == "x"]
    assert cache.claimant("shop", "x") == min(wanting, default="")
    shared = bystanders(pods, specs.get)
    assert cache.unready == {pod.uid for pod in pods if pod.is_last} | shared.keys()
    for pod in pods:
        assert cache.pod_with_uid("shop", pod.uid) == pod
        assert cache.shared_lease(pod) == shared.get(pod.uid, "")
        owners = pod.injected & existing if pod.injected else [name for name in specs if selects(cache, name, pod)]
        assert cache.owner_of(pod) == min((name for name in owners if not specs[name].is_set), default="")


@pytest.mark.parametrize("seed", range(5))
def test_lookups_agree_with_a_scan(seed: int) -> None:
    dice, queue = random.Random(seed), RecordingQueue()
    cache = Cache(queue, Listener())
    for version in range(1, 400):
        orphans = {pod.name for pod in cache.pods("shop") if cache.is_orphan(pod)}
        kind, name = (POD, dice.choice(PODS)) if dice.random() < 0.7 else (LEADER_LEASE, dice.choice(LEASES))
        if dice.random() < 0.2:
            cache.remove(kind, "shop", name, version)
        else:
            body = random_pod(dice, name) if kind is POD else random_lease(dice, version)
            body["metadata"] |= {"namespace": "shop", "name": name, "resourceVersion": str(version)}
            cache.put(kind, body)
        check_lookups(cache)
        queued = {name for (_, name), _ in queue.take(Subject.ROLE)}
        assert {pod.name for pod in cache.pods("shop") if cache.is_orphan(pod)} - orphans <= queued


def test_selector_is_looked_up_by_its_rarest_label() -> None:
    index = Index()
    for name in PODS:
        metadata = {"namespace": "shop", "name": name, "uid": name, "labels": {"part-of": "shop", "app": name}}
        index.add("shop", name, pod_tags(pod_of({"metadata": metadata})))
    assert index.find("shop", index.rarest("shop", Selector({"part-of": "shop", "app": "p1"}))) == ["p1"]
    assert index.rarest("shop", Selector()) == [ANY]
