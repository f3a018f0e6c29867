"""The API fields of a Kubernetes release, for validating objects without running that release.

The types come from the release's official client. To regenerate them, for example for 1.29:

    pip install --target client kubernetes==29.0.0
    PYTHONPATH=client:tests python -m support.kubernetes_fields > tests/kubernetes/chart/kubernetes-1.29.json
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

KINDS = (
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "CronJob",
    "CustomResourceDefinition",
    "Deployment",
    "Job",
    "MutatingWebhookConfiguration",
    "Namespace",
    "NetworkPolicy",
    "Pod",
    "PodDisruptionBudget",
    "ResourceQuota",
    "Role",
    "RoleBinding",
    "Secret",
    "Service",
    "ServiceAccount",
    "StatefulSet",
)
PLAIN = {"str": str, "int": int, "bool": bool, "float": (int, float)}

Types = dict[str, dict[str, str]]


def load(path: Path) -> Types:
    """Load the API types of a Kubernetes version, each as a mapping from field name to field type."""
    types: Types = json.loads(path.read_text())
    return types


def problems(types: Types, body: Any, kind: str, where: str = "") -> Iterator[str]:
    """Yield a message for each field in ``body`` that is unknown to this Kubernetes version or has the wrong type."""
    part = re.fullmatch(r"(?:list\[|dict\(str, )(.*)[\])]", kind)
    if body is None or kind == "object":
        return
    if part is not None:
        is_list = kind.startswith("list")
        if not isinstance(body, list if is_list else dict):
            yield f"{where}: {type(body).__name__}, not {kind}"
            return
        for key, value in enumerate(body) if is_list else body.items():
            yield from problems(types, value, part[1], f"{where}[{key}]")
    elif kind in types:
        for key, value in body.items():
            if key not in types[kind]:
                yield f"{where}.{key}: unknown"
            else:
                yield from problems(types, value, types[kind][key], f"{where}.{key}")
    elif kind in PLAIN and not isinstance(body, PLAIN[kind]):
        yield f"{where}: {type(body).__name__}, not {kind}"


def _write() -> None:
    from kubernetes.client import models

    found: Types = {}
    wanted = [f"V1{kind}" for kind in KINDS]
    while wanted:
        name = wanted.pop()
        model = getattr(models, name, None)
        if name in found or model is None:
            continue
        found[name] = {model.attribute_map[field]: kind for field, kind in model.openapi_types.items()}
        wanted += re.findall(r"V\w+", " ".join(found[name].values()))
    json.dump(found, sys.stdout, sort_keys=True, indent=0)


if __name__ == "__main__":
    _write()
