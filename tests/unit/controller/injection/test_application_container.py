"""Tests for identifying a pod's application container."""

import pytest

from leaderlease.controller.kube.pods import application_container
from leaderlease.controller.kube.resource import ANNOTATION_DEFAULT_CONTAINER


@pytest.mark.parametrize(
    ("names", "default", "expected"),
    [
        ("app logs", None, "app"),
        ("logs app", "app", "app"),
        ("app logs", "gone", "app"),
        ("linkerd-proxy app logs", None, "app"),
        ("istio-proxy leaderlease app", "leaderlease", "app"),
        ("istio-proxy", None, ""),
        ("", None, ""),
    ],
)
def test_application_is_default_container_or_first_non_proxy_container(
    names: str, default: str | None, expected: str
) -> None:
    metadata = {"annotations": {ANNOTATION_DEFAULT_CONTAINER: default}} if default else {}
    pod = {"metadata": metadata, "spec": {"containers": [{"name": name} for name in names.split()]}}
    assert application_container(pod) == expected
