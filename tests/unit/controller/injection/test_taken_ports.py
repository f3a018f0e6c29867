"""Injection into pods whose application uses one of the sidecar's ports, as Spark's UI does."""

from typing import Any

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.errors import ConfigError
from support.pods import INJECTION, Pod, flags, make, variables


def probed(probe: Any, ports: Any = (), **annotations: str) -> Pod:
    """Return an injected pod whose application has this probe and declares these ports."""
    app = {"name": "app", "readinessProbe": probe, "ports": [{"containerPort": port} for port in ports]}
    return inject(make("billing", {"containers": [app]}, **annotations), INJECTION)


def outcome(pod: Pod) -> tuple[str, str, str]:
    """Return the sidecar's two listen addresses and any warning from the injection."""
    warning = pod["metadata"]["annotations"].get("leaderlease.dev/warning", "")
    return flags(pod)["--listen"][0], flags(pod)["--listen-pod"][0], warning


@pytest.mark.parametrize(("port", "key"), [(4040, "port"), (4041, "pod-port")])
def test_conflicting_container_port_is_rejected_unless_sidecar_port_is_changed(port: int, key: str) -> None:
    with pytest.raises(ConfigError, match=f"annotation leaderlease.dev/{key}: .*{port}"):
        probed(None, [port])
    assert outcome(probed(None, [port], port="5050")) == ("127.0.0.1:5050", ":5051", "")


def test_container_probe_on_the_localhost_port_of_the_sidecar_causes_a_warning() -> None:
    """An application can listen on its pod IP and still hard-code ``localhost:4040`` as the sidecar's address."""
    pod = probed({"tcpSocket": {"port": 4040}})
    local, public, warning = outcome(pod)
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "leaderlease.dev/port" in warning
    assert {"name": "LEADERLEASE_URL", "value": "http://127.0.0.1:4040"} in pod["spec"]["containers"][0]["env"]


def test_application_can_use_port_4040_if_the_sidecar_is_moved_to_another_port() -> None:
    pod = probed({"tcpSocket": {"port": 4040}}, port="5050")
    assert outcome(pod) == ("127.0.0.1:5050", ":5051", "")
    assert variables(pod)["LEADERLEASE_APP_PORT"] == "4040"


@pytest.mark.parametrize(
    "probe",
    [
        {"grpc": {"port": 4041}},
        {"httpGet": {"port": 4041, "path": "/jobs"}},
        {"httpGet": {"port": 4041, "scheme": "HTTPS"}},
    ],
)
def test_container_probe_that_the_sidecar_cannot_answer_causes_a_warning(probe: Any) -> None:
    local, public, warning = outcome(probed(probe))
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "cannot answer" in warning
    assert "leaderlease.dev/pod-port" in warning


@pytest.mark.parametrize("path", ["/leader", "leader?lease=billing", "/v1/leases/billing"])
def test_container_probe_of_the_leader_endpoint_causes_no_warning(path: str) -> None:
    assert outcome(probed({"httpGet": {"port": 4041, "path": path}})) == ("127.0.0.1:4040", ":4041", "")


@pytest.mark.parametrize("probe", [{"tcpSocket": {"port": 4041}}, {"httpGet": {"port": 4041, "path": "/readyz"}}])
def test_container_probe_that_may_reach_the_sidecar_by_mistake_causes_a_warning(probe: Any) -> None:
    local, public, warning = outcome(probed(probe))
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "leaderlease.dev/pod-port" in warning
    assert outcome(probed(probe, pod_port="4041"))[2] == ""


def test_explicit_port_annotation_suppresses_conflict_warning() -> None:
    assert outcome(probed({"tcpSocket": {"port": 4040}}, port="4040")) == ("127.0.0.1:4040", ":4041", "")
