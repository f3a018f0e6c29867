"""The pods of the operator's own quorum: on which hosts they are, why one does not run, and which restarts next. Pure.

Rule 1: a restart never costs the majority. The remaining members must form one, and the last restarted node must be
        ready. Kubernetes itself would delete the highest outdated pod of a parallel StatefulSet regardless of the
        others.
Rule 2: pods that do not run or do not vote restart first. That costs nothing, and they may need the new version.
Rule 3: the remaining members must reach each other. A restarted pod has a new address, and two of them can each find
        the other's old one in a DNS cache, while the third still sees both as healthy.
Rule 4: an update stops at the first pod that does not work with the new revision. Until one does, rule 2 does not apply
        either: an outdated pod may recover, and its replacement may never start.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from leaderlease.controller.kube.resource import GROUP, Json
from leaderlease.controller.link.quorum_view import QuorumView
from leaderlease.controller.quorums.pod_trouble import STARTED_S, seconds, trouble_of
from leaderlease.wire.session import NodeStatus

SUFFIX_CLUSTERS: Final = "-clusters"
SUFFIX_PEERS: Final = "-peers"
"""The two ConfigMaps that the operator writes are named after the StatefulSet, with these suffixes."""
ANNOTATION_UPDATE: Final = f"{GROUP}/update-from"
"""On the StatefulSet: the operator restarts its pods for a new revision, from this ordinal on."""
ANNOTATION_REBALANCE: Final = f"{GROUP}/rebalance"
"""On the StatefulSet: ``true`` lets the operator move nodes away from a shared host."""
LABEL_REVISION: Final = "controller-revision-hash"
DNS_CACHE_MAX_S: Final = 60.0
"""How long after a restart the operator waits for a member that does not answer at its name."""
NOT_A_MEMBER: Final = 78
"""Exit code of a node whose disk does not belong to a member."""


class NodePod(msgspec.Struct, frozen=True):
    """A pod of the StatefulSet.

    Attributes:
        name: Name of the pod and of the member.
        revision: Revision of its template.
        is_running: Its container runs.
        ready_s: When it became ready, in Unix seconds; 0 while it is not.
        is_disk_lost: The node exited because its disk does not belong to a member.
        started_s: When its container started, in Unix seconds; 0 while it does not run.
        trouble: Why it fails, as words that follow its name; empty if it is ready, its disk is lost, or no cause is
            known.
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
    ip: str = ""

    @property
    def ordinal(self) -> int:
        """Its number in the StatefulSet."""
        last = self.name.rpartition("-")[2]
        return int(last) if last.isdigit() else 0


class NodeSet(msgspec.Struct, frozen=True):
    """The StatefulSet with its pods.

    Attributes:
        revision: The revision that all pods should have.
        update_from: The first ordinal that this operator restarts; None if it does not manage restarts.
        steady_s: How long a pod must be ready before the next one restarts.
        domain: What follows the name of a pod in its DNS name.
        is_resizable: Its pods read their peers from the ConfigMap that the operator writes.
        namespace: Its namespace.
        release: The Helm release that installed it; empty if Helm did not.
        is_rebalanced: The operator may move its pods away from a shared host.
        rebalance_note: What the operator does about a shared host, or why it does nothing; empty if not known.
        uid: It differs between two installations.
        may_found: Its nodes are not forbidden to start a cluster.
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

    @property
    def old(self) -> tuple[NodePod, ...]:
        """The outdated pods that must restart."""
        first = self.update_from
        return tuple(p for p in self.pods if first is not None and p.ordinal >= first and p.revision != self.revision)


class Restart(msgspec.Struct, frozen=True):
    """The next step of an update.

    Attributes:
        pod: The pod to restart now; None if no pod may restart.
        is_free: The pod does not vote, so its restart costs nothing (rule 2).
        why: What the update is waiting for, in one sentence; empty if it is not waiting.
        is_stuck: The update may need manual intervention.
    """

    pod: NodePod | None = None
    is_free: bool = False
    why: str = ""
    is_stuck: bool = False


def node_set_of(body: Mapping[str, Any], pods: Iterable[Mapping[str, Any]], now_s: float = math.inf) -> NodeSet:
    """Read a StatefulSet and its pods. With ``now_s``, in Unix seconds, a pod that is still starting has no trouble."""
    metadata = body["metadata"]
    spec = body["spec"]
    status = body.get("status") or {}
    annotations = metadata.get("annotations") or {}
    asked = annotations.get(ANNOTATION_UPDATE, "")
    is_ours = asked.isdigit() and (spec.get("updateStrategy") or {}).get("type") == "OnDelete"
    # The revision is unknown until the StatefulSet controller has seen the newest template.
    is_seen = status.get("observedGeneration", 0) >= metadata.get("generation", 0)
    owned = [one for one in pods if _is_owned(one, metadata["uid"])]
    containers = spec.get("template", {}).get("spec", {}).get("containers", ())
    sources = {source.get("configMapRef", {}).get("name") for one in containers for source in one.get("envFrom", ())}
    settings = {variable["name"]: variable.get("value") for one in containers for variable in one.get("env", ())}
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


def _pod(body: Mapping[str, Any], now_s: float) -> NodePod:
    metadata = body["metadata"]
    status = body.get("status") or {}
    containers = status.get("containerStatuses") or ()
    states = [state for one in containers for state in (one.get("state"), one.get("lastState")) if state]
    ready = next((c for c in status.get("conditions") or () if c["type"] == "Ready" and c["status"] == "True"), None)
    running = [one["state"]["running"] for one in containers if "running" in (one.get("state") or {})]
    is_disk_lost = ready is None and any(
        (one.get("terminated") or {}).get("exitCode") == NOT_A_MEMBER for one in states
    )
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
        trouble=trouble_of(status, now_s) if ready is None and not is_disk_lost else "",
        ip=status.get("podIP", ""),
    )


def next_restart(nodes: NodeSet, view: QuorumView, now_s: float) -> Restart:
    """Return which pod restarts next for a new revision.

    Args:
        nodes: All pods.
        view: The state of the quorum.
        now_s: Unix seconds.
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
        # A pod that has restarted out of turn did not vote before, so the update is not the cause of its lost disk.
        suspects = [pod for pod in updated if not pod.is_disk_lost or pod.ordinal > nodes.old[-1].ordinal]
        if suspects:
            return Restart(why=why_not_ready(suspects[-1]))
    if useless:
        return Restart(useless[-1], is_free=True)
    # A member that has lost its disk never becomes ready. The majority check below accounts for it.
    for pod in reversed(nodes.pods):
        if not pod.ready_s and not pod.is_disk_lost:
            return Restart(why=why_not_ready(pod))
        if pod.ready_s and pod not in nodes.old and now_s < pod.ready_s + nodes.steady_s:
            return Restart(why=f"{pod.name} has not been ready for {nodes.steady_s} s yet")
    pod = nodes.old[-1]
    if nodes.replicas > 1 and len(healthy - {pod.name}) <= view.total // 2:
        return Restart(why=f"without {pod.name}, the quorum would lose its majority", is_stuck=True)
    return Restart(pod)


def _is_revision_working(pod: NodePod, view: QuorumView, now_s: float) -> bool:
    """Return whether a pod shows that its revision works. Without a majority, no pod can be ready."""
    return bool(pod.ready_s) or (not view.is_available and pod.is_running and now_s >= pod.started_s + STARTED_S)


def why_not_ready(pod: NodePod) -> str:
    """Name a pod that is not ready, with the cause if it is known."""
    if pod.is_disk_lost:
        return f"{pod.name} exits with code {NOT_A_MEMBER}, because it cannot use its disk"
    return f"{pod.name} {pod.trouble or 'is not ready'}"


def confirm_restart(
    pod: NodePod, nodes: NodeSet, view: QuorumView, statuses: Iterable[NodeStatus], now_s: float
) -> Restart:
    """Return the restart of a voting pod if the others keep a majority without it, by their own reports (rule 3)."""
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
    """Count the host failures that the quorum tolerates, if the hosts with the most members fail first."""
    healthy = {member.name for member in view.members if member.health == "Healthy"}
    left = len(healthy)
    failures = 0
    for _, members in Counter(pod.host for pod in nodes.pods if pod.name in healthy).most_common():
        left -= members
        if left <= view.total // 2:
            break
        failures += 1
    return failures


def crowded(nodes: NodeSet) -> tuple[str, tuple[str, ...]]:
    """Return the host with the most nodes, and these nodes; empty if each node has its own host."""
    hosts = Counter(pod.host for pod in nodes.pods if pod.host)
    [(host, members)] = hosts.most_common(1) or [("", 0)]
    return (host, tuple(pod.name for pod in nodes.pods if pod.host == host)) if members > 1 else ("", ())


def without_scale_owners(body: Json) -> Json | None:
    """Return a patch after which no scaler owns a StatefulSet's replicas; None if none does.

    A server-side apply with another number, such as a rollback by Helm 4, would fail with a conflict.
    """
    metadata = body["metadata"]
    entries = metadata.get("managedFields") or []
    kept = [entry for entry in entries if entry.get("subresource") != "scale"]
    if kept == entries:
        return None
    # The API server ignores an empty list.
    return {"metadata": {"resourceVersion": metadata["resourceVersion"], "managedFields": kept or [{}]}}
