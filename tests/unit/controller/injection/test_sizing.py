"""Sizing the sidecar's resources from manifests that the API server has not defaulted or validated."""

import copy
from typing import Any

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.parameters import DEFAULT_RESOURCES, read_parameters
from leaderlease.controller.injection.sizing import Policies
from leaderlease.errors import ConfigError
from support.pods import INJECTION, make

LIMITS = {"limits": {"cpu": 0.2, "memory": "129e6"}}


def container(cpu: str, **more: str) -> dict[str, Any]:
    """Return a container that requests CPU."""
    return {"name": cpu, "resources": {"requests": {"cpu": cpu}}, **more}


@pytest.mark.parametrize(
    ("init", "left"),
    [
        ([], "10m"),
        ([container("97m")], "3m"),
        ([container("45m", restartPolicy="Always")], "5m"),
        ([container("20m", restartPolicy="Always"), container("78m")], "2m"),
    ],
)
def test_sidecar_request_is_reduced_to_fit_pod_level_limit(init: list[Any], left: str) -> None:
    spec = {"resources": {"limits": {"cpu": "100m"}}, "initContainers": init, "containers": [container("50m")]}
    assert read_parameters(make("billing", spec)).resources["requests"]["cpu"] == left


def test_sidecar_resource_request_is_rejected_if_it_exceeds_pod_level_resources() -> None:
    spec = {"resources": {"requests": {"cpu": "60m"}}, "containers": [container("50m")]}
    with pytest.raises(
        ConfigError, match=r"resources-requests-cpu .* sidecar.*spec.resources allows a request of at most 10m"
    ):
        read_parameters(make("billing", spec, resources_requests_cpu="20m"))


@pytest.mark.parametrize(
    ("whole", "advice"),
    [
        (None, "leaderlease.dev/resources-requests-cpu"),
        ({"requests": {"cpu": "210m", "memory": "200Mi"}}, "spec.resources.limits"),
        ({"limits": {"memory": "200Mi"}, "requests": {"memory": "200Mi"}}, "spec.resources.limits"),
    ],
)
def test_pod_that_is_guaranteed_by_the_limits_of_its_containers_gets_a_warning(whole: Any, advice: str) -> None:
    spec = {"resources": whole, "containers": [{"name": "app", "resources": LIMITS}]}
    [warning] = read_parameters(make("billing", spec)).warnings
    assert advice in warning


@pytest.mark.parametrize("annotations", [{}, {"lease_endpoint": "shop/lock", "pass_through": "false"}])
@pytest.mark.parametrize(
    ("whole", "app", "requests"),
    [
        ({"limits": {"cpu": 2, "memory": "4Gi"}}, {}, {"cpu": 2, "memory": "4Gi"}),
        ({"limits": {"memory": "1Pi"}}, {}, {"memory": "1Pi"}),
        ({"limits": {"cpu": 2, "memory": "4Gi"}, "requests": {"cpu": 1}}, {}, {"cpu": 1, "memory": "4Gi"}),
        ({"limits": {"cpu": 2, "memory": "4Gi"}}, {"requests": {"memory": "1Gi"}}, {"cpu": 2}),
        ({"limits": {"cpu": 2}}, {"limits": {"cpu": 1}}, None),
        ({"limits": {"cpu": 2}}, {"requests": {"cpu": "0"}}, None),
        ({"requests": {"cpu": 1}}, {}, {"cpu": 1}),
    ],
)
def test_pod_level_limit_stays_the_request_if_no_container_has_one(
    whole: Any, app: Any, requests: Any, annotations: dict[str, str]
) -> None:
    pod = make("billing", {"resources": whole, "containers": [{"name": "app", "resources": app}]}, **annotations)
    unchanged = copy.deepcopy(pod)
    found = inject(pod, INJECTION)
    assert found["spec"]["resources"] == whole | ({"requests": requests} if requests else {})
    assert "leaderlease.dev/warning" not in found["metadata"]["annotations"]
    assert pod == unchanged


def test_limit_range_overrides_installation_defaults() -> None:
    policies = Policies(({"spec": {"limits": [{"type": "Container", "max": {"cpu": "500m"}}]}},))
    assert read_parameters(make(), {"resources-limits-cpu": "1"}, policies).resources["limits"]["cpu"] == "500m"


@pytest.mark.parametrize("odd", ["text", [], {"limits": 1}, {"limits": {"cpu": [], "memory": "1e999999999"}}])
def test_malformed_resources_are_ignored(odd: Any) -> None:
    found = read_parameters(make("billing", {"resources": odd, "containers": [{"name": "app", "resources": odd}]}))
    assert (found.resources, found.warnings) == (DEFAULT_RESOURCES, ())


def limited(**item: Any) -> Policies:
    """Return a LimitRange for containers."""
    return Policies(({"spec": {"limits": [{"type": "Container", **item}]}},))


@pytest.mark.parametrize(
    ("policies", "cpu", "memory"),
    [
        (Policies(), "100m", "64Mi"),
        (limited(min={"cpu": "150m", "memory": "100Mi"}), "150m", "100Mi"),
        (limited(max={"cpu": "80m", "memory": "56Mi"}), "80m", "56Mi"),
    ],
)
def test_suggested_resources_for_guaranteed_pod_satisfy_limit_range(policies: Policies, cpu: str, memory: str) -> None:
    spec = {"containers": [{"name": "app", "resources": LIMITS}]}
    [warning] = read_parameters(make("billing", spec), policies=policies).warnings
    assert f"limits-cpu to {cpu}," in warning
    assert warning.endswith(f"limits-memory to {memory}")
    amounts = {"cpu": cpu, "memory": memory}
    advised = {f"resources_{kind}_{name}": amounts[name] for kind in ("requests", "limits") for name in amounts}
    assert read_parameters(make("billing", spec, **advised), policies=policies).warnings == ()


@pytest.mark.parametrize(
    ("most", "advice"), [("1", "limits-cpu to 100m"), ("60m", "limits-cpu to 60m"), ("20m", "allow it 100m")]
)
def test_warning_about_a_low_cpu_limit_takes_the_limit_range_into_account(most: str, advice: str) -> None:
    [warning] = read_parameters(make(), policies=limited(default={"cpu": "20m"}, max={"cpu": most})).warnings
    assert advice in warning
