"""An application that uses a port of the sidecar, as Spark's UI does."""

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
    """Return the two addresses of the sidecar, and the warning."""
    warning = pod["metadata"]["annotations"].get("leaderlease.dev/warning", "")
    return flags(pod)["--listen"][0], flags(pod)["--listen-pod"][0], warning


@pytest.mark.parametrize(("port", "key"), [(4040, "port"), (4041, "pod-port")])
def test_declared_port_is_refused_until_the_annotation_is_set(port: int, key: str) -> None:
    with pytest.raises(ConfigError, match=f"annotation leaderlease.dev/{key}: .*{port}"):
        probed(None, [port])
    assert outcome(probed(None, [port], port="5050")) == ("127.0.0.1:5050", ":5051", "")


def test_local_api_makes_way_for_a_probed_port() -> None:
    """The kubelet cannot reach the local API, so the probe is meant for the application."""
    pod = probed({"tcpSocket": {"port": 4040}}, [14040])
    local, public, warning = outcome(pod)
    assert (local, public) == ("127.0.0.1:14041", ":4041")
    assert "leaderlease.dev/port" in warning
    assert {"name": "LEADERLEASE_URL", "value": f"http://{local}"} in pod["spec"]["containers"][0]["env"]
    assert variables(pod)["LEADERLEASE_APP_PORT"] == "4040"


@pytest.mark.parametrize(
    "probe",
    [
        {"grpc": {"port": 4041}},
        {"httpGet": {"port": 4041, "path": "/jobs"}},
        {"httpGet": {"port": 4041, "scheme": "HTTPS"}},
    ],
)
def test_pod_port_makes_way_for_a_probe_that_the_sidecar_cannot_answer(probe: Any) -> None:
    local, public, warning = outcome(probed(probe))
    assert (local, public) == ("127.0.0.1:4040", ":14040")
    assert "leaderlease.dev/pod-port" in warning


@pytest.mark.parametrize("path", ["/leader", "leader?lease=billing", "/v1/leases/billing"])
def test_pod_that_is_ready_only_as_leader_keeps_the_ports(path: str) -> None:
    assert outcome(probed({"httpGet": {"port": 4041, "path": path}})) == ("127.0.0.1:4040", ":4041", "")


@pytest.mark.parametrize("probe", [{"tcpSocket": {"port": 4041}}, {"httpGet": {"port": 4041, "path": "/readyz"}}])
def test_probe_that_may_be_meant_for_the_sidecar_keeps_the_ports(probe: Any) -> None:
    local, public, warning = outcome(probed(probe))
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "leaderlease.dev/pod-port" in warning
    assert outcome(probed(probe, pod_port="4041"))[2] == ""


def test_port_of_an_annotation_never_moves() -> None:
    """An application can listen on the pod's address while the sidecar has the same port on 127.0.0.1."""
    assert outcome(probed({"tcpSocket": {"port": 4040}}, port="4040")) == ("127.0.0.1:4040", ":4041", "")
