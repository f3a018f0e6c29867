"""Injection without a sidecar, and what the rest of the operator makes of such a pod."""

from typing import Any

import pytest

from leaderlease.controller.demand import pods_without_leader
from leaderlease.controller.injection.eviction_plan import is_missed
from leaderlease.controller.injection.inject import PATH_IDENTITY, inject, stand_by
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.kube.pods import pod_of, sidecar_state
from leaderlease.controller.kube.resource import LEADER_LEASE, POD
from leaderlease.controller.pki.ca_bundle import plan_ca_bundle
from leaderlease.errors import ConfigError
from support.controller import empty_cache
from support.pods import CA, INJECTION, Pod, make
from support.refusals import names

STORED = {"namespace": "shop", "name": "billing", "uid": "uid", "resourceVersion": "1"}


def injected(label: str = "billing", spec: Any = None, /, **annotations: str) -> Pod:
    return inject(make(label, spec, sidecar="false", **annotations), INJECTION)


def stored(pod: Pod) -> Pod:
    return {**pod, "metadata": pod["metadata"] | STORED}


def test_own_variables_win_and_none_overrides_a_setting_from_env_from() -> None:
    own = {"name": "POD_NAME", "value": "mine"}
    [app] = injected("billing", {"containers": [{"name": "app", "env": [own]}]})["spec"]["containers"]
    assert [one["name"] for one in app["env"]] == ["LEADERLEASE_POD_DIR", "POD_NAMESPACE", "POD_UID", "POD_NAME"]
    assert app["env"][-1] == own


def test_init_containers_get_the_directory_but_a_mesh_does_not() -> None:
    pod = injected("billing", {"initContainers": [{"name": "istio-proxy"}, {"name": "migrate"}]})
    assert ["volumeMounts" in one for one in pod["spec"]["initContainers"]] == [False, True]


@pytest.mark.parametrize(("label", "more", "has_default"), [("a", "", True), ("a.b", "", False), ("a", "b", False)])
def test_only_a_single_lease_is_the_default_of_run(label: str, more: str, has_default: bool) -> None:
    [volume] = injected(label, lease=more)["spec"]["volumes"]
    files = [one["path"] for one in volume["projected"]["sources"][-1]["downwardAPI"]["items"]]
    assert ("lease" in files) == has_default


@pytest.mark.parametrize("kept", [(), ("labels",), ("annotations",), ("labels", "annotations")], ids=str)
def test_second_call_and_copy_change_nothing(kept: tuple[str, ...]) -> None:
    pod = injected()
    pod["metadata"] = {part: pod["metadata"][part] for part in kept}
    assert stand_by(inject(pod, INJECTION)) == pod


def test_label_false_gets_nothing_and_annotation_true_gets_a_sidecar() -> None:
    assert injected("false") == make("false", sidecar="false")
    assert inject(make(sidecar="true"), INJECTION)["spec"] == inject(make(), INJECTION)["spec"]


@pytest.mark.parametrize(
    ("spec", "warns"),
    [
        ({"os": {"name": "windows"}}, False),
        ({"hostNetwork": True}, True),
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}, False),
        ({"containers": [{"name": "app", "ports": [{"containerPort": 4040}]}]}, False),
        ({"volumes": [{"name": "leaderlease"}]}, False),
    ],
    ids=str,
)
def test_limits_of_a_sidecar_do_not_apply(spec: Any, warns: bool) -> None:
    pod = injected("billing", spec)
    assert sidecar_state(pod) == "direct"
    assert ("dnsPolicy" in pod_of(stored(pod)).warning) == warns


def test_defaults_for_sidecars_are_ignored() -> None:
    found = read_parameters(make(sidecar="false"), {"image": "other", "token-seconds": "600"})
    assert (found.image, found.token_seconds) == ("", 600)


@pytest.mark.parametrize(
    ("spec", "annotations", "named"),
    [
        ({}, {"lease_endpoint": "shop/a"}, ("dev/sidecar", "dev/lease-endpoint")),
        ({}, {"health_http": "80/", "drain": "health"}, ("dev/sidecar", "dev/health-http", "dev/drain")),
        ({}, {"sidecar": "sdk"}, ("dev/sidecar", "'sdk'", "false")),
        ({"containers": [{"name": "leaderlease"}]}, {}, ("container 'leaderlease'", "dev/sidecar")),
        ({"volumes": [{"name": "leaderlease-identity", "projected": {"sources": 1}}]}, {}, ("leaderlease-identity",)),
        ({"containers": [{"name": "app", "volumeMounts": [{"mountPath": PATH_IDENTITY}]}]}, {}, (PATH_IDENTITY,)),
    ],
)
def test_conflict_is_refused_by_name(spec: Any, annotations: dict[str, str], named: tuple[str, ...]) -> None:
    with pytest.raises(ConfigError) as error:
        inject(make("billing", spec, **{"sidecar": "false", **annotations}), INJECTION)
    names(str(error.value), *named)


def test_only_a_pod_without_the_directory_has_missed_injection() -> None:
    assert not is_missed(pod_of(stored(injected())))
    assert is_missed(pod_of(stored(make(sidecar="false", status="injected"))))


def test_pod_gets_a_new_ca() -> None:
    assert plan_ca_bundle(pod_of(stored(injected())), CA.replace("abc", "new"), is_ours=True)


def test_deleted_pod_is_left_to_release_its_lease_itself() -> None:
    assert pod_of(stored(injected())).drains


@pytest.mark.parametrize(("ready_when", "count"), [("LeaderElected", 1), ("Declared", None)])
def test_idle_pod_counts_for_the_alert_only_if_the_lease_needs_a_leader(ready_when: str, count: int | None) -> None:
    cache = empty_cache()
    cache.put(LEADER_LEASE, {"metadata": dict(STORED), "spec": {"readyWhen": ready_when}})
    cache.put(POD, stored(injected()))
    assert pods_without_leader(cache, {}, "system").get(("shop", "billing")) == count
