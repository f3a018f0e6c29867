"""Decides which pod is evicted because it has missed its sidecar. Pure.

Rule 1: only a pod is evicted that its controller recreates without losing work, from a template with the label.
Rule 2: a pod whose sidecar was removed after the injection stays, because its replacement would lose it, too.
Rule 3: a workload loses one pod at a time. The next eviction waits until the replacement exists and has its sidecar.
        A ready pod also waits until that replacement is ready, but not forever: some pods are ready only as leader.
Rule 4: a replacement without a sidecar is a failure. After each one the pause grows, and the last one ends the
        evictions of this workload.
Rule 5: an eviction that is not possible now is tried again, with growing pauses.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.backoff import grown
from leaderlease.controller.injection.inject import VOLUME_STATE
from leaderlease.controller.kube.resource import ANNOTATION_STATUS, INJECTED, LABEL_INJECT, Json, Pod
from leaderlease.parsing.workloads import value_at

RECREATING: Final = frozenset(
    (("apps/v1", "ReplicaSet"), ("apps/v1", "StatefulSet"), ("apps/v1", "DaemonSet"), ("v1", "ReplicationController"))
)
"""Controllers whose pods may be evicted. A Job would lose its work, and count the eviction as a failure."""
READY_WAIT_S: Final = 60.0
"""How long a ready pod waits for the previous replacement to become ready."""
FAILURE_PAUSES_S: Final = (10.0, 120.0)
"""Pauses after the first and the second failure. No eviction follows the third."""
RETRY_FIRST_S: Final = 1.0
RETRY_GROWTH: Final = 1.5
RETRY_MAX_S: Final = 300.0
"""Bounds of the pause after an eviction that was not possible."""
FORGET_S: Final = 3_600.0
"""How long a replacement is expected in a workload that has no other pod to evict."""


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """The evictions of one workload. Times are those of a monotonic clock.

    Attributes:
        before: Uids of its pods at the last eviction; None if no replacement is expected.
        evicted_s: The time of that eviction.
        failures: Consecutive replacements without a sidecar.
        retry_s: The last pause of rule 5; 0 after an eviction.
        due_s: No pod is evicted before this time.
    """

    before: frozenset[str] | None = None
    evicted_s: float = 0.0
    failures: int = 0
    retry_s: float = 0.0
    due_s: float = 0.0

    @property
    def is_given_up(self) -> bool:
        """Whether evictions have failed too often (rule 4)."""
        return self.failures > len(FAILURE_PAUSES_S)


def is_missed(pod: Pod) -> bool:
    """Return whether a pod wants a sidecar, has none, and is not ending anyway."""
    return pod.sidecar == "wanted" and not pod.is_terminating and not pod.is_over


def workload_of(body: Json) -> str:
    """Return the uid of the controller that would replace this pod; empty if the pod must stay (rules 1 and 2)."""
    metadata = body["metadata"]
    owner: Json = next((one for one in metadata.get("ownerReferences") or () if one.get("controller")), {})
    if (owner.get("apiVersion"), owner.get("kind")) not in RECREATING or _is_labelled_later(metadata):
        return ""
    return str(owner["uid"])


def was_injected(body: Json) -> bool:
    """Return whether the webhook has changed this pod (rule 2). The annotation alone may be a copy."""
    is_marked = (body["metadata"].get("annotations") or {}).get(ANNOTATION_STATUS) == INJECTED
    return is_marked and any(one.get("name") == VOLUME_STATE for one in body["spec"].get("volumes") or ())


def _is_labelled_later(metadata: Json) -> bool:
    """Return whether the label was set by somebody who did not create the pod, as ``kubectl label`` does."""
    return any(
        value_at(fields, ("f:metadata", "f:labels", f"f:{LABEL_INJECT}")) is not None and "f:spec" not in fields
        for fields in (entry.get("fieldsV1") or {} for entry in metadata.get("managedFields") or ())
    )


def next_eviction(pods: Sequence[Pod], progress: Progress, now_s: float) -> tuple[Pod | None, Progress | None]:
    """Return the pod to evict now, if any, and the new progress; None if there is nothing to remember.

    Args:
        pods: The pods of one workload, with and without sidecars.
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
        if missed and missed[0].is_ready and waited_s < READY_WAIT_S and not all(pod.is_ready for pod in new):
            return None, progress
        progress = Progress()
    if not missed:
        return None, None
    return None if progress.is_given_up or now_s < progress.due_s else missed[0], progress


def evicted(pods: Sequence[Pod], progress: Progress, now_s: float) -> Progress:
    """Return the progress after one of these pods was evicted."""
    return Progress(before=frozenset(pod.uid for pod in pods), evicted_s=now_s, failures=progress.failures)


def postponed(progress: Progress, now_s: float) -> Progress:
    """Return the progress after an eviction that was not possible (rule 5)."""
    retry_s = grown(progress.retry_s, first=RETRY_FIRST_S, longest=RETRY_MAX_S, factor=RETRY_GROWTH)
    return replace(progress, retry_s=retry_s, due_s=now_s + retry_s)
