"""Evicts pods that have missed their sidecar, so that their replacements get one.

``eviction_plan`` chooses the pod, and ``rehearsal`` proves that the eviction would help. Only the active replica
evicts, and it respects disruption budgets.
"""

import asyncio
import logging
import time
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from leaderlease.controller.actions import Action, Evict
from leaderlease.controller.injection.eviction_plan import (
    Progress,
    evicted,
    is_missed,
    next_eviction,
    postponed,
    was_injected,
    workload_of,
)
from leaderlease.controller.injection.inject import NAMESPACES_NEVER
from leaderlease.controller.injection.rehearsal import OF_ANOTHER, rehearse
from leaderlease.controller.injection.warnings import pod_event
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.resource import POD, Pod
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.errors import LeaderLeaseError

PERIOD_S: Final = 1.0
"""How often the cached pods are checked."""
READ_RETRY_S: Final = 5.0
WORKLOADS_MAX: Final = 8
"""Workloads that are handled concurrently."""
QUIET_RETRY_S: Final = 3.0
"""An obstacle gets an Event when the pause between attempts has grown to this. A starting webhook causes none."""
BUDGET: Final = "a PodDisruptionBudget does not allow it now"
GIVEN_UP: Final = "the replacements of earlier pods got no sidecar either: check whether another webhook removes it"

logger = logging.getLogger("leaderlease.operator.evictions")


class Origin(NamedTuple):
    """The facts about a pod that the cache does not keep."""

    workload: str
    was_injected: bool


class Evictions:
    """Checks the cached pods, and evicts those that have missed their sidecar.

    Args:
        api: The API server.
        cache: Has the pods and the LeaderLeases.
        apply: Carries out actions.
        is_active: Whether this replica evicts now.
        own_namespace: The operator's namespace.
    """

    def __init__(
        self,
        api: Api,
        cache: Cache,
        apply: Callable[[Sequence[Action]], Awaitable[None]],
        *,
        is_active: Callable[[], bool],
        own_namespace: str,
    ) -> None:
        self._api = api
        self._cache = cache
        self._apply = apply
        self._is_active = is_active
        self._own_namespace = own_namespace
        self._slots = asyncio.Semaphore(WORKLOADS_MAX)
        self._origins: dict[str, Origin] = {}
        """By uid, for cached pods only."""
        self._progress: dict[str, Progress] = {}
        self._leases: dict[str, tuple[str, frozenset[str]]] = {}
        """Namespace and leases of each workload in ``_progress``. Pods with other leases need not be read."""
        self._reported: dict[str, str] = {}
        """The last obstacle that got an Event, for each workload in ``_progress``."""

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await asyncio.sleep(max(PERIOD_S, self._api.pause_s))
            if not self._is_active():
                continue
            try:
                workloads = await self._workloads()
            except LeaderLeaseError as error:
                logger.warning("pods without a sidecar cannot be read: %s", error)
                await asyncio.sleep(READ_RETRY_S)
                continue
            await asyncio.gather(*(self._advance(uid, workloads[uid]) for uid in {*workloads, *self._progress}))

    def _is_candidate(self, pod: Pod) -> bool:
        """Return whether a sidecar would let this pod compete for an existing lease."""
        if not is_missed(pod) or pod.namespace in (*NAMESPACES_NEVER, self._own_namespace):
            return False
        return any(self._cache.lease((pod.namespace, name)) is not None for name in pod.injected)

    async def _workloads(self) -> defaultdict[str, list[Pod]]:
        """Return the pods of each workload that may need an eviction, or awaits a replacement."""
        pods = self._cache.all_pods()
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
            body = await self._api.get(POD, pod.namespace, pod.name)
            if body is not None and body["metadata"]["uid"] == pod.uid:
                self._origins[pod.uid] = Origin(workload_of(body), was_injected(body))
        return self._origins.get(pod.uid)

    async def _advance(self, workload: str, pods: list[Pod]) -> None:
        """Take the next step for one workload."""
        pod, progress = next_eviction(pods, self._progress.get(workload, Progress()), time.monotonic())
        if progress is None:
            self._progress.pop(workload, None)
            self._leases.pop(workload, None)
            self._reported.pop(workload, None)
            return
        if pods:
            self._leases[workload] = (pods[0].namespace, pods[0].injected)
        self._progress[workload] = progress
        if progress.is_given_up and (left := next(filter(is_missed, pods), None)) is not None:
            await self._report(workload, left, GIVEN_UP)
        if pod is None or self._origins[pod.uid].was_injected or not self._is_candidate(pod):
            return
        async with self._slots:
            obstacle = await self._evict(pod)
        if not obstacle:
            self._progress[workload] = evicted(pods, progress, time.monotonic())
            note = "the pod had no sidecar, so it could never lead: it was evicted, and its replacement gets one"
            await self._post_event(pod, reason="EvictedForInjection", note=note, key="evicted")
            return
        self._progress[workload] = progress = postponed(progress, time.monotonic())
        if progress.retry_s >= QUIET_RETRY_S and obstacle != OF_ANOTHER:
            await self._report(workload, pod, obstacle)

    async def _evict(self, pod: Pod) -> str:
        """Evict a pod if that helps; return why it stays, or empty."""
        try:
            if obstacle := await rehearse(self._api, pod, self._own_namespace):
                return obstacle
            await self._apply([Evict(pod.namespace, pod.name, pod.uid)])
            found = await self._api.get(POD, pod.namespace, pod.name)
        except LeaderLeaseError as error:
            return str(error)
        if found is None or found["metadata"]["uid"] != pod.uid or "deletionTimestamp" in found["metadata"]:
            return ""
        return BUDGET

    async def _report(self, workload: str, pod: Pod, obstacle: str) -> None:
        if self._reported.get(workload) != obstacle:
            self._reported[workload] = obstacle
            note = f"the pod has no sidecar, but is not evicted: {obstacle}"
            await self._post_event(
                pod, reason="EvictionSkipped", note=note, key=f"{zlib.crc32(obstacle.encode()):08x}.skipped"
            )

    async def _post_event(self, pod: Pod, reason: str, note: str, key: str) -> None:
        logger.warning("%s/%s: %s", pod.namespace, pod.name, note)
        try:
            await self._apply([pod_event(pod, reason, action="Evict", note=note, key=key, now=now_text())])
        except LeaderLeaseError as error:
            logger.warning("%s/%s: the Event %s cannot be created: %s", pod.namespace, pod.name, reason, error)
