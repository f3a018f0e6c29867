"""The operator's configuration."""

from pathlib import Path
from typing import Final

import msgspec

from leaderlease.controller.kube.resource import Json

OWN_LEASE: Final = "operator"
"""The lease in the operator's namespace that elects its active replica."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The operator's configuration.

    Attributes:
        quorums: Endpoints keyed by quorum name. An entry overrides a LeaderQuorum with the same name.
        namespace: The operator's namespace.
        lease_quorum: The quorum that elects the active operator replica.
        identity: The name of this replica.
        watch_namespaces: The namespaces to watch. If empty, all namespaces are watched.
        pod_selector: A label selector for the pods to watch. If empty, all pods are watched.
        listen_http: The HTTP listen address, as host:port. If empty, the HTTP server is disabled.
        resync_s: How often all objects are relisted and reconciled.
        audience: The token audience that nodes accept. If empty, no token verification keys are sent to the nodes.
        kubeconfig: The kubeconfig path. If empty, the in-cluster configuration is used, or ``~/.kube/config`` outside a
            pod.
        tls: The certificate, key and CA file paths for connections to the nodes. If None, TLS is disabled.
        own_quorum: An optional LeaderQuorum manifest, which is applied whenever the object is missing or differs.
        nodes: The name of the StatefulSet, in the operator's namespace, that runs the ``lease_quorum`` nodes. May be
            empty.
        compact_threshold: The number of vacant leases that triggers compaction of the quorum run by ``nodes``. If 0,
            compaction is disabled.
        is_injecting: Whether the webhook is enabled, so that every labeled pod is expected to have a sidecar.
        evict_missed: Whether to evict labeled pods that were created without a sidecar.
        allow_replace: The pairs of a LeaderLease and a Lease in another namespace that it may replace, each as
            ``namespace/name``.
    """

    quorums: dict[str, tuple[str, ...]]
    namespace: str
    lease_quorum: str
    identity: str
    watch_namespaces: tuple[str, ...] = ()
    pod_selector: str = ""
    listen_http: str = ""
    resync_s: float = 300.0
    audience: str = "leaderlease"
    kubeconfig: str = ""
    context: str = ""
    tls: tuple[Path | None, Path | None, Path] | None = None
    own_quorum: Json | None = None
    nodes: str = ""
    compact_threshold: int = 0
    is_injecting: bool = False
    evict_missed: bool = False
    allow_replace: frozenset[tuple[str, str]] = frozenset()
