"""How the webhook selects the quorum for a pod, and skips pods that belong to another installation."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.targets import NotReady, Targets
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.lists import Lists
from leaderlease.controller.kube.queue import Queue
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM
from leaderlease.controller.quorums.old_nodes import OldNodes
from leaderlease.errors import ConfigError
from leaderlease.wire.session import Spec
from support.controller import Listener, empty_cache
from support.refusals import refused


def put(cache: Cache, kind: Any, name: str, namespace: str = "", labels: Any = None, **spec: Any) -> None:
    """Add an object to the cache."""
    metadata = {"name": name, "namespace": namespace, "uid": name, "resourceVersion": "1", "labels": labels or {}}
    cache.put(kind, {"metadata": metadata, "spec": spec})


@pytest.fixture
def targets() -> Targets:
    """Return the webhook's lookups for the operator in namespace ``first``.

    Its cache has a LeaderQuorum and a LeaderLease for this operator, and for another operator in namespace ``second``.
    """
    cache = empty_cache()
    for quorum, namespace in (("default", "first"), ("other", "second")):
        put(cache, LEADER_QUORUM, quorum, labels={"leaderlease.dev/operator": namespace})
        put(cache, LEADER_LEASE, f"of-{quorum}", "shop", quorum=quorum)
    settings = SimpleNamespace(namespace="first", watch_namespaces=(), lease_quorum="default")
    watchers = {"default": SimpleNamespace(member_endpoints=("a:7400",), declared=None, view=QuorumView())}
    lists = Lists(settings, cast(Any, None), cache, Queue(), Listener())
    lists.synced.set()
    return Targets(settings, cache, watchers, lists, OldNodes(settings.lease_quorum, cache, watchers))


def find(targets: Targets, label: str, **annotations: str) -> Any:
    """Look up the quorum for a pod with this label and these annotations."""
    told = {f"leaderlease.dev/{key.replace('_', '-')}": value for key, value in annotations.items()}
    pod = {"metadata": {"labels": {"leaderlease.dev/inject": label}, "annotations": told}}
    return targets.find("shop", read_parameters(pod))


def test_webhook_skips_pods_of_another_installation(targets: Targets) -> None:
    """The API server calls both webhooks for each pod. One injects the sidecar; the other must not reject the pod."""
    assert find(targets, "of-default").endpoints == ("a:7400",)
    assert find(targets, "of-other") is None
    assert find(targets, "not-there-yet", quorum="other") is None
    assert find(targets, "not-there-yet").missing == ("not-there-yet",)


def test_replica_that_is_starting_does_not_know_whether_it_is_alone(targets: Targets) -> None:
    assert not targets.is_alone()
    targets.lists.synced.clear()
    with pytest.raises(NotReady):
        targets.is_alone()


def test_webhook_injects_nothing_while_the_nodes_are_too_old_for_its_sidecar(targets: Targets) -> None:
    metadata = {"name": "default", "uid": "uid", "resourceVersion": "1000"}
    status = {"members": [{"name": "node-0", "version": "0.12.0"}]}
    targets.cache.put(LEADER_QUORUM, {"metadata": metadata, "spec": {}, "status": status})
    with pytest.raises(NotReady, match=r"0\.12\.0"):
        find(targets, "of-default")


def test_pod_in_the_operators_namespace_may_ask_for_any_lease_but_the_operators(targets: Targets) -> None:
    """As its holder, the pod would stop the operator for all namespaces."""
    assert find(targets, "operator").endpoints
    targets.settings.namespace = "shop"
    put(targets.cache, LEADER_QUORUM, "own", labels={"leaderlease.dev/operator": "shop"})
    targets.watchers["own"] = targets.watchers["default"]
    assert find(targets, "web", quorum="own").endpoints
    with pytest.raises(ConfigError, match="shop/operator elects the operator"):
        find(targets, "web.operator", quorum="own")


def test_unknown_quorum_is_rejected_and_named_in_error(targets: Targets) -> None:
    with pytest.raises(ConfigError) as error:
        find(targets, "not-there-yet", quorum="nowhere")
    refused(error.value, "invalid", ("'nowhere'", "default"))


@pytest.mark.parametrize(
    ("label", "served", "told"),
    [
        ("replacing", None, ("ordinary sidecar", "leaderlease.dev/lease-endpoint: shop/old")),
        ("replacing", "shop/other", ("'shop/other'", "replaces 'shop/old'")),
        ("of-default", "shop/old", ("no spec.replaces", "replaces: shop/old")),
    ],
    ids=["ordinary sidecar", "another Lease", "nothing replaced"],
)
def test_l7_pod_must_serve_the_lease_that_its_leaderlease_replaces(
    targets: Targets, label: str, served: str | None, told: tuple[str, ...]
) -> None:
    put(targets.cache, LEADER_LEASE, "replacing", "shop", replaces="shop/old", leaseDuration="16s")
    with pytest.raises(ConfigError) as error:
        find(targets, label, **({"lease_endpoint": served} if served else {}))
    refused(error.value, "invalid", (f"shop/{label}", *told))
    assert find(targets, "replacing", lease_endpoint="shop/old").warnings == ()
    assert find(targets, "not-there-yet", lease_endpoint="shop/new").missing == ("not-there-yet",)
    assert find(targets, "of-other", lease_endpoint="shop/old") is None


def test_endpoint_with_a_misspelled_label_is_refused_if_a_leaderlease_replaces_its_lease(targets: Targets) -> None:
    put(targets.cache, LEADER_LEASE, "replacing", "shop", replaces="shop/old", leaseDuration="16s")
    with pytest.raises(ConfigError) as error:
        find(targets, "replacing-2", lease_endpoint="shop/old")
    refused(error.value, "invalid", ("shop/replacing-2", "shop/old", "leaderlease.dev/inject: replacing"))


def test_endpoint_is_warned_about_a_leaderlease_that_keeps_it_from_leading(targets: Targets) -> None:
    metadata = {"name": "replacing", "namespace": "shop", "uid": "1", "resourceVersion": "1"}
    status = {"conditions": [{"type": "Sealed", "reason": "PolicyMissing", "message": "needs 1.30"}]}
    targets.cache.put(LEADER_LEASE, {"metadata": metadata, "spec": {"replaces": "shop/old"}, "status": status})
    sealing, duration = find(targets, "replacing", lease_endpoint="shop/old").warnings
    assert "needs 1.30" in sealing
    assert "default leaseDuration 3s" in duration

    status = {"conditions": [{"type": "Sealed", "reason": "DurationTooShort", "message": "at least 16s"}]}
    metadata = metadata | {"resourceVersion": "2"}
    targets.cache.put(LEADER_LEASE, {"metadata": metadata, "spec": {"replaces": "shop/old"}, "status": status})
    (duration,) = find(targets, "replacing", lease_endpoint="shop/old").warnings
    assert "at least 16s" in duration


def test_pod_without_sidecar_is_refused_for_a_lease_that_needs_an_endpoint(targets: Targets) -> None:
    put(targets.cache, LEADER_LEASE, "replacing", "shop", replaces="shop/old")
    with pytest.raises(ConfigError, match=r"leaderlease\.dev/sidecar with leaderlease\.dev/lease-endpoint"):
        find(targets, "replacing", sidecar="false")


def test_existing_set_needs_no_annotation_but_a_wrong_one_is_refused(targets: Targets) -> None:
    put(targets.cache, LEADER_LEASE, "jobs", "shop", keys=True)
    assert find(targets, "of-default.jobs", shards="later").sets == {"jobs": "locks", "later": "shards"}
    for name, right in (("jobs", "locks"), ("of-default", "lease")):
        with pytest.raises(ConfigError) as error:
            find(targets, name, shards=name)
        refused(error.value, "invalid", (repr(name), f"leaderlease.dev/{right}", "leaderlease.dev/shards"))


def test_quorum_is_asked_only_about_names_that_may_be_sets_or_have_no_leaderlease(targets: Targets) -> None:
    put(targets.cache, LEADER_LEASE, "queues", "shop", shards=4)
    put(targets.cache, LEADER_LEASE, "former", "shop")
    targets.watchers["default"].declared = {"shop/former": Spec(3_000, shards=4), "shop/of-default": Spec(3_000)}
    metadata = {"name": "stalled", "namespace": "shop", "uid": "1", "resourceVersion": "1"}
    targets.cache.put(LEADER_LEASE, {"metadata": metadata, "spec": {}, "status": {"cause": "SetMismatch"}})
    assert find(targets, "of-default.queues.former.stalled.none").doubtful == ("queues", "former", "stalled", "none")
