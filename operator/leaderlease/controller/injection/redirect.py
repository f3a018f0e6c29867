"""Points a pod's containers at its Lease endpoint instead of the API server (L15). Performs no I/O.

Rule 1: only a container that mounts a service account is redirected. Its mount moves, and the endpoint's directory
        takes its place. The links in that directory are resolved in the container, so it keeps its own token.
Rule 2: the containers of a service mesh are left alone. The endpoint's own connections may lead through them.
Rule 3: a container that names the API server itself is refused, because the endpoint would not use that address.
"""

import posixpath
from collections.abc import Iterator
from typing import Final

from leaderlease.controller.injection.istio import REDIRECTORS
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.kube.resource import GROUP, MESH_PROXIES, Json, application_container, containers_of
from leaderlease.errors import ConfigError
from leaderlease.parsing.endpoint import PATH_MOVED_ACCOUNT, PATH_SERVICE_ACCOUNT

VARIABLE_HOST: Final = "KUBERNETES_SERVICE_HOST"
VARIABLE_PORT: Final = "KUBERNETES_SERVICE_PORT"
VOLUME_TOKEN: Final = "leaderlease-api-access"
TOKEN_SECONDS: Final = 3_607
"""The lifetime in Kubernetes' own volume. The API server extends exactly this one for clients that never reload."""
DIRECTORY: Final = "serviceaccount"
"""The endpoint's directory in the shared volume.

The root of a volume in memory is sticky, and there Linux lets no other user follow the endpoint's links.
"""
WITHOUT: Final = f"or set the annotation {GROUP}/pass-through: 'false' if the program takes a kubeconfig for its Lease"


def mount_account(spec: Json) -> None:
    """Add the volume and the mounts that the API server would add when it creates the pod.

    A pod that mounts an account itself is left alone: its ServiceAccount may forbid a token for the other containers.
    """
    if spec.get("automountServiceAccountToken") is False or any(map(_account, _candidates(spec))):
        return
    if any(volume.get("name") == VOLUME_TOKEN for volume in spec.get("volumes") or ()):
        raise ConfigError(f"volume {VOLUME_TOKEN!r}: this name is reserved for the Lease endpoint; rename the volume")
    namespace = {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
    sources = [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [namespace]}},
    ]
    spec["volumes"] = [*(spec.get("volumes") or ()), {"name": VOLUME_TOKEN, "projected": {"sources": sources}}]
    for container in _candidates(spec):
        mount = {"name": VOLUME_TOKEN, "mountPath": PATH_SERVICE_ACCOUNT, "readOnly": True}
        container["volumeMounts"] = [*_mounts(container), mount]


def redirect(pod: Json, *, volume: str, port: int) -> Json:
    """Redirect the containers of a pod in place, and return the mount from which the endpoint reads the cluster's CA.

    Args:
        volume: The volume that the endpoint shares with the containers.
        port: The endpoint's port on 127.0.0.1.

    Raises:
        ConfigError: No container can be redirected, or one has a variable or mount that would defeat the endpoint.
    """
    moved: dict[str, Json] = {}
    for container in _candidates(pod["spec"]):
        if (account := _account(container)) is None:
            continue
        _check(container, account)
        moved[container["name"]] = mount = {**account, "mountPath": PATH_MOVED_ACCOUNT}
        ours = {"name": volume, "mountPath": PATH_SERVICE_ACCOUNT, "subPath": DIRECTORY, "readOnly": True}
        container["volumeMounts"] = [*(mount if one is account else one for one in _mounts(container)), ours]
        # Put ours first, so that other variables that refer to them get the same values as the program.
        address = [{"name": VARIABLE_HOST, "value": "127.0.0.1"}, {"name": VARIABLE_PORT, "value": str(port)}]
        container["env"] = [*address, *(container.get("env") or ())]
    if not moved:
        raise ConfigError(
            f"annotation {ANNOTATION_ENDPOINT}: no container mounts a service account at {PATH_SERVICE_ACCOUNT}, so "
            f"none would use the endpoint; set automountServiceAccountToken: true, mount a volume there, {WITHOUT}"
        )
    source = moved.get(application_container(pod)) or [*moved.values()][-1]
    return {key: source[key] for key in ("name", "mountPath", "subPath") if key in source} | {"readOnly": True}


def restore(container: Json, volume: str) -> None:
    """Undo :func:`redirect` for one container, if it was redirected."""
    account = _account(container)
    if account is None or account.get("name") != volume:
        return
    container["env"] = [one for one in container.get("env") or () if not _names_api_server(one)]
    container["volumeMounts"] = [
        {**one, "mountPath": PATH_SERVICE_ACCOUNT} if _path(one) == PATH_MOVED_ACCOUNT else one
        for one in _mounts(container)
        if one is not account
    ]


def about_bypass(pod: Json) -> Iterator[str]:
    """Yield a warning if the application seems to reach the API server without the endpoint."""
    containers = _candidates(pod.get("spec") or {})
    name = application_container(pod)
    for container in (one for one in containers if one.get("name") == name):
        if _account(container) is None and any(map(_account, containers)):
            yield f"container {name!r} bypasses the Lease endpoint: mount a service account at {PATH_SERVICE_ACCOUNT}"
        elif any(one.get("name") == "KUBECONFIG" for one in container.get("env") or ()):
            yield f"container {name!r} sets KUBECONFIG, so it may bypass the Lease endpoint and never lead: remove it"


def _check(container: Json, account: Json) -> None:
    where = f"container {container.get('name')!r}"
    for variable in filter(_names_api_server, container.get("env") or ()):
        raise ConfigError(
            f"{where}: sets {variable['name']}, which must point at the Lease endpoint; remove the variable, {WITHOUT}"
        )
    for mount in _mounts(container):
        if mount is not account and f"{_path(mount)}/".startswith(
            (f"{PATH_SERVICE_ACCOUNT}/", f"{PATH_MOVED_ACCOUNT}/")
        ):
            raise ConfigError(
                f"{where}: mountPath {mount['mountPath']} would hide a file that the Lease endpoint needs; mount the "
                f"whole service account as one volume at {PATH_SERVICE_ACCOUNT}, {WITHOUT}"
            )


def _candidates(spec: Json) -> list[Json]:
    """Return the containers that are not a part of a service mesh (rule 2)."""
    return [one for one in containers_of(spec) if one.get("name") not in (*MESH_PROXIES, *REDIRECTORS)]


def _account(container: Json) -> Json | None:
    return next((one for one in _mounts(container) if _path(one) == PATH_SERVICE_ACCOUNT), None)


def _mounts(container: Json) -> list[Json]:
    return container.get("volumeMounts") or []


def _path(mount: Json) -> str:
    return posixpath.normpath(str(mount.get("mountPath", "")))


def _names_api_server(variable: Json) -> bool:
    return variable.get("name") in (VARIABLE_HOST, VARIABLE_PORT)
