"""A real API server accepts the chart with every set of test values, the static manifests and the examples."""

from typing import Any

import pytest
import yaml

from chart.test_render import pods
from support.apiserver import ApiError, ApiServer
from support.helm import NAMESPACE, ROOT, VALUES, Helm, kubectl, pick, read
from support.tables import first_in_ci


@pytest.mark.parametrize("title", first_in_ci(VALUES))
def test_rendered_objects_pass_server_side_dry_run_without_warnings(helm: Helm, api: ApiServer, title: str) -> None:
    text = helm.text(VALUES[title], "--kube-version", "{}.{}.0".format(*api.version))
    told = kubectl(api, "apply", "--dry-run=server", "--validate=strict", "-f", "-", stdin=text)
    assert told.count("(server dry run)") == len(read(text)), told
    # Ignore kubectl's warning about the way the CRDs were created.
    warnings = [line for line in told.splitlines() if "Warning" in line and "last-applied-configuration" not in line]
    assert not warnings


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"renewBefore": "2161h"}, "renewBefore"),
        ({"usages": ["server"]}, "Unsupported value"),
        ({"subject": {}}, "unknown field"),
        ({"issuerRef": {"kind": "Issuer"}}, "issuerRef.name"),
    ],
)
def test_invalid_cert_manager_certificate_is_rejected(
    helm: Helm, api: ApiServer, changes: dict[str, Any], told: str
) -> None:
    """The rejection confirms that the stub cert-manager CRD really validates Certificate objects."""
    certificate = pick(helm.objects("cert-manager"), "Certificate", "-node")
    body = {**certificate, "spec": {**certificate["spec"], **changes}}
    path = f"/apis/cert-manager.io/v1/namespaces/{NAMESPACE}/certificates?dryRun=All&fieldValidation=Strict"
    with pytest.raises(ApiError, match=told):
        api.request("POST", path, body)


def test_static_manifests_pass_server_side_dry_run(helm: Helm, api: ApiServer) -> None:
    """Kubernetes 1.29 needs `--validate=warn`, as the manual documents."""
    options = ["--validate=warn"] if api.version < (1, 30) else ["--server-side", "--force-conflicts"]
    told = kubectl(api, "apply", "--dry-run=server", *options, "-k", str(ROOT / "manifests"))
    assert "statefulset.apps/leaderlease-node" in told
    assert "cronjob.batch/leaderlease-certificates" in told


@pytest.mark.parametrize(
    ("example", "lease"),
    [
        ("billing", "billing"),
        ("web", "web"),
        ("run", "reports"),
        ("sdk", "invoices"),
        ("tutorial", "cashier"),
        ("shards", "queues"),
        ("locks", "jobs"),
    ],
)
def test_example_manifest_passes_server_side_dry_run(api: ApiServer, example: str, lease: str) -> None:
    told = kubectl(api, "apply", "--dry-run=server", "-f", str(ROOT / "examples" / f"{example}.yaml"))
    assert f"leaderlease.leaderlease.dev/{lease}" in told


REFUSED = {"root disks", "host network"}
"""Sets of values whose pods do not meet the `restricted` Pod Security level."""


@pytest.mark.parametrize("title", first_in_ci(title for title in VALUES if title not in REFUSED))
def test_pods_pass_restricted_pod_security_level(helm: Helm, api: ApiServer, title: str) -> None:
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "restricted", "labels": labels}}
    api.apply(body, "/api/v1/namespaces")
    for name, spec in pods(helm.objects(title)):
        # Drop fields that matter only to the scheduler or to other admission plugins.
        spec = {key: value for key, value in spec.items() if key not in ("priorityClassName",)}
        _create(api, name, {**spec, "volumes": _with_data(spec)})


def test_fix_owner_option_violates_the_restricted_pod_security_level(helm: Helm, api: ApiServer) -> None:
    """The fixOwner init container runs as root, as documented.

    The rejection also confirms that the test namespace enforces the `restricted` Pod Security level.
    """
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "restricted", "labels": labels}}
    api.apply(body, "/api/v1/namespaces")
    [spec] = [spec for name, spec in pods(helm.objects("root disks")) if "StatefulSet" in name]
    with pytest.raises(ApiError, match="violates PodSecurity"):
        _create(api, "nodes", {**spec, "volumes": _with_data(spec)})


def _with_data(spec: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the volumes, with an emptyDir in place of each claim that the StatefulSet would add."""
    names = {volume["name"] for volume in spec["volumes"]}
    mounted = {mount["name"] for container in spec["containers"] for mount in container.get("volumeMounts", ())}
    return [*spec["volumes"], *({"name": name, "emptyDir": {}} for name in sorted(mounted - names))]


def _create(api: ApiServer, name: str, spec: dict[str, Any]) -> None:
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "try-"}, "spec": spec}
    try:
        api.request("POST", "/api/v1/namespaces/restricted/pods?dryRun=All", body)
    except ApiError as error:
        raise ApiError(error.status, f"{name}: {error.message}") from None


def test_static_manifests_create_their_own_namespace() -> None:
    body = yaml.safe_load((ROOT / "manifests" / "namespace.yaml").read_text())
    assert body["metadata"]["name"] == NAMESPACE
