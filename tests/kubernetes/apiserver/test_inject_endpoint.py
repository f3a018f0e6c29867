"""Injection of the Lease endpoint at a real API server that mounts service accounts, before and after the webhook."""

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from apiserver.conftest import install_crds
from apiserver.test_inject import Injector, create, declare, injector, pod
from leaderlease.controller.injection.inject import inject
from leaderlease.conventions.endpoint import PATH_MOVED_ACCOUNT, PATH_SERVICE_ACCOUNT
from support.apiserver import ApiError, ApiServer, binary
from support.pods import INJECTION
from support.prerequisites import require
from support.waiting import until

__all__ = ["injector"]

pytestmark = pytest.mark.timeout(180)

SHOP = "shop"
DRY = "?dryRun=All"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """An API server with the admission plugin for service accounts."""
    require(binary("kube-apiserver") and binary("etcd"), "no kube-apiserver or no etcd")
    server = ApiServer(tmp_path_factory.mktemp("accounts"), mounts_accounts=True)
    try:
        server.start()
        install_crds(server)
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="module", autouse=True)
def shop(api: ApiServer, injector: Injector) -> None:
    """A `restricted` namespace with a LeaderLease that replaces a Lease, once the webhook knows it."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted", "injection": "tested"}
    api.request("POST", "/api/v1/namespaces", {"metadata": {"name": SHOP, "labels": labels}})
    api.request("POST", f"/api/v1/namespaces/{SHOP}/serviceaccounts", {"metadata": {"name": "default"}})
    declare(api, SHOP, replaces="shop/old", leaseDuration="16s")

    def refuses_ordinary_sidecar() -> bool:
        try:
            create(api, SHOP, pod(), DRY)
        except ApiError as error:
            return "cannot have an ordinary sidecar" in error.message
        return False

    until("the webhook knows the LeaderLease", refuses_ordinary_sidecar)


def accounts(found: dict[str, Any]) -> tuple[Any, Any]:
    """Check that the application is redirected, and return its service account volume and that of the endpoint."""
    [endpoint], [app] = found["spec"]["initContainers"], found["spec"]["containers"]
    assert {"name": "KUBERNETES_SERVICE_HOST", "value": "127.0.0.1"} in app["env"]
    assert [one["name"] for one in app["volumeMounts"] if one["mountPath"] == PATH_SERVICE_ACCOUNT] == ["leaderlease"]
    volumes = {one["name"]: one["projected"] for one in found["spec"]["volumes"] if "projected" in one}
    of_app, of_endpoint = (
        next(volumes[one["name"]] for one in container["volumeMounts"] if one["mountPath"] == PATH_MOVED_ACCOUNT)
        for container in (app, endpoint)
    )
    return of_app, of_endpoint


def test_l15_webhook_and_command_move_the_volume_that_kubernetes_would_mount(api: ApiServer) -> None:
    [usual] = (one["projected"] for one in create(api, SHOP, pod(None), DRY)["spec"]["volumes"])
    body = pod(lease_endpoint="shop/old")
    assert accounts(create(api, SHOP, body, DRY)) == (usual, usual)
    manifest = inject(body, msgspec.structs.replace(INJECTION, is_before_admission=True))
    for volume in accounts(create(api, SHOP, manifest, DRY)):
        required = [one for one in volume["sources"] if not one.get("configMap", {}).get("optional")]
        assert volume | {"sources": required} == usual


def test_l15_pod_without_automount_needs_its_own_volume(api: ApiServer) -> None:
    body = pod(lease_endpoint="shop/old")
    body["spec"]["automountServiceAccountToken"] = False
    with pytest.raises(ApiError, match="no container mounts a service account"):
        create(api, SHOP, body, DRY)
    token = {"serviceAccountToken": {"path": "token", "expirationSeconds": 900}}
    own = {"defaultMode": 0o444, "sources": [token, {"configMap": {"name": "kube-root-ca.crt"}}]}
    body["spec"]["volumes"] = [{"name": "own", "projected": own}]
    body["spec"]["containers"][0]["volumeMounts"] = [{"name": "own", "mountPath": PATH_SERVICE_ACCOUNT}]
    assert accounts(create(api, SHOP, body, DRY)) == (own, own)
