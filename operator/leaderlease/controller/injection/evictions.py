"""Evicts pods that were created without a sidecar, so that their replacements get a sidecar from the webhook.

The ``eviction_plan`` module selects the pod, and the ``dry_run`` module uses a dry run to verify that the replacement
would get a sidecar. Only the active operator replica evicts pods, and it respects PodDisruptionBudgets.
"""

import asyncio
import logging
import time
import zlib
from collections import defaultdict
from dataclasses import dataclass
from typing import Final, NamedTuple

from leaderlease.controller.actions import Action, Evict
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.injection.dry_run import OF_ANOTHER, rehearse
from leaderlease.controller.injection.eviction_plan import (
    Progress,
    evicted,
    is_missed,
    is_stuck,
    next_eviction,
    postponed,
    was_injected,
    workload_of,
)
from leaderlease.controller.injection.warnings import pod_event
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import POD
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.writer import Writer
from leaderlease.errors import LeaderLeaseError

PERIOD_S: Final = 1.0
"""How often the cached pods are checked."""
READ_RETRY_S: Final = 5.0
WORKLOADS_MAX: Final = 8
"""Maximum number of workloads processed concurrently."""
QUIET_RETRY_S: Final = 3.0
"""Minimum retry delay at which a blocked eviction is reported in an Event.

This avoids spurious Events while the webhook is starting.
"""
BUDGET: Final = "a PodDisruptionBudget does not allow it now"
GIVEN_UP: Final = (
    "the replacements of earlier pods got no {} either: check whether another webhook undoes the injection"
)
STUCK: Final = "the replacement of the previous pod is still Pending: `kubectl describe` of that pod says why"

logger = logging.getLogger("leaderlease.operator.evictions")


class Origin(NamedTuple):
    """Pod details that are needed for eviction but are not in the pod cache.

    Attributes:
        workload: The UID of the pod's controller, or an empty string if the pod must not be evicted.
        was_injected: Whether a sidecar was ever injected into the pod.
    """

    workload: str
    was_injected: bool


@dataclass(eq=False, repr=False)
class Evictions:
    """Periodically evicts pods that were created without a sidecar."""

    settings: Settings
    api: Api
    cache: Cache
    queue: Queue[QueueKey]
    leadership: Leadership
    writer: Writer

    def __post_init__(self) -> None:
        self._slots = asyncio.Semaphore(WORKLOADS_MAX)
        self._origins: dict[str, Origin] = {}
        """The ``Origin`` of each pod that has been fetched from the API server, keyed by pod UID."""
        self._progress: dict[str, Progress] = {}
        self._leases: dict[str, tuple[str, frozenset[str]]] = {}
        """The namespace and lease names of each workload in ``_progress``, used to avoid fetching unrelated pods."""
        self._reported: dict[str, str] = {}
        """The most recently reported reason for skipping an eviction, for each workload in ``_progress``."""

    async def run(self) -> None:
        """Periodically find and evict pods that are missing their sidecar, until cancelled."""
        while True:
            await asyncio.sleep(max(PERIOD_S, self.api.pause_s))
            if not (self.settings.is_injecting and self.settings.evict_missed and self.leadership.is_held):
                continue
            try:
                workloads = await self._workloads()
            except LeaderLeaseError as error:
                logger.warning("could not list pods without a sidecar: %s", error)
                await asyncio.sleep(READ_RETRY_S)
                continue
            await asyncio.gather(*(self._advance(uid, workloads[uid]) for uid in {*workloads, *self._progress}))

    def _is_candidate(self, pod: Pod) -> bool:
        """Return whether the pod is missing its sidecar, and requests an existing lease."""
        if not is_missed(pod):
            return False
        return any(self.cache.lease((pod.namespace, name)) is not None for name in pod.injected)

    async def _workloads(self) -> defaultdict[str, list[Pod]]:
        """Return pods grouped by their controller's UID.

        A workload is included only if it may need an eviction or is waiting for a replacement pod.
        """
        pods = self.cache.all_pods()
        affected = {(pod.namespace, pod.injected) for pod in pods if self._is_candidate(pod)}
        affected |= set(self._leases.values())
        self._origins = {pod.uid: self._origins[pod.uid] for pod in pods if pod.uid in self._origins}
        found: defaultdict[str, list[Pod]] = defaultdict(list)
        for pod in pods:
            origin = await self._origin(pod) if (pod.namespace, pod.injected) in affected else None
            if origin is not None and origin.workload:
                found[origin.workload].append(pod)
        return found

    async def _origin(self, pod: Pod) -> Origin | None:
        if pod.uid not in self._origins:
            body = await self.api.get(POD, pod.namespace, pod.name)
            if body is not None and body["metadata"]["uid"] == pod.uid:
                self._origins[pod.uid] = Origin(workload_of(body), was_injected(body))
        return self._origins.get(pod.uid)

    async def _advance(self, workload: str, pods: list[Pod]) -> None:
        """Update a workload's eviction state, and evict its next pod if an eviction is due."""
        pod, progress = next_eviction(pods, self._progress.get(workload, Progress()), time.monotonic())
        if progress is None:
            self._progress.pop(workload, None)
            self._leases.pop(workload, None)
            self._reported.pop(workload, None)
            return
        if pods:
            self._leases[workload] = (pods[0].namespace, pods[0].injected)
        self._progress[workload] = progress
        left = next(filter(is_missed, pods), None)
        if left is not None and (progress.is_given_up or is_stuck(pods, progress, time.monotonic())):
            await self._report(workload, left, GIVEN_UP.format(left.addition) if progress.is_given_up else STUCK)
        if pod is None or self._origins[pod.uid].was_injected or not self._is_candidate(pod):
            return
        async with self._slots:
            obstacle = await self._evict(pod)
        if not obstacle:
            self._progress[workload] = evicted(pods, progress, time.monotonic())
            note = "the pod had no sidecar, so it could never lead: it was evicted, and its replacement gets one"
            if pod.annotated_lease:
                note = "the pod had no Lease endpoint: it was evicted, and its replacement gets one"
            elif pod.is_singleton:
                note = "the pod had no wrapper for its program: it was evicted, and its replacement gets one"
            elif pod.is_direct:
                note = "the pod had no credentials for the nodes: it was evicted, and its replacement gets them"
            await self._post_event(pod, reason="EvictedForInjection", note=note, key="evicted")
            return
        self._progress[workload] = progress = postponed(progress, time.monotonic())
        if progress.retry_s >= QUIET_RETRY_S and obstacle != OF_ANOTHER:
            await self._report(workload, pod, obstacle)

    async def _evict(self, pod: Pod) -> str:
        """Evict a pod if its replacement would get a sidecar.

        Return an empty string on success, or the reason why the pod was not evicted.
        """
        try:
            if obstacle := await rehearse(self.api, pod, self.settings.namespace):
                return obstacle
            await self._write(pod, Evict(pod.namespace, pod.name, pod.uid))
            found = await self.api.get(POD, pod.namespace, pod.name)
        except LeaderLeaseError as error:
            return str(error)
        if found is None or found["metadata"]["uid"] != pod.uid or "deletionTimestamp" in found["metadata"]:
            return ""
        return BUDGET

    async def _report(self, workload: str, pod: Pod, obstacle: str) -> None:
        if self._reported.get(workload) != obstacle:
            self._reported[workload] = obstacle
            note = f"the pod has no {pod.addition}, but is not evicted: {obstacle}"
            await self._post_event(
                pod, reason="EvictionSkipped", note=note, key=f"{zlib.crc32(obstacle.encode()):08x}.skipped"
            )

    async def _post_event(self, pod: Pod, reason: str, note: str, key: str) -> None:
        logger.warning("%s/%s: %s", pod.namespace, pod.name, note)
        try:
            await self._write(pod, pod_event(pod, reason, action="Evict", note=note, key=key, now=now_text()))
        except LeaderLeaseError as error:
            logger.warning("%s/%s: the Event %s cannot be created: %s", pod.namespace, pod.name, reason, error)

    async def _write(self, pod: Pod, action: Action) -> None:
        key = QueueKey(Subject.POD, pod.namespace, pod.name)
        try:
            await self.writer.submit(key, action)
        finally:
            # Only a pass over the pod retries an Event, or forgets a failure.
            self.queue.add_later(key, self.writer.next_s(key) or 0.0)
