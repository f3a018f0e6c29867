"""Builds pods as a Deployment would, and inspects the injected sidecar."""

from typing import Any

from leaderlease.controller.injection.inject import Injection

CA = "-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----\n"
INJECTION = Injection(image="agent:1", endpoints=("node-0.nodes:7400", "node-1.nodes:7400"), ca=CA)
Pod = dict[str, Any]


def make(label: str | None = "billing", spec: Any = None, /, **annotations: str) -> Pod:
    """Return a pod as a Deployment would create it. Underscores in annotation names become hyphens."""
    container = {"name": "app", "image": "app:1", "ports": [{"name": "http", "containerPort": 8080}]}
    return {
        "metadata": {
            "generateName": "billing-5d8f-",
            "labels": {"app": "billing", **({"leaderlease.dev/inject": label} if label is not None else {})},
            "annotations": {f"leaderlease.dev/{key.replace('_', '-')}": text for key, text in annotations.items()},
        },
        "spec": {"containers": [container], **(spec or {})},
    }


def sidecar(pod: Pod) -> dict[str, Any]:
    """Return the pod's sidecar, which is its first init container."""
    found: dict[str, Any] = pod["spec"]["initContainers"][0]
    return found


def flags(pod: Pod) -> dict[str, list[str]]:
    """Return the sidecar's command-line arguments, keyed by flag."""
    first, *rest = sidecar(pod)["args"]
    assert first == "sidecar"
    found: dict[str, list[str]] = {}
    for flag, value in zip(rest[::2], rest[1::2], strict=True):
        found.setdefault(flag, []).append(value)
    return found


def variables(pod: Pod) -> dict[str, str]:
    """Return the sidecar's environment variables, each mapped to its value or its downward API field."""
    return {one["name"]: one.get("value") or one["valueFrom"]["fieldRef"]["fieldPath"] for one in sidecar(pod)["env"]}
