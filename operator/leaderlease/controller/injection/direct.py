"""Prepares a pod whose application connects to the nodes itself, with the SDK or ``leaderlease run``. Performs no I/O.

- Settings are files in one directory, and not variables. A client prefers its own variables to those files, so they win
  even if they come from ``envFrom``, which injection cannot read.
- The containers of a service mesh are left alone. In a singleton, so are all but the program's.
"""

import posixpath
from typing import Final

from leaderlease.client.transport import pod_directory
from leaderlease.controller.injection.istio import outside_mesh
from leaderlease.controller.kube.pods import lease_names, singleton_container
from leaderlease.controller.kube.resource import (
    ANNOTATION_SIDECAR,
    ANNOTATION_STANDBY,
    FILE_STANDBY,
    GROUP,
    LABEL_INJECT,
    SIDECAR,
    VOLUME_IDENTITY,
    Json,
)
from leaderlease.errors import ConfigError

ANNOTATION_NODES: Final = f"{GROUP}/injected-nodes"
"""The pod annotation from which the downward API writes the file with the endpoints."""
POD_FIELDS: Final = {"POD_NAME": "metadata.name", "POD_NAMESPACE": "metadata.namespace", "POD_UID": "metadata.uid"}


def add_pod_directory(
    pod: Json, *, path: str, endpoints: tuple[str, ...], credentials: list[Json], has_verdict: bool
) -> None:
    """Give the containers of a pod their directory and identity, in place.

    Args:
        path: Where the directory is mounted.
        credentials: The sources of a projected volume for the token and the CA.
        has_verdict: Whether the directory also has the operator's verdict on a singleton's standby.

    Raises:
        ConfigError: The pod has a sidecar of its own, or uses the name or the path of the volume.
    """
    spec, metadata = pod["spec"], pod["metadata"]
    if any(volume.get("name") == VOLUME_IDENTITY for volume in spec.get("volumes") or ()):
        raise ConfigError(f"volume {VOLUME_IDENTITY!r}: this name is reserved for the credentials; rename the volume")
    metadata["annotations"][ANNOTATION_NODES] = ",".join(endpoints)
    fields = {
        pod_directory.ENDPOINTS: f"metadata.annotations['{ANNOTATION_NODES}']",
        pod_directory.POD_UID: "metadata.uid",
        pod_directory.NAMESPACE: "metadata.namespace",
    }
    if lease_names(metadata) == (metadata["labels"][LABEL_INJECT],):
        fields[pod_directory.LEASE] = f"metadata.labels['{LABEL_INJECT}']"
    if has_verdict:
        fields[FILE_STANDBY] = f"metadata.annotations['{ANNOTATION_STANDBY}']"
    items = [{"path": name, "fieldRef": {"fieldPath": field}} for name, field in fields.items()]
    sources = [*credentials, {"downwardAPI": {"items": items}}]
    spec["volumes"] = [*(spec.get("volumes") or ()), {"name": VOLUME_IDENTITY, "projected": {"sources": sources}}]
    program = singleton_container(spec)
    for container in outside_mesh(spec) if program is None else [program]:
        _check(container, path)
        _configure(container, path)


def _configure(container: Json, path: str) -> None:
    own = container.get("env") or ()
    known = {one.get("name") for one in own}
    ours: list[Json] = [
        {"name": pod_directory.VARIABLE, "value": path},
        *({"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}} for name, field in POD_FIELDS.items()),
    ]
    # Put ours first, so that other variables can refer to $(POD_NAMESPACE).
    container["env"] = [*(one for one in ours if one["name"] not in known), *own]
    mount = {"name": VOLUME_IDENTITY, "mountPath": path, "readOnly": True}
    container["volumeMounts"] = [*(container.get("volumeMounts") or ()), mount]


def _check(container: Json, path: str) -> None:
    where = f"container {container.get('name')!r}"
    if container.get("name") == SIDECAR:
        raise ConfigError(
            f"{where}: this name is reserved for a sidecar; rename the container, or remove the annotation "
            f"{ANNOTATION_SIDECAR}"
        )
    for mount in container.get("volumeMounts") or ():
        if f"{posixpath.normpath(str(mount.get('mountPath', '')))}/".startswith(f"{path}/"):
            raise ConfigError(
                f"{where}: mountPath {mount['mountPath']} is reserved for the credentials; choose a different path"
            )
