"""A runner for the Helm binary on PATH, and the sets of values with which the chart is tested.

A test directory that needs Helm imports the fixture into its ``conftest.py``.
"""

import json
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from support.apiserver import ApiServer, binary
from support.prerequisites import require

ROOT = Path(__file__).parents[2]
CHART = ROOT / "charts" / "leaderlease"
PRODUCTION = CHART / "values-production.yaml"
NAMESPACE = "leaderlease-system"
KUBE_VERSION = "1.37.0"

_CONTAINER = {
    "image": "example.com/tool:1",
    "securityContext": yaml.safe_load((CHART / "values.yaml").read_text())["containerSecurityContext"],
    "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
}
EXTRAS: dict[str, Any] = {
    "extraArgs": ["--log-level", "warning"],
    "extraEnv": [{"name": "LEADERLEASE_LOG_LEVEL", "value": "debug"}, {"name": "SIZE", "value": 10_000_000}],
    "extraEnvFrom": [{"secretRef": {"name": "mine"}}],
    "extraVolumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}],
    "extraVolumeMounts": [{"name": "shared", "mountPath": "/tmp/shared"}],
    "extraContainers": [{**_CONTAINER, "name": "exporter", "ports": [{"name": "exporter", "containerPort": 9100}]}],
    "extraInitContainers": [{**_CONTAINER, "name": "prepare"}],
    "extraIngress": [{"ports": [{"port": "exporter"}]}],
    "extraEgress": [{"ports": [{"port": 4317}]}],
    "topologySpreadConstraints": [
        {"maxSkew": 2, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "ScheduleAnyway"}
    ],
    "dnsConfig": {"options": [{"name": "ndots", "value": 4}]},
    "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["proxy.example.com"]}],
}
"""Additions that are valid under both ``node`` and ``operator``."""

VALUES: Mapping[str, dict[str, Any]] = {
    "defaults": {},
    "production": yaml.safe_load(PRODUCTION.read_text()),
    "one node": {"node": {"replicas": 1}},
    "seven nodes": {"node": {"replicas": 7, "podDisruptionBudget": {"minAvailable": 5}}},
    "nodes only": {"operator": {"replicas": 0}},
    "one operator": {"operator": {"replicas": 1}},
    "two namespaces": {"operator": {"watchNamespaces": ["shop", "billing"]}},
    "replaced Leases": {
        "operator": {"watchNamespaces": ["shop"]},
        "leaseEndpoint": {"allow": [{"leaderLease": "shop/web", "lease": "billing/web.example.com"}]},
    },
    "no disks": {"node": {"persistence": {"enabled": False}}},
    "root disks": {"node": {"persistence": {"fixOwner": True, "size": "10Gi", "storageClassName": "fast"}}},
    "claims go": {"node": {"persistence": {"retention": {"whenDeleted": "Delete", "whenScaled": "Delete"}}}},
    "canary": {"node": {"updateStrategy": {"partition": 2}, "minReadySeconds": 0, "preStopSleepSeconds": 0}},
    "on delete": {"node": {"updateStrategy": {"type": "OnDelete"}}},
    "job certificates": {"tls": {"mode": "job"}},
    "cert-manager": {"tls": {"mode": "certManager"}},
    "cert-manager of others": {"tls": {"mode": "certManager", "certManager": {"issuerRef": {"name": "corporate"}}}},
    "own certificates": {
        "tls": {
            "mode": "existingSecret",
            "existingSecret": {"node": "n", "operator": "o", "webhook": "w", "webhookCABundle": "PEM"},
        }
    },
    "no webhook": {"webhook": {"enabled": False}},
    "strict webhook": {"webhook": {"failurePolicy": "Fail", "namespaceSelector": {"matchLabels": {"team": "a"}}}},
    "egress": {
        "networkPolicy": {
            "egress": True,
            "clientsFrom": [{"namespaceSelector": {"matchLabels": {"leases": "yes"}}}],
            "metricsFrom": [{"namespaceSelector": {"matchLabels": {"name": "monitoring"}}}],
        }
    },
    "no policies": {"networkPolicy": {"enabled": False}, "rbac": {"create": False}, "tests": {"enabled": False}},
    "pod monitors": {
        "metrics": {
            "podMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
            "prometheusRule": {"enabled": True},
            "dashboard": {"enabled": True, "annotations": {"folder": "Leases"}},
        }
    },
    "service monitor": {"metrics": {"serviceMonitor": {"enabled": True}, "podMonitor": {"sidecars": False}}},
    "everything told": {
        "commonLabels": {"team": "platform"},
        "fullnameOverride": "elections",
        "images": {
            "agent": {"repository": "registry.example/agent", "digest": f"sha256:{'a' * 64}"},
            "operator": {"tag": "1.2.3"},
            "pullSecrets": [{"name": "pull"}],
        },
        "quorum": {"name": "main", "bootstrap": False, "clusterUID": "11111111-2222-4333-8444-555555555555"},
        "node": {
            "priorityClassName": "system-cluster-critical",
            "nodeSelector": {"disk": "ssd"},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}],
            "topologySpread": {"host": "DoNotSchedule", "zone": ""},
            "podLabels": {"tier": "quorum"},
            "podAnnotations": {"note": "x"},
            "service": {"annotations": {"note": "y"}},
        },
        "operator": {"affinity": {"nodeAffinity": {}}, "resources": {}, "logLevel": "debug"},
    },
    "labels of ours": {
        "commonLabels": {"app.kubernetes.io/name": "mine", "app.kubernetes.io/component": "all", "team": "a"},
        "node": {
            "podLabels": {"app.kubernetes.io/component": "x", "team": "b", "tier": "c"},
            "podAnnotations": {"kubectl.kubernetes.io/default-container": "x"},
            "nodeSelector": {"pool": 5, "zone": 1234567, "spot": True},
        },
        "operator": {
            "podLabels": {"app.kubernetes.io/instance": "x"},
            "podAnnotations": {"leaderlease.dev/config": "x"},
        },
        "metrics": {
            "podMonitor": {"enabled": True, "labels": {"app.kubernetes.io/name": "x"}},
            "prometheusRule": {"enabled": True, "labels": {"team": "x"}},
            "dashboard": {"enabled": True, "labels": {"team": "x"}},
        },
    },
    "extras": {"node": EXTRAS, "operator": EXTRAS, "networkPolicy": {"egress": True}, "logFormat": "json"},
    "host network": {"operator": {"hostNetwork": True}, "webhook": {"port": 10250}},
    "IPv6": {"node": {"listenAddress": "::"}, "operator": {"listenAddress": "[::]"}},
    "open, without definitions": {"auth": {"mode": "open"}, "crds": {"enabled": False}},
    "definitions go": {"crds": {"keep": False}},
    "a long name": {"fullnameOverride": "a-name-that-somebody-chose-who-does-not-like-short-names"},
}
"""Sets of chart values by title. Each must render, and a real API server must accept the result."""


class _Strict(yaml.SafeLoader):
    """A YAML loader that rejects duplicate keys, like the API server's strict validation."""

    def construct_mapping(self, node: Any, deep: bool = False) -> dict[Any, Any]:
        """Build a dict, and fail on duplicate keys."""
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]  # type: ignore[no-untyped-call]
        twice = {key for key in keys if keys.count(key) > 1}
        assert not twice, f"{twice} twice{node.start_mark}"
        return super().construct_mapping(node, deep)


def read(text: str) -> list[dict[str, Any]]:
    """Parse rendered YAML into objects."""
    return [one for one in yaml.load_all(text, _Strict) if one]


class Helm:
    """Runs Helm commands against the LeaderLease chart."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._rendered: dict[str, list[dict[str, Any]]] = {}

    def run(self, *arguments: str, values: Mapping[str, Any] | None = None) -> subprocess.CompletedProcess[str]:
        """Run Helm and wait for it to exit."""
        path = self._home / "values.json"
        path.write_text(json.dumps(values or {}))
        return self._run(*arguments, "--values", str(path))

    def _run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        # Give Helm separate directories, so that it does not read or write the user's files.
        environ = {
            "PATH": "",
            "HOME": str(self._home),
            "HELM_CACHE_HOME": str(self._home),
            "HELM_CONFIG_HOME": str(self._home),
        }
        command = [str(shutil.which("helm")), *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, env=environ)

    def upgrade(self, api: ApiServer, name: str, namespace: str, values: Mapping[str, Any]) -> str:
        """Install or upgrade a Helm release on an API server, and return Helm's output. No pods are started."""
        where = ("--namespace", namespace, "--kubeconfig", str(api.kubeconfig))
        found = self.run("upgrade", "--install", name, str(CHART), *where, values=values)
        assert found.returncode == 0, found.stderr
        return found.stdout

    def manifest(self, api: ApiServer, name: str, namespace: str) -> str:
        """Return the objects of a Helm release, as YAML."""
        found = self._run("get", "manifest", name, "--namespace", namespace, "--kubeconfig", str(api.kubeconfig))
        assert found.returncode == 0, found.stderr
        return found.stdout

    def uninstall(self, api: ApiServer, name: str, namespace: str) -> None:
        """Uninstall a Helm release from an API server."""
        found = self._run("uninstall", name, "--namespace", namespace, "--kubeconfig", str(api.kubeconfig))
        assert found.returncode == 0, found.stderr

    def _template(
        self, values: Mapping[str, Any], *options: str, release: str = "leaderlease"
    ) -> subprocess.CompletedProcess[str]:
        where = ("--namespace", NAMESPACE, "--kube-version", KUBE_VERSION, *options)
        return self.run("template", release, str(CHART), *where, values=values)

    def text(self, values: Mapping[str, Any], *options: str) -> str:
        """Return the rendered chart."""
        found = self._template(values, *options)
        assert found.returncode == 0, found.stderr
        return found.stdout

    def objects(self, title: str) -> list[dict[str, Any]]:
        """Return the chart's objects as rendered with ``VALUES[title]``. The result is cached."""
        if title not in self._rendered:
            self._rendered[title] = read(self.text(VALUES[title]))
        return self._rendered[title]

    def error(self, values: Mapping[str, Any], release: str = "leaderlease") -> str:
        """Run Helm with invalid values or an invalid release name, and return its error message."""
        found = self._template(values, release=release)
        assert found.returncode != 0, "these values were accepted"
        return found.stderr


@pytest.fixture(scope="session")
def helm(tmp_path_factory: pytest.TempPathFactory) -> Helm:
    """A Helm runner. The test fails if Helm is not installed."""
    require(shutil.which("helm"), "no helm")
    return Helm(tmp_path_factory.mktemp("helm"))


def pick(objects: list[dict[str, Any]], kind: str, name: str = "") -> dict[str, Any]:
    """Return the only object of the given kind whose name ends with ``name``.

    If there are several Deployments and no name is given, return the operator's Deployment.
    """
    if kind == "Deployment" and not name and sum(one["kind"] == kind for one in objects) > 1:
        name = "-operator"
    found = [one for one in objects if one["kind"] == kind and one["metadata"]["name"].endswith(name)]
    assert len(found) == 1, [one["metadata"]["name"] for one in found]
    return found[0]


def kubectl(server: ApiServer, *arguments: str, stdin: str = "") -> str:
    """Run kubectl as an administrator, and return its output."""
    command = [str(binary("kubectl")), "--kubeconfig", str(server.kubeconfig), *arguments]
    found = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120)
    assert found.returncode == 0, found.stderr
    return found.stdout + found.stderr
