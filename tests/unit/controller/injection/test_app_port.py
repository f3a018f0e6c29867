"""How injection chooses the application port that the sidecar watches, from a probe or an annotation."""

import json
from typing import Any

import pytest

from leaderlease.controller.injection.inject import inject
from support.pods import INJECTION, Pod, make, variables

PORTS = [{"name": "http", "containerPort": 8080}]
REWRITTEN = "/app-health/app/readyz"


def http(port: Any, **more: str) -> dict[str, Any]:
    """Return an HTTP probe."""
    return {"httpGet": {"port": port, **more}}


def watched(*containers: Pod, spec: Any = None, **annotations: str) -> str | None:
    """Return the application port that the sidecar watches in a pod with the given spec."""
    pod = make("billing", {"containers": list(containers), **(spec or {})}, **annotations)
    return variables(inject(pod, INJECTION)).get("LEADERLEASE_APP_PORT")


@pytest.mark.parametrize(
    ("probes", "port"),
    [
        ({}, None),
        ({"readinessProbe": http(81)}, "81"),
        ({"readinessProbe": http("http")}, "8080"),
        ({"livenessProbe": {"tcpSocket": {"port": "http"}}}, "8080"),
        ({"startupProbe": {"grpc": {"port": 83}}}, "83"),
        ({"startupProbe": http(83), "livenessProbe": http(82), "readinessProbe": http(81)}, "81"),
        ({"startupProbe": http(83), "livenessProbe": http(82), "readinessProbe": {"exec": {}}}, "82"),
        ({"readinessProbe": http(81, host="db.example")}, None),
        ({"readinessProbe": http(81, host="127.0.0.1")}, None),
        ({"readinessProbe": http(4041, path="/leader")}, None),
        ({"readinessProbe": http(4041, path="/leader"), "livenessProbe": http(82)}, "82"),
        ({"readinessProbe": http(81, path=REWRITTEN)}, "81"),
    ],
)
def test_app_port_defaults_to_the_port_that_kubernetes_probes(probes: Pod, port: str | None) -> None:
    assert watched({"name": "app", "ports": PORTS, **probes}) == port


@pytest.mark.parametrize("probe", ["text", [], {"httpGet": 1}, http("gone"), http(0), http(True), http([]), http(None)])
def test_malformed_probe_is_ignored(probe: Any) -> None:
    assert watched({"name": "app", "readinessProbe": probe}) is None


def test_custom_sidecar_port_is_not_used_as_application_port() -> None:
    assert watched({"name": "app", "readinessProbe": http(5051, path="/leader")}, port="5050") is None


def test_log_shipper_port_is_ignored_when_pod_has_an_application_container() -> None:
    shipper = {"name": "fluent-bit", "ports": [{"containerPort": 2020}], "readinessProbe": http(2020)}
    assert watched({"name": "app"}, shipper) is None
    assert watched({"name": "app", "readinessProbe": http(2020)}, shipper) is None
    assert watched({"name": "app"}, spec={"initContainers": [{**shipper, "restartPolicy": "Always"}]}) is None
    assert watched(shipper, {"name": "app"}) is None
    assert watched(shipper) == "2020"


def test_default_container_annotation_selects_the_application() -> None:
    containers = [{"name": "logs", "readinessProbe": http(2020)}, {"name": "app", "readinessProbe": http(81)}]
    pod = make("billing", {"containers": containers})
    pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] = "app"
    assert variables(inject(pod, INJECTION))["LEADERLEASE_APP_PORT"] == "81"


@pytest.mark.parametrize("is_native", [False, True])
@pytest.mark.parametrize(
    ("originals", "port"),
    [
        (json.dumps({REWRITTEN: {"tcpSocket": {"port": 81}}}), "81"),
        (json.dumps({REWRITTEN: http(4041, path="/leader")}), None),
        ("{}", None),
        ("{", None),
    ],
)
def test_original_port_is_used_when_istio_rewrote_the_probe(originals: str, port: str | None, is_native: bool) -> None:
    env = [{"name": "ISTIO_KUBE_APP_PROBERS", "value": originals}]
    proxy = {"name": "istio-proxy", "env": env, "readinessProbe": http(15021)}
    app = {"name": "app", "readinessProbe": http(15020, path=REWRITTEN)}
    assert (watched(app, spec={"initContainers": [proxy]}) if is_native else watched(proxy, app)) == port


def test_host_network_pod_has_no_default_application_port() -> None:
    app, spec = {"name": "app", "readinessProbe": http(81)}, {"hostNetwork": True}
    assert watched(app, spec=spec, host_network="true") is None
    assert watched(app, spec=spec, host_network="true", app_port="81") == "81"


@pytest.mark.parametrize(("text", "port"), [("9090", "9090"), ("http", "8080"), ("none", None), (" None", None)])
def test_app_port_annotation_overrides_probe_port(text: str, port: str | None) -> None:
    assert watched({"name": "app", "ports": PORTS, "readinessProbe": http(81)}, app_port=text) == port
