"""Pure functions that analyze the quorum's pods: their placement, their failures and their restart order.

- A restart must not cause the quorum to lose its majority. The remaining members must form a majority, and the
  previously restarted node must be ready. Kubernetes' own rolling update of a parallel StatefulSet would delete the
  outdated pod with the highest ordinal regardless of the state of the other pods.
- Pods that are not running or not voting are restarted first. Restarting them does not affect the majority, and they
  may need the new version.
- The remaining members must be able to reach each other. A restarted pod has a new address, so two restarted pods can
  each resolve the other to a stale, cached address while a third node sees both as healthy.
- An update stops at the first pod that fails with the new revision. Even pods that do not vote are then left alone
  until an updated pod works, because an outdated pod may recover while its replacement may never start.
- Only the node's own container shows whether it votes. A failure of another container does not make a restart free, and
  in an outdated pod it does not stop the update, which may be the repair.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.quorum_status import Access
from leaderlease.controller.kube.resource import GROUP, Json, container_statuses
from leaderlease.controller.quorums.pod_failures import CONTAINER, STARTED_S, is_unwritable, seconds, trouble_of
from leaderlease.wire.session import NodeStatus

SUFFIX_CLUSTERS: Final = "-clusters"
SUFFIX_PEERS: Final = "-peers"
"""The two ConfigMaps that the operator writes are named after the StatefulSet, with these suffixes."""
ANNOTATION_UPDATE: Final = f"{GROUP}/update-from"
"""StatefulSet annotation: the lowest ordinal of the pods that the operator restarts for a new revision."""
ANNOTATION_REBALANCE: Final = f"{GROUP}/rebalance"
"""StatefulSet annotation: ``true`` lets the operator move nodes away from a shared host."""
LABEL_REVISION: Final = "controller-revision-hash"
DNS_CACHE_MAX_S: Final = 60.0
"""How long after a restart the operator waits for a member that is unreachable under its DNS name."""
NOT_A_MEMBER: Final = 78
"""Exit code of a node whose disk does not belong to a member."""


class NodePod(msgspec.Struct, frozen=True):
    """The observed state of one pod in the quorum's StatefulSet.

    Attributes:
        name: The pod name, which is also the member name.
        revision: The StatefulSet revision from which the pod was created.
        is_running: Whether the node's container is running.
        ready_s: The Unix time at which the pod became ready, or 0 if it is not ready.
        is_disk_lost: Whether the node exited because its disk does not belong to a member.
        started_s: The Unix time at which the container started, or 0 if it is not running.
        trouble: Why the pod is failing, as a phrase such as "cannot be scheduled". Empty if the pod is ready, its disk
            is lost, or the cause is unknown.
        is_other_unready: Whether the node's container is ready, and another container is not.
    """

    name: str
    uid: str
    host: str
    revision: str
    is_running: bool
    ready_s: float
    is_terminating: bool
    is_disk_lost: bool
    started_s: float = 0.0
    trouble: str = ""
    is_unwritable: bool = False
    ip: str = ""
    is_other_unready: bool = False

    @property
    def ordinal(self) -> int:
        """The pod's ordinal in the StatefulSet."""
        last = self.name.rpartition("-")[2]
        return int(last) if last.isdigit() else 0


class NodeSet(msgspec.Struct, frozen=True):
    """The observed state of the quorum's StatefulSet and its pods.

    Attributes:
        revision: The revision that all pods should have.
        update_from: The lowest pod ordinal that the operator restarts, or None if it does not manage restarts.
        steady_s: How long a pod must be ready before the next pod is restarted.
        domain: The DNS suffix that follows the pod name.
        is_resizable: Whether the pods read their peer list from the operator-managed ConfigMap.
        namespace: The StatefulSet's namespace.
        release: The Helm release name, or empty if the StatefulSet was not installed by Helm.
        is_rebalanced: Whether the operator may move pods off a shared host.
        rebalance_note: A message that describes the rebalancing progress or why no pod is moved. Empty if unknown.
        uid: The StatefulSet's UID, which changes on reinstallation.
        may_found: Whether the nodes are allowed to bootstrap a new cluster.
        access: How to reach the nodes from outside the cluster (``access.py``), or None if that is unknown.
    """

    name: str
    replicas: int
    revision: str
    update_from: int | None
    steady_s: int
    pods: tuple[NodePod, ...] = ()
    domain: str = ""
    is_resizable: bool = False
    namespace: str = ""
    release: str = ""
    is_rebalanced: bool = False
    rebalance_note: str = ""
    uid: str = ""
    may_found: bool = True
    access: Access | None = None

    @property
    def old(self) -> tuple[NodePod, ...]:
        """The pods that run an outdated revision and must be restarted."""
        first = self.update_from
        return tuple(p for p in self.pods if first is not None and p.ordinal >= first and p.revision != self.revision)


class Restart(msgspec.Struct, frozen=True):
    """The next step of a rolling update.

    Attributes:
        pod: The pod to restart now, or None if no pod may be restarted.
        is_free: Whether the pod is not voting, in which case its restart cannot affect the majority.
        why: A sentence that describes what the update is waiting for, or empty if it is not waiting.
        is_stuck: Whether the update may need manual intervention.
    """

    pod: NodePod | None = None
    is_free: bool = False
    why: str = ""
    is_stuck: bool = False


def container_settings(body: Mapping[str, Any]) -> dict[str, str | None]:
    """Return the environment variables of the node's container in a StatefulSet. A reference has the value None."""
    containers = _own(body["spec"].get("template", {}).get("spec", {}).get("containers", ()))
    return {variable["name"]: variable.get("value") for one in containers for variable in one.get("env", ())}


def pod_selector(body: Mapping[str, Any]) -> str:
    """Return the label selector for the pods of a StatefulSet, as kubectl takes it."""
    labels = body["spec"]["selector"].get("matchLabels") or {}
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def node_set_of(body: Mapping[str, Any], pods: Iterable[Mapping[str, Any]], now_s: float = math.inf) -> NodeSet:
    """Build a ``NodeSet`` from a StatefulSet and its pods.

    If the current Unix time is passed as ``now_s``, pods that are still starting are not reported as failing.
    """
    metadata = body["metadata"]
    spec = body["spec"]
    status = body.get("status") or {}
    annotations = metadata.get("annotations") or {}
    asked = annotations.get(ANNOTATION_UPDATE, "")
    is_ours = asked.isdigit() and (spec.get("updateStrategy") or {}).get("type") == "OnDelete"
    # The revision is unknown until the StatefulSet controller has seen the newest template.
    is_seen = status.get("observedGeneration", 0) >= metadata.get("generation", 0)
    owned = [one for one in pods if _is_owned(one, metadata["uid"])]
    containers = _own(spec.get("template", {}).get("spec", {}).get("containers", ()))
    sources = {source.get("configMapRef", {}).get("name") for one in containers for source in one.get("envFrom", ())}
    settings = container_settings(body)
    return NodeSet(
        name=metadata["name"],
        replicas=spec.get("replicas", 1),
        revision=status.get("updateRevision", ""),
        update_from=int(asked) if is_ours and is_seen and status.get("updateRevision") else None,
        steady_s=spec.get("minReadySeconds", 0),
        pods=tuple(sorted((_pod(one, now_s) for one in owned), key=lambda one: one.ordinal)),
        domain=f"{spec.get('serviceName')}.{metadata.get('namespace')}.svc",
        is_resizable=metadata["name"] + SUFFIX_PEERS in sources,
        namespace=metadata.get("namespace", ""),
        release=annotations.get("meta.helm.sh/release-name", ""),
        is_rebalanced=is_seen and annotations.get(ANNOTATION_REBALANCE) == "true",
        uid=metadata["uid"],
        may_found=settings.get("LEADERLEASE_BOOTSTRAP") != "false",
    )


def _is_owned(pod: Mapping[str, Any], uid: str) -> bool:
    return any(owner["uid"] == uid for owner in pod["metadata"].get("ownerReferences") or ())


def _own(containers: Sequence[Json]) -> Sequence[Json]:
    """Select the node's container, or its status. If a custom manifest has renamed it, all containers count."""
    return [one for one in containers if one.get("name") == CONTAINER] or containers


def _pod(body: Mapping[str, Any], now_s: float) -> NodePod:
    metadata = body["metadata"]
    status = body.get("status") or {}
    containers = _own(status.get("containerStatuses") or ())
    every = container_statuses(status)
    is_node_ready = bool(containers) and all(one.get("ready") for one in containers)
    is_other_unready = is_node_ready and not all(one.get("ready") for one in every)
    states = [state for one in containers for state in (one.get("state"), one.get("lastState")) if state]
    ready = next((c for c in status.get("conditions") or () if c["type"] == "Ready" and c["status"] == "True"), None)
    running = [one["state"]["running"] for one in containers if "running" in (one.get("state") or {})]
    exit_codes = [(one.get("terminated") or {}).get("exitCode") for one in states]
    is_disk_lost = ready is None and not is_other_unready and NOT_A_MEMBER in exit_codes
    return NodePod(
        name=metadata["name"],
        uid=metadata["uid"],
        host=(body.get("spec") or {}).get("nodeName") or "",
        revision=(metadata.get("labels") or {}).get(LABEL_REVISION, ""),
        is_running=bool(containers) and len(running) == len(containers),
        ready_s=seconds(ready["lastTransitionTime"]) if ready is not None else 0.0,
        is_terminating="deletionTimestamp" in metadata,
        is_disk_lost=is_disk_lost,
        started_s=max((seconds(one.get("startedAt")) for one in running), default=0.0),
        trouble=trouble_of(body, now_s) if ready is None and not is_disk_lost else "",
        is_unwritable=is_unwritable(status),
        ip=status.get("podIP", ""),
        is_other_unready=is_other_unready,
    )


def next_restart(nodes: NodeSet, view: QuorumView, now_s: float, too_old: Collection[str] = ()) -> Restart:
    """Choose the next pod to restart in a rolling update, or return the reason for waiting.

    Args:
        nodes: The StatefulSet and its pods.
        view: The observed quorum state.
        now_s: The current Unix time.
        too_old: The members that the updated nodes refuse for their release. They restart first.
    """
    if not nodes.old:
        return Restart()
    going = [pod.name for pod in nodes.pods if pod.is_terminating]
    if going or len(nodes.pods) < nodes.replicas:
        return Restart(why=f"{', '.join(going) or 'a pod'} is being replaced")
    healthy = {member.name for member in view.members if member.health == "Healthy"} if view.is_available else set()
    useless = [pod for pod in nodes.old if not pod.is_running or (view.is_available and pod.name not in healthy)]
    updated = [pod for pod in nodes.pods if pod.revision == nodes.revision]
    is_proven = any(_is_revision_working(pod, view, now_s) for pod in updated)
    if updated and not is_proven:
        # A pod that was restarted out of order was already not voting, so the update did not cause its lost disk.
        suspects = [pod for pod in updated if not pod.is_disk_lost or pod.ordinal > nodes.old[-1].ordinal]
        if suspects:
            return Restart(why=why_not_ready(suspects[-1]))
    if useless:
        return Restart(useless[-1], is_free=True)
    # A member that has lost its disk never becomes ready. The majority check below accounts for it.
    for pod in reversed(nodes.pods):
        if not pod.ready_s and not pod.is_disk_lost and not (pod.is_other_unready and pod in nodes.old):
            return Restart(why=why_not_ready(pod))
        if pod.ready_s and pod not in nodes.old and now_s < pod.ready_s + nodes.steady_s:
            return Restart(why=f"{pod.name} has not been ready for {nodes.steady_s} s yet")
    pod = max(nodes.old, key=lambda one: (one.name in too_old, one.ordinal))
    if nodes.replicas > 1 and len(healthy - {pod.name}) <= view.total // 2:
        return Restart(why=f"without {pod.name}, the quorum would lose its majority", is_stuck=True)
    return Restart(pod)


def _is_revision_working(pod: NodePod, view: QuorumView, now_s: float) -> bool:
    """Return whether an updated pod runs successfully with its revision.

    Normally the pod must be ready. No pod can be ready while the quorum has no majority, so in that case it is enough
    that the pod has been running for ``STARTED_S``.
    """
    return bool(pod.ready_s) or (not view.is_available and pod.is_running and now_s >= pod.started_s + STARTED_S)


def why_not_ready(pod: NodePod) -> str:
    """Return a message stating that a pod is not ready, including the cause if it is known."""
    if pod.is_disk_lost:
        return f"{pod.name} exits with code {NOT_A_MEMBER}, because it cannot use its disk"
    return f"{pod.name} {pod.trouble or 'is not ready'}"


def confirm_restart(
    pod: NodePod, nodes: NodeSet, view: QuorumView, statuses: Iterable[NodeStatus], now_s: float
) -> Restart:
    """Approve restarting a voting pod only if the other nodes can still reach a majority without it."""
    reports = {status.name: status for status in statuses}
    healthy = {member.name for member in view.members if member.health == "Healthy"}
    for other in (one for one in nodes.pods if one.name in healthy - {pod.name}):
        status = reports.get(other.name)
        if status is None:
            if other not in nodes.old and now_s < other.ready_s + DNS_CACHE_MAX_S:
                return Restart(why=f"{other.name} does not answer at its DNS name yet")
        elif status.is_disk_stalled:
            return Restart(why=f"the disk of {other.name} does not answer")
        elif 1 + sum(is_up and name != pod.name for name, _, is_up, _ in status.peers) <= view.total // 2:
            return Restart(why=f"without {pod.name}, {other.name} would not reach a majority yet")
    return Restart(pod)


def failures_tolerated(nodes: NodeSet, view: QuorumView) -> int:
    """Return how many host failures the quorum tolerates, assuming the hosts with the most members fail first."""
    if not view.is_available:
        return 0
    names = {member.name for member in view.members}
    found = (_hosts_to_spare(nodes, names - unusable, view.total) for unusable in view.tolerance.unusable)
    return min((view.can_lose, *found))


def _hosts_to_spare(nodes: NodeSet, healthy: set[str], total: int) -> int:
    left = len(healthy)
    failures = 0
    for _, members in Counter(pod.host for pod in nodes.pods if pod.name in healthy).most_common():
        left -= members
        if left <= total // 2:
            break
        failures += 1
    return failures


def crowded(nodes: NodeSet) -> tuple[str, tuple[str, ...]]:
    """Return the host that runs the most quorum nodes, along with the names of those nodes.

    Return empty values if every node runs on a separate host.
    """
    hosts = Counter(pod.host for pod in nodes.pods if pod.host)
    [(host, members)] = hosts.most_common(1) or [("", 0)]
    return (host, tuple(pod.name for pod in nodes.pods if pod.host == host)) if members > 1 else ("", ())


def without_scale_owners(body: Json) -> Json | None:
    """Return a patch that removes the scale subresource's field managers from a StatefulSet, or None if not needed.

    If those field managers remained, a server-side apply with a different replica count, such as a Helm 4 rollback,
    would fail with a conflict.
    """
    metadata = body["metadata"]
    entries = metadata.get("managedFields") or []
    kept = [entry for entry in entries if entry.get("subresource") != "scale"]
    if kept == entries:
        return None
    # The API server ignores an empty list.
    return {"metadata": {"resourceVersion": metadata["resourceVersion"], "managedFields": kept or [{}]}}
