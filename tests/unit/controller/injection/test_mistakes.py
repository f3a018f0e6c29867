"""Warnings about settings that are valid, but probably not what the pod's owner meant."""

import pytest

from leaderlease.controller.injection.parameters import read_parameters
from support.pods import make

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


def test_app_port_annotation_that_names_an_undeclared_port_produces_a_warning() -> None:
    [warning] = read_parameters(make(app_port="8081", drain="tcp:8081")).warnings
    assert all(words in warning for words in ("leaderlease.dev/app-port", "8081", "8080"))


@pytest.mark.parametrize("port", ["4040", "4041"])
def test_drain_annotation_that_names_a_sidecar_port_produces_warning(port: str) -> None:
    [warning] = read_parameters(make(drain=f"tcp:{port}")).warnings
    assert f"leaderlease.dev/drain: {port} is a port of the sidecar" in warning


@pytest.mark.parametrize(
    "app",
    [
        {"ports": [{"containerPort": 8081}]},
        {"ports": [{"containerPort": 8080}], "livenessProbe": {"tcpSocket": {"port": 8081}}},
        {},
    ],
    ids=["declared", "probed", "no port is named"],
)
def test_plausible_application_port_produces_no_warning(app: dict[str, object]) -> None:
    pod = make("billing", {"containers": [{"name": "app", **app}]}, drain="tcp:8081", app_port="8081")
    assert read_parameters(pod).warnings == ()


def test_nonexistent_default_container_produces_warning() -> None:
    pod = make("billing", {"containers": [{"name": "logs"}, {"name": "app"}]})
    for name in ("app", "leaderlease"):
        pod["metadata"]["annotations"][DEFAULT_CONTAINER] = name
        assert read_parameters(pod).warnings == ()
    pod["metadata"]["annotations"][DEFAULT_CONTAINER] = "ap"
    [warning] = read_parameters(pod).warnings
    assert all(words in warning for words in (DEFAULT_CONTAINER, "'ap'", "'logs'"))
