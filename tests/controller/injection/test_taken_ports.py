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


def test_probe_of_the_local_port_gets_a_warning_and_moves_nothing() -> None:
    """An application can listen on its pod's address, and have ``localhost:4040`` for the sidecar in its code."""
    pod = probed({"tcpSocket": {"port": 4040}})
    local, public, warning = outcome(pod)
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "leaderlease.dev/port" in warning
    assert {"name": "LEADERLEASE_URL", "value": "http://127.0.0.1:4040"} in pod["spec"]["containers"][0]["env"]


def test_probed_port_is_watched_when_the_annotation_has_moved_the_sidecar() -> None:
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
def test_probe_that_the_sidecar_cannot_answer_gets_a_warning_and_moves_nothing(probe: Any) -> None:
    local, public, warning = outcome(probed(probe))
    assert (local, public) == ("127.0.0.1:4040", ":4041")
    assert "cannot answer" in warning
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


def test_port_of_an_annotation_gets_no_warning() -> None:
    assert outcome(probed({"tcpSocket": {"port": 4040}}, port="4040")) == ("127.0.0.1:4040", ":4041", "")
