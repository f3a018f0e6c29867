"""Creates and updates the LeaderQuorum that describes the operator's own quorum.

The operator applies this object because a manifest that installs a CRD cannot also contain an object of that kind.

- The LeaderQuorum is applied only if it is missing or differs from the desired state.
- The LeaderQuorum is owned by the operator's ClusterRole, so that it is deleted on uninstall.
- ``spec.replicas`` is applied only when the configured value changes, so that ``kubectl scale`` is not undone.
- A LeaderQuorum that lacks its owner reference, for example after a restore from backup, is adopted.
- A missing LeaderQuorum is created even without a majority, so that its status can report why the nodes do not start.
  The immutable ``clusterUID`` field is set only once the quorum is available.
"""

import logging
from pathlib import Path
from typing import Final

from leaderlease.base.manifest.documents import load
from leaderlease.base.parsing.files import read_text
from leaderlease.controller.actions import Action, Apply, Merge, covers
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.resource import API_VERSION, LEADER_QUORUM, Json, Kind
from leaderlease.errors import ConfigError, LeaderLeaseError

CLUSTER_ROLE: Final = Kind(
    name="ClusterRole", group="rbac.authorization.k8s.io", version="v1", plural="clusterroles", is_namespaced=False
)
ANNOTATION_REPLICAS: Final = "leaderlease.dev/installed-replicas"
"""LeaderQuorum annotation: the replica count that the installation last requested."""
BYTES_MAX: Final = 64 << 10
"""Maximum size of the ``--own-quorum`` file."""

logger = logging.getLogger("leaderlease.operator.nodes")


def read_own_quorum(path: Path) -> Json:
    """Read and validate the LeaderQuorum manifest given by ``--own-quorum``.

    Raises:
        ConfigError: The file cannot be read, or does not contain a LeaderQuorum.
    """
    found = load(read_text(path, "--own-quorum", BYTES_MAX), f"--own-quorum {path}")
    is_quorum = (
        isinstance(found, dict)
        and (found.get("apiVersion"), found.get("kind")) == (API_VERSION, LEADER_QUORUM.name)
        and isinstance(found.get("metadata"), dict)
        and isinstance(found["metadata"].get("name"), str)
        and isinstance(found.get("spec"), dict)
    )
    if not is_quorum:
        raise ConfigError(
            f"--own-quorum {path}: must contain a LeaderQuorum with apiVersion {API_VERSION}, a name and a spec"
        )
    body: Json = found
    return body


def plan_own_quorum(wanted: Json, found: Json | None, owner_uid: str) -> list[Action]:
    """Return the actions that bring the LeaderQuorum to the desired state.

    Args:
        wanted: The desired LeaderQuorum, as returned by :func:`read_own_quorum`.
        found: The existing LeaderQuorum, or None if it is missing.
        owner_uid: The UID for the single owner reference. Empty if there is no owner or its UID is unknown.
    """
    labels = wanted["metadata"].get("labels") or {}
    annotations = wanted["metadata"].get("annotations") or {}
    applied = (found or {}).get("metadata", {}).get("annotations") or {}
    if found is not None and annotations.get(ANNOTATION_REPLICAS, "") == applied.get(ANNOTATION_REPLICAS):
        # Include the resourceVersion, so that the write fails if the quorum is scaled concurrently.
        metadata = {**wanted["metadata"], "resourceVersion": found["metadata"]["resourceVersion"]}
        wanted = {**wanted, "metadata": metadata, "spec": {**wanted["spec"], "replicas": found["spec"]["replicas"]}}
    if (
        found is not None
        and covers(applied, annotations)
        and covers(found.get("spec"), wanted["spec"])
        and covers(found["metadata"].get("labels") or {}, labels)
        and is_owned(found, owner_uid)
    ):
        return []
    body = {**wanted, "metadata": {**wanted["metadata"], "ownerReferences": owners_for(wanted, found, owner_uid)}}
    endpoints = wanted["spec"].get("endpoints")
    if found is None or found["spec"].get("endpoints") == endpoints:
        return [Apply(LEADER_QUORUM, body)]
    # Clients try the endpoints in order, so replace the whole list: an apply would keep entries added by mistake.
    return [
        Apply(LEADER_QUORUM, body),
        Merge(kind=LEADER_QUORUM, namespace="", name=body["metadata"]["name"], body={"spec": {"endpoints": endpoints}}),
    ]


async def own_quorum_actions(api: Api, wanted: Json, found: Json | None, *, is_leading: bool) -> list[Action]:
    """Look up the owning ClusterRole, and return the actions that create or update the LeaderQuorum.

    A standby replica creates a missing LeaderQuorum, but never updates an existing one.

    Raises:
        LeaderLeaseError: The LeaderQuorum is missing, and its owner cannot be found.
    """
    if not is_leading:
        if found is not None:
            return []
        wanted = {**wanted, "spec": {key: value for key, value in wanted["spec"].items() if key != "clusterUID"}}
    return plan_own_quorum(wanted, found, await find_owner_uid(api, wanted, is_required=found is None))


def is_owned(found: Json, owner_uid: str) -> bool:
    """Return True if ``owner_uid`` is empty or appears in the object's owner references."""
    return not owner_uid or any(owner["uid"] == owner_uid for owner in found["metadata"].get("ownerReferences") or ())


def owners_for(wanted: Json, found: Json | None, owner_uid: str) -> list[Json]:
    """Return the owner references to apply. If the owner's UID is unknown, the existing reference is preserved."""
    named = wanted.get("metadata", {}).get("ownerReferences") or ()
    if owner_uid:
        return [{**owner, "uid": owner_uid} for owner in named]
    names = {(owner["kind"], owner["name"]) for owner in named}
    present = (found or {}).get("metadata", {}).get("ownerReferences") or ()
    return [owner for owner in present if (owner["kind"], owner["name"]) in names]


async def find_owner_uid(api: Api, wanted: Json, *, is_required: bool) -> str:
    """Return the UID of the ClusterRole that owns the installation's objects, or "" if no owner is configured.

    Args:
        api: The Kubernetes API client.
        wanted: The desired LeaderQuorum, as returned by :func:`read_own_quorum`.
        is_required: If true, raise an error when the UID cannot be read. Set this when creating an object, because an
            object without an owner would be left behind on uninstall.

    Raises:
        LeaderLeaseError: The UID is required, and the request failed or the ClusterRole does not exist.
    """
    owners = wanted.get("metadata", {}).get("ownerReferences") or ()
    if not owners:
        return ""
    name = owners[0]["name"]
    try:
        found = await api.get(CLUSTER_ROLE, "", name)
        if found is None:
            raise LeaderLeaseError(f"could not set the owner of the LeaderQuorum: ClusterRole {name!r} does not exist")
    except LeaderLeaseError as error:
        if is_required:
            raise
        logger.warning("could not read the ClusterRole that owns the installed objects: %s", error)
        return ""
    return str(found["metadata"]["uid"])
