"""The kinds of Kubernetes objects that the operator uses, and its labels and annotations."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

GROUP: Final = "leaderlease.dev"
VERSION: Final = "v1alpha1"
API_VERSION: Final = f"{GROUP}/{VERSION}"
MANAGER: Final = "leaderlease-operator"
"""The field manager name for the operator's writes, also used as the reporting controller in Events."""
SOURCE: Final = "kubernetes"
"""The ``source`` value that identifies lease declarations that an operator manages."""

LABEL_LEASE: Final = f"{GROUP}/lease"
"""Label on every object that belongs to a LeaderLease. Its value is the LeaderLease's name."""
LABEL_ROLE: Final = f"{GROUP}/role"
UNKNOWN_ROLE: Final = "unknown"
"""The value of the role label while the quorum is unavailable."""
LABEL_INJECT: Final = f"{GROUP}/inject"
"""The pod label that lists the sidecar's leases, separated by dots. The value ``false`` disables injection."""
LABEL_SINGLETON: Final = f"{GROUP}/singleton"
"""The pod label that names the lease of a singleton. Injection adds ``LABEL_INJECT`` and the wrapper."""
ANNOTATION_COMMAND: Final = f"{GROUP}/command"
"""The pod annotation with the command of a singleton whose container has none."""
ANNOTATION_ACCEPT: Final = f"{GROUP}/accept"
"""The pod annotation that lists what a singleton has on purpose: ``claim/NAME`` and ``service/NAME``."""
ANNOTATION_STANDBY: Final = f"{GROUP}/standby"
"""The operator's verdict on a singleton's pod, which its probe reads: ``ready``, or a reason and a sentence."""
FILE_STANDBY: Final = "standby"
"""The file with that annotation, in ``VOLUME_IDENTITY``."""
ANNOTATION_TRIAL: Final = f"{GROUP}/trial-seconds"
"""How long a singleton's pod may lead without being ready. Injection computes it from the probes that it replaces."""
TRIAL_S: Final = 60
"""That time for a pod without a startup probe or an initial delay."""
ANNOTATION_LEASES: Final = f"{GROUP}/lease"
"""The pod annotation for a comma-separated list of leases that do not fit in the 63-character injection label."""
SET_OPTIONS: Final = ("locks", "shards")
"""The options of the sidecar that name sets. Each has a pod annotation of the same name."""
ANNOTATION_STATUS: Final = f"{GROUP}/status"
INJECTED: Final = "injected"
ANNOTATION_SIDECAR: Final = f"{GROUP}/sidecar"
"""If this pod annotation is ``false``, the application connects to the nodes itself, with the SDK or ``run``."""
DIRECT: Final = "direct"
"""The injection state of such a pod once it has its credentials."""
VOLUME_IDENTITY: Final = "leaderlease-identity"
ANNOTATION_CA: Final = f"{GROUP}/ca"
"""The pod annotation that holds the sidecar's PEM-encoded CA bundle, which is mounted through the downward API."""
ANNOTATION_WARNING: Final = f"{GROUP}/warning"
"""The pod annotation that stores injection warnings.

It is needed because users do not see the webhook's response when a controller creates the pod.
"""
ANNOTATION_QUORUM: Final = f"{GROUP}/quorum"
"""The pod annotation that names the sidecar's LeaderQuorum. Prometheus copies it to the label ``quorum``."""
ANNOTATION_HOST_NETWORK: Final = f"{GROUP}/host-network"
ANNOTATION_KEEP: Final = f"{GROUP}/keep-while-unready"
"""If this pod annotation is ``true``, an unready pod keeps its lease even when another candidate is ready."""
SIDECAR: Final = "leaderlease"
"""Name of the sidecar's container."""
ANNOTATION_DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"
LABEL_OPERATOR: Final = "leaderlease.dev/operator"
"""LeaderQuorum label: the namespace of the operator that manages it."""
LABEL_MANAGED: Final = "app.kubernetes.io/managed-by"
MANAGED_BY: Final = "leaderlease"
ANNOTATION_HINT: Final = f"{GROUP}/hint"
HINT: Final = (
    "A copy of the quorum's decisions, which may be stale. Nothing reads it back, and changing it does not change the "
    "leader."
)

Json = dict[str, Any]


class Kind(msgspec.Struct, frozen=True):
    """A Kubernetes resource type.

    Attributes:
        plural: The resource name in API paths.
    """

    name: str
    group: str
    version: str
    plural: str
    is_namespaced: bool = True

    @property
    def api_version(self) -> str:
        """The ``apiVersion`` string, which is ``group/version``, or just the version for the core API group."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str = "", name: str = "", sub: str = "") -> str:
        """Return the API path of one object, of a namespace's collection, or of the cluster-wide collection."""
        path = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
        if namespace and self.is_namespaced:
            path += f"/namespaces/{namespace}"
        path += f"/{self.plural}"
        return path + (f"/{name}" if name else "") + (f"/{sub}" if sub else "")


LEADER_LEASE: Final = Kind("LeaderLease", group=GROUP, version=VERSION, plural="leaderleases")
LEADER_QUORUM: Final = Kind("LeaderQuorum", group=GROUP, version=VERSION, plural="leaderquorums", is_namespaced=False)
POD: Final = Kind("Pod", group="", version="v1", plural="pods")
NAMESPACE: Final = Kind("Namespace", group="", version="v1", plural="namespaces", is_namespaced=False)
STATEFUL_SET: Final = Kind("StatefulSet", group="apps", version="v1", plural="statefulsets")
CONFIG_MAP: Final = Kind("ConfigMap", group="", version="v1", plural="configmaps")
SERVICE: Final = Kind("Service", group="", version="v1", plural="services")
ENDPOINT_SLICE: Final = Kind("EndpointSlice", group="discovery.k8s.io", version="v1", plural="endpointslices")
LEASE: Final = Kind("Lease", group="coordination.k8s.io", version="v1", plural="leases")
EVENT: Final = Kind("Event", group="events.k8s.io", version="v1", plural="events")
CHILDREN: Final = (LEASE, SERVICE, ENDPOINT_SLICE)
"""The kinds of objects that a LeaderLease owns. Only those with ``LABEL_LEASE`` are cached as children."""


def controllers_of(body: Mapping[str, Any]) -> list[Json]:
    """Return the owner references of an object that are marked as its controller."""
    return [owner for owner in (body.get("metadata") or {}).get("ownerReferences") or () if owner.get("controller")]


def container_statuses(status: Mapping[str, Any]) -> tuple[Json, ...]:
    """Return the statuses of all containers in a pod's status, init containers first."""
    return (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))


def lease_named(kind: str, metadata: Mapping[str, Any]) -> str:
    """Return the lease that an object declares, as ``namespace/name``, or an empty string for any other kind."""
    return f"{metadata.get('namespace')}/{metadata.get('name')}" if kind == LEADER_LEASE.name else ""
