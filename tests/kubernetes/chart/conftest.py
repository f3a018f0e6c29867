"""An API server with the LeaderLease CRDs and the third-party CRDs that the chart can use."""

from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from support import certmanager
from support.apiserver import ApiServer, binary
from support.helm import NAMESPACE, ROOT, helm, kubectl
from support.prerequisites import require

__all__ = ["api", "helm"]

OTHERS = (
    ("cert-manager.io", "Certificate"),
    ("cert-manager.io", "Issuer"),
    ("monitoring.coreos.com", "PodMonitor"),
    ("monitoring.coreos.com", "ServiceMonitor"),
    ("monitoring.coreos.com", "PrometheusRule"),
)


def _others(one: tuple[str, str]) -> dict[str, Any]:
    group, kind = one
    plural = f"{kind.lower()}s"
    any_fields = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    schema = certmanager.schema(kind) if kind in certmanager.SPECS else any_fields
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


@pytest.fixture(scope="session")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """A real API server with the LeaderLease CRDs and stand-ins for the third-party CRDs."""
    missing = [name for name in ("kube-apiserver", "etcd", "kubectl") if binary(name) is None]
    require(not missing, f"no {' and no '.join(missing)}")
    server = ApiServer(tmp_path_factory.mktemp("apiserver"))
    try:
        server.start()
        kubectl(server, "apply", "--validate=warn", "-f", str(ROOT / "manifests" / "crd"))
        kubectl(server, "apply", "-f", "-", stdin=yaml.safe_dump_all(map(_others, OTHERS)))
        for name in (NAMESPACE, "shop", "billing"):
            kubectl(server, "create", "namespace", name)
        kubectl(server, "wait", "--for=condition=Established", "crd", "--all", "--timeout=60s")
        yield server
    finally:
        server.stop()
