"""The kubelet's probes of the sidecar must bypass Istio's proxy, which may demand mutual TLS."""

import copy

import pytest

from leaderlease.controller.injection.inject import inject
from support.pods import INJECTION, make, sidecar

EXCLUDED = "traffic.sidecar.istio.io/excludeInboundPorts"


@pytest.mark.parametrize("name", ["istio-init", "istio-validation"])
@pytest.mark.parametrize(
    ("before", "after"), [(None, "5051"), ("", "5051"), ("15020,50510", "15020,50510,5051"), ("80, 5051", "80, 5051")]
)
def test_sidecar_port_bypasses_an_istio_proxy_that_was_injected_first(
    name: str, before: str | None, after: str
) -> None:
    """The proxy's arguments must be edited, because Istio has already generated them from its exclusion annotation.

    After Istio's injection, only its CNI plugin reads the annotation.
    """
    init = {"name": name, "args": ["istio-iptables", "-b", "*", "-d", "15090,15021", "--log_output_level=default:info"]}
    pod = make("billing", {"initContainers": [init, {"name": "istio-proxy"}]}, port="5050")
    pod["metadata"]["annotations"] |= {} if before is None else {EXCLUDED: before}
    unchanged = copy.deepcopy(pod)
    found = inject(pod, INJECTION)
    assert found["metadata"]["annotations"][EXCLUDED] == after
    assert found["spec"]["initContainers"][1]["args"][3:5] == ["-d", "15090,15021,5051"]
    assert pod == unchanged


def test_sidecar_port_is_appended_to_existing_istio_exclusion_annotation() -> None:
    pod = make()
    pod["metadata"]["annotations"][EXCLUDED] = "9090"
    assert inject(pod, INJECTION)["metadata"]["annotations"][EXCLUDED] == "9090,4041"


def test_pod_without_istio_gets_no_exclusion_annotation() -> None:
    """The annotation would override the mesh-wide exclusions. If Istio injects later, it rewrites the probes."""
    assert EXCLUDED not in inject(make(), INJECTION)["metadata"]["annotations"]


@pytest.mark.parametrize("annotations", [{}, {"image": "mine:1"}, {"lease_endpoint": "a/b", "pass_through": "false"}])
def test_start_hook_does_not_need_a_proxy_that_starts_after_it(annotations: dict[str, str]) -> None:
    """A mesh sends the kubelet's requests to its proxy, and no ordinary container starts before this hook ends."""
    assert sidecar(inject(make(**annotations), INJECTION))["lifecycle"]["postStart"].keys() == {"exec"}
    assert "exec" in sidecar(inject(make(**annotations, resources_limits_cpu="50m"), INJECTION))["startupProbe"]
