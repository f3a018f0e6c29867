"""Points a pod's containers at its Lease endpoint instead of the API server (L15). Performs no I/O.

- Only a container that mounts a service account is redirected. Its mount moves, and the endpoint's directory takes its
  place. The links in that directory are resolved in the container, so it keeps its own token.
- The containers of a service mesh are left alone. The endpoint's own connections may lead through them.
- If the application's container names the API server, as on Gardener and AKS, the endpoint gets that address. A
  container that names another one is left alone, so that its token goes to no other server.
- A later webhook may overwrite the endpoint's address. When the API server calls again, that address is restored.

The variable is ``KUBERNETES_SERVICE_HOST``, which every in-cluster configuration reads. cert-manager, for example,
ignores ``KUBECONFIG``.
"""

import posixpath
import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from leaderlease.base.manifest.workloads import BadField
from leaderlease.controller.injection.error_fields import annotation_path, container_path, located
from leaderlease.controller.injection.istio import outside_mesh
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.kube.pods import application_container, containers_of
from leaderlease.controller.kube.resource import GROUP, SIDECAR, Json
from leaderlease.conventions.endpoint import PATH_MOVED_ACCOUNT, PATH_SERVICE_ACCOUNT, VARIABLE_HOST, VARIABLE_PORT
from leaderlease.errors import ConfigError

LOOPBACK: Final = "127.0.0.1"
VOLUME_TOKEN: Final = "leaderlease-api-access"
TOKEN_SECONDS: Final = 3_607
"""The lifetime in Kubernetes' own volume. The API server extends exactly this one for clients that never reload."""
DIRECTORY: Final = "serviceaccount"
"""The endpoint's directory in the shared volume.

The root of a volume in memory is sticky, and there Linux lets no other user follow the endpoint's links.
"""
WITHOUT: Final = f"or set the annotation {GROUP}/pass-through: 'false' if the program takes a kubeconfig for its Lease"

_REFERENCE: Final = re.compile(r"\$\(([^$()]+)\)")


def mount_account(spec: Json) -> None:
    """Add the volume and the mounts that the API server would add when it creates the pod.

    A pod that mounts an account itself is left alone: its ServiceAccount may forbid a token for the other containers.
    """
    if spec.get("automountServiceAccountToken") is False or any(map(_account, outside_mesh(spec))):
        return
    for index, volume in enumerate(spec.get("volumes") or ()):
        if volume.get("name") == VOLUME_TOKEN:
            message = f"volume {VOLUME_TOKEN!r}: this name is reserved for the Lease endpoint; rename the volume"
            raise BadField(("spec", "volumes", index), message)
    namespace = {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
    service_ca = {"key": "service-ca.crt", "path": "service-ca.crt"}
    sources = [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [namespace]}},
        {"configMap": {"name": "openshift-service-ca.crt", "items": [service_ca], "optional": True}},
    ]
    spec["volumes"] = [*(spec.get("volumes") or ()), {"name": VOLUME_TOKEN, "projected": {"sources": sources}}]
    for container in outside_mesh(spec):
        mount = {"name": VOLUME_TOKEN, "mountPath": PATH_SERVICE_ACCOUNT, "readOnly": True}
        container["volumeMounts"] = [*_mounts(container), mount]


def redirect(pod: Json, endpoint: Json, *, volume: str, port: int) -> None:
    """Redirect the containers of a pod in place, and give the endpoint the API server's address and CA.

    Args:
        endpoint: The endpoint's container.
        volume: The volume that the endpoint shares with the containers.
        port: The endpoint's port on 127.0.0.1.

    Raises:
        ConfigError: No container can be redirected, or one has a variable or mount that would defeat the endpoint.
    """
    if (source := _source(pod)) is None:
        raise BadField(
            annotation_path(ANNOTATION_ENDPOINT),
            f"annotation {ANNOTATION_ENDPOINT}: no container mounts a service account at {PATH_SERVICE_ACCOUNT}, so "
            f"none would use the endpoint; set automountServiceAccountToken: true, mount a volume there, {WITHOUT}",
        )
    upstream, address = _address(source), _loopback(str(port))
    if upstream != address:
        with located(container_path(pod["spec"], source)):
            _set_upstream(endpoint, upstream, source)
    for container in outside_mesh(pod["spec"]):
        if (account := _account(container)) is None or _has_other_address(container, upstream):
            continue
        with located(container_path(pod["spec"], container)):
            _check(container, account)
        moved = {**account, "mountPath": PATH_MOVED_ACCOUNT}
        ours = {"name": volume, "mountPath": PATH_SERVICE_ACCOUNT, "subPath": DIRECTORY, "readOnly": True}
        container["volumeMounts"] = [*(moved if one is account else one for one in _mounts(container)), ours]
        _set_address(container, address)
        if container is source:
            mount = {key: moved[key] for key in ("name", "mountPath", "subPath") if key in moved}
            endpoint["volumeMounts"].append(mount | {"readOnly": True})


def repaired(pod: Json) -> Json:
    """Return a copy of an injected pod whose redirected containers point at the endpoint again."""
    lists = {key: [*map(dict, pod["spec"][key])] for key in ("initContainers", "containers") if pod["spec"].get(key)}
    result = {**pod, "spec": pod["spec"] | lists}
    containers = containers_of(result["spec"])
    endpoint = next(one for one in containers if one.get("name") == SIDECAR)
    redirected = [one for one in containers if one is not endpoint and PATH_MOVED_ACCOUNT in map(_path, _mounts(one))]
    host, _, port = dict(pairwise(endpoint.get("args") or ())).get("--listen", "").rpartition(":")
    if host != LOOPBACK or not redirected:
        return pod
    source = next((one for one in redirected if one.get("name") == application_container(pod)), redirected[-1])
    address, found = _loopback(port), _address(source)
    if upstream := [one for one in found if one not in address]:
        # Without the variables that the address refers to, the endpoint exits and names the value.
        _set_upstream(endpoint, upstream, {"env": _variables(source)})
        for container in (one for one in redirected if _address(one) == found):
            _set_address(container, address)
    return result


def restore(container: Json, volume: str) -> None:
    """Undo :func:`redirect` for one container, if it was redirected."""
    account = _account(container)
    if account is None or account.get("name") != volume:
        return
    _set_address(container, [])
    container["volumeMounts"] = [
        {**one, "mountPath": PATH_SERVICE_ACCOUNT} if _path(one) == PATH_MOVED_ACCOUNT else one
        for one in _mounts(container)
        if one is not account
    ]


def about_bypass(pod: Json) -> Iterator[str]:
    """Yield a warning if a container seems to reach the API server without the endpoint."""
    containers = outside_mesh(pod.get("spec") or {})
    name = application_container(pod)
    for container in (one for one in containers if one.get("name") == name):
        if _account(container) is None and any(map(_account, containers)):
            yield f"container {name!r} bypasses the Lease endpoint: mount a service account at {PATH_SERVICE_ACCOUNT}"
        elif any(one.get("name") == "KUBECONFIG" for one in _variables(container)):
            yield f"container {name!r} sets KUBECONFIG, so it may bypass the Lease endpoint and never lead: remove it"
    upstream = _address(_source(pod) or {})
    for container in filter(_account, containers):
        if _has_other_address(container, upstream):
            yield (
                f"container {container.get('name')!r} bypasses the Lease endpoint: its {VARIABLE_HOST} or "
                f"{VARIABLE_PORT} differs from the application's"
            )


def _source(pod: Json) -> Json | None:
    """Return the container whose API server the endpoint uses: if possible, the application's."""
    found = {one.get("name"): one for one in outside_mesh(pod.get("spec") or {}) if _account(one)}
    return found.get(application_container(pod)) or next(reversed(found.values()), None)


def _loopback(port: str) -> list[Json]:
    return [{"name": VARIABLE_HOST, "value": LOOPBACK}, {"name": VARIABLE_PORT, "value": port}]


def _address(container: Json) -> list[Json]:
    """Return the variables that name the API server. Of two with one name, the last counts."""
    named = {one.get("name"): one for one in _variables(container)}
    return [named[name] for name in (VARIABLE_HOST, VARIABLE_PORT) if name in named]


def _has_other_address(container: Json, upstream: list[Json]) -> bool:
    return any(one not in upstream for one in _address(container))


def _set_address(container: Json, address: list[Json]) -> None:
    others = (one for one in _variables(container) if one.get("name") not in (VARIABLE_HOST, VARIABLE_PORT))
    # Put ours first, so that other variables that refer to them get the same values as the program.
    container["env"] = [*address, *others]


def _set_upstream(endpoint: Json, upstream: list[Json], source: Json) -> None:
    """Copy the variables ``upstream`` of ``source`` to the endpoint, with those that they refer to as ``$(NAME)``."""
    names = {one["name"] for one in upstream}
    kept = [one for one in _variables(endpoint) if one.get("name") not in names]
    known = {one.get("name") for one in kept}
    copied = []
    for variable in reversed(_variables(source)):
        if variable.get("name") in names:
            copied.append(variable)
            names.remove(variable["name"])
            names |= set(_REFERENCE.findall(str(variable.get("value", "")))) - known
    if names and source.get("envFrom"):
        raise ConfigError(
            f"container {source.get('name')!r}: {VARIABLE_HOST} or {VARIABLE_PORT} refers to $({min(names)}), but the "
            f"Lease endpoint does not get envFrom; define that variable in env, {WITHOUT}"
        )
    endpoint["env"] = [*kept, *reversed(copied)]


def _check(container: Json, account: Json) -> None:
    where = f"container {container.get('name')!r}"
    for mount in _mounts(container):
        if mount is not account and f"{_path(mount)}/".startswith(
            (f"{PATH_SERVICE_ACCOUNT}/", f"{PATH_MOVED_ACCOUNT}/")
        ):
            raise ConfigError(
                f"{where}: mountPath {mount['mountPath']} would hide a file that the Lease endpoint needs; mount the "
                f"whole service account as one volume at {PATH_SERVICE_ACCOUNT}, {WITHOUT}"
            )


def _account(container: Json) -> Json | None:
    return next((one for one in _mounts(container) if _path(one) == PATH_SERVICE_ACCOUNT), None)


def _mounts(container: Json) -> list[Json]:
    return container.get("volumeMounts") or []


def _path(mount: Json) -> str:
    return posixpath.normpath(str(mount.get("mountPath", "")))


def _variables(container: Json) -> list[Json]:
    return container.get("env") or []
