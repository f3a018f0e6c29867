"""Selects pods to evict because they were created without a sidecar. Performs no I/O.

- A pod is evicted only if its controller can recreate it without losing work, and the pod template has the injection
  label.
- A pod whose sidecar was removed after injection is not evicted, because its replacement would lose the sidecar too.
- Each workload has one pod evicted at a time. The next eviction waits until the replacement exists and has a sidecar. A
  ready pod is evicted only after the previous replacement is also ready. This wait has a timeout, because some pods
  become ready only as leader. It has none while the replacement is Pending, as on a full cluster: the workload would
  lose all its pods. Only for its first pod with a sidecar does a second pod make room, or nobody could ever lead.
- A replacement without a sidecar counts as a failure. The delay increases after each failure, and evictions for the
  workload stop when the failure limit is reached.
- A blocked eviction is retried with backoff.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.backoff import grown
from leaderlease.base.manifest.workloads import value_at
from leaderlease.controller.injection.inject import VOLUME_STATE
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import ANNOTATION_STATUS, INJECTED, LABEL_INJECT, Json, controllers_of

RECREATING: Final = frozenset(
    (("apps/v1", "ReplicaSet"), ("apps/v1", "StatefulSet"), ("apps/v1", "DaemonSet"), ("v1", "ReplicationController"))
)
"""Controller kinds whose pods may be evicted.

Jobs are excluded, because an eviction would discard the pod's work and count as a Job failure.
"""
READY_WAIT_S: Final = 60.0
"""How long to wait for the previous replacement pod to become ready before evicting another ready pod."""
FAILURE_PAUSES_S: Final = (10.0, 120.0)
"""Delays after the first and second replacement pod without a sidecar. Evictions stop after the third."""
RETRY_FIRST_S: Final = 1.0
RETRY_GROWTH: Final = 1.5
RETRY_MAX_S: Final = 300.0
"""Bounds of the backoff after a blocked eviction."""
FORGET_S: Final = 3_600.0
"""How long to wait for a replacement pod in a workload that has no other pod to evict."""


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """The eviction state of one workload. Times are in seconds on the monotonic clock.

    Attributes:
        before: The UIDs of the workload's pods at the last eviction, or None if no replacement is pending.
        evicted_s: The time of the last eviction.
        failures: The number of consecutive replacement pods that had no sidecar.
        retry_s: The current retry delay for a blocked eviction. Reset to 0 by a successful eviction.
        due_s: The earliest time for the next eviction.
    """

    before: frozenset[str] | None = None
    evicted_s: float = 0.0
    failures: int = 0
    retry_s: float = 0.0
    due_s: float = 0.0

    @property
    def is_given_up(self) -> bool:
        """Whether evictions have stopped because too many replacement pods had no sidecar."""
        return self.failures > len(FAILURE_PAUSES_S)


def is_missed(pod: Pod) -> bool:
    """Return whether a pod requests a sidecar but has none, and is neither terminating nor finished."""
    return pod.sidecar == "wanted" and not pod.is_terminating and not pod.is_over


def workload_of(body: Json) -> str:
    """Return the UID of the pod's controller, or an empty string if the pod must not be evicted."""
    metadata = body["metadata"]
    owner: Json = next(iter(controllers_of(body)), {})
    if (owner.get("apiVersion"), owner.get("kind")) not in RECREATING or _is_labelled_later(metadata):
        return ""
    return str(owner["uid"])


def was_injected(body: Json) -> bool:
    """Return whether the webhook has injected a sidecar into this pod.

    The sidecar's state volume is also checked, because the annotation could have been copied from another pod.
    """
    is_marked = (body["metadata"].get("annotations") or {}).get(ANNOTATION_STATUS) == INJECTED
    return is_marked and any(one.get("name") == VOLUME_STATE for one in body["spec"].get("volumes") or ())


def _is_labelled_later(metadata: Json) -> bool:
    """Return whether the injection label was added after the pod was created, for example by ``kubectl label``."""
    return any(
        value_at(fields, ("f:metadata", "f:labels", f"f:{LABEL_INJECT}")) is not None and "f:spec" not in fields
        for fields in (entry.get("fieldsV1") or {} for entry in metadata.get("managedFields") or ())
    )


def next_eviction(pods: Sequence[Pod], progress: Progress, now_s: float) -> tuple[Pod | None, Progress | None]:
    """Return the pod to evict now, if any, and the workload's updated eviction state.

    The state is None if the workload no longer needs to be tracked.

    Args:
        pods: All of the workload's pods, with or without a sidecar.
    """
    # The lowest ordinal comes first: a StatefulSet may recreate a pod only when all pods before it are ready.
    missed = sorted(filter(is_missed, pods), key=lambda pod: (len(pod.name), pod.name))
    if progress.before is not None:
        new = [pod for pod in pods if pod.uid not in progress.before]
        waited_s = now_s - progress.evicted_s
        if not new:
            return None, progress if missed or waited_s < FORGET_S else None
        if any(pod.sidecar == "wanted" for pod in new):
            pause_s = FAILURE_PAUSES_S[min(progress.failures, len(FAILURE_PAUSES_S) - 1)]
            return None, Progress(failures=progress.failures + 1, due_s=now_s + pause_s)
        is_starting = waited_s < READY_WAIT_S and not all(pod.is_ready for pod in new)
        is_blocked = any(pod.is_pending for pod in new) and not _is_only_candidate_without_room(pods)
        if missed and missed[0].is_ready and (is_starting or is_blocked):
            return None, progress
        progress = Progress()
    if not missed:
        return None, None
    return None if progress.is_given_up or now_s < progress.due_s else missed[0], progress


def _is_only_candidate_without_room(pods: Sequence[Pod]) -> bool:
    """Return whether just one pod has a sidecar, and it has no host. With a host, it waits for something else."""
    hosts = [pod.node for pod in pods if pod.sidecar != "wanted" and not (pod.is_terminating or pod.is_over)]
    return hosts == [""]


def is_stuck(pods: Sequence[Pod], progress: Progress, now_s: float) -> bool:
    """Return whether the replacement of the last evicted pod is still Pending after the usual time for a start."""
    if progress.before is None or now_s < progress.evicted_s + READY_WAIT_S:
        return False
    return any(pod.is_pending and pod.uid not in progress.before for pod in pods)


def evicted(pods: Sequence[Pod], progress: Progress, now_s: float) -> Progress:
    """Return the workload's updated eviction state after one of ``pods`` has been evicted."""
    return Progress(before=frozenset(pod.uid for pod in pods), evicted_s=now_s, failures=progress.failures)


def postponed(progress: Progress, now_s: float) -> Progress:
    """Return the updated eviction state, with a longer retry delay, after an eviction was blocked."""
    retry_s = grown(progress.retry_s, first=RETRY_FIRST_S, longest=RETRY_MAX_S, factor=RETRY_GROWTH)
    return replace(progress, retry_s=retry_s, due_s=now_s + retry_s)
