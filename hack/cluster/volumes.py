"""The storage classes and their provisioner. A volume is a folder that any user may write to, as in kind and k3s."""

import shutil
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn

from cluster.api import Api
from cluster.shell import ClusterError, say

PROVISIONER: Final = "test.leaderlease.dev/folders"
LOCAL: Final = "standard"
"""The default class. A volume is made on the host of its first pod and stays there."""
MOVABLE: Final = "movable"
"""Like a network disk: every host reaches the volume."""
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
VOLUMES: Final = "/api/v1/persistentvolumes"
POLL_S: Final = 0.5

Body = Mapping[str, Any]


def create_classes(api: Api) -> None:
    """Create both storage classes."""
    for name, mode in ((LOCAL, "WaitForFirstConsumer"), (MOVABLE, "Immediate")):
        annotations = {"storageclass.kubernetes.io/is-default-class": "true" if name == LOCAL else "false"}
        metadata = {"name": name, "annotations": annotations}
        body = {"metadata": metadata, "provisioner": PROVISIONER, "volumeBindingMode": mode}
        api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", body)


def volume_for(claim: Body, root: Path) -> Body | None:
    """Return the volume that a claim needs now, in a folder below ``root``; None if it needs none."""
    metadata = claim["metadata"]
    spec = claim["spec"]
    host = metadata.get("annotations", {}).get(SELECTED_NODE)
    storage_class = spec.get("storageClassName")
    if spec.get("volumeName") or "deletionTimestamp" in metadata:
        return None
    if not (storage_class == MOVABLE or (storage_class == LOCAL and host)):
        return None
    name = f"pvc-{metadata['uid']}"
    on_host = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}]}
    return {
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: PROVISIONER}},
        "spec": {
            "storageClassName": storage_class,
            "accessModes": spec["accessModes"],
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
            "persistentVolumeReclaimPolicy": "Delete",
            "hostPath": {"path": str(root / name), "type": "Directory"},
            **({"nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}}} if storage_class == LOCAL else {}),
        },
    }


def is_abandoned(volume: Body) -> bool:
    """Tell whether the provisioner made a volume and must now delete it."""
    return bool(
        volume["metadata"].get("annotations", {}).get(PROVISIONED_BY) == PROVISIONER
        and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        and volume.get("status", {}).get("phase") == "Released"
    )


def provision(folder: Path) -> NoReturn:
    """Create and delete the volumes of the cluster in ``folder`` until the process is killed."""
    api = Api(folder / "pki")
    while True:
        try:
            claims = api.request("GET", "/api/v1/persistentvolumeclaims")["items"]
            _reconcile(api, folder / "volumes", claims, api.request("GET", VOLUMES)["items"])
        except ClusterError as error:  # tests stop the API server
            say(str(error))
        time.sleep(POLL_S)


def _reconcile(api: Api, root: Path, claims: Sequence[Body], volumes: Sequence[Body]) -> None:
    existing = {volume["metadata"]["name"] for volume in volumes}
    for claim in claims:
        wanted = volume_for(claim, root)
        if wanted is not None and wanted["metadata"]["name"] not in existing:
            folder = root / wanted["metadata"]["name"]
            folder.mkdir(parents=True, exist_ok=True)
            folder.chmod(0o777)
            api.request("POST", VOLUMES, wanted)
    for volume in filter(is_abandoned, volumes):
        shutil.rmtree(root / volume["metadata"]["name"], ignore_errors=True)
        api.request("DELETE", f"{VOLUMES}/{volume['metadata']['name']}")
