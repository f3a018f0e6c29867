"""Dispatches each queue key to its reconciler, records the result, and schedules retries of failed writes."""

import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Sequence

from leaderlease.controller.actions import Action, Evict, Post
from leaderlease.controller.apply import NotLeading
from leaderlease.controller.attempts import target_of
from leaderlease.controller.injection.eviction_plan import is_missed
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.reconcile import Reconciler
from leaderlease.controller.writer import WriteFailed, Writer, lease_of
from leaderlease.errors import LeaderLeaseError
from leaderlease.log_fields import about

logger = logging.getLogger("leaderlease.operator")


class Dispatcher:
    """Routes work queue keys to their reconcilers. A failure for one key does not affect other keys.

    Attributes:
        pod_checks: Callbacks that receive a pod's namespace and name. They must write through :meth:`write_for_pod`.
    """

    def __init__(
        self, reconciler: Reconciler, writer: Writer, cache: Cache, queue: Queue[QueueKey], metrics: Metrics
    ) -> None:
        self._reconciler = reconciler
        self._writer = writer
        self._cache = cache
        self._queue = queue
        self._metrics = metrics
        self.pod_checks: list[Callable[[str, str], Awaitable[None]]] = []

    async def reconcile(self, key: QueueKey) -> float | None:
        """Reconcile one work queue key. Return the minimum retry delay in seconds, or None if no retry is needed."""
        kind, namespace, name = key
        began = time.perf_counter()
        try:
            pause_s = await self._reconcile_kind(key)
            result = "error" if self._writer.failures(key) else "ok" if pause_s is None else "again"
        except NotLeading:
            result, pause_s = "not_leading", None
        except LeaderLeaseError as error:
            result, pause_s = "error", 0.0
            logger.warning("%s/%s: %s", namespace, name, error, extra=about(lease_of(key)))
        except Exception:
            result, pause_s = "bug", 1.0
            logger.exception("could not reconcile %s/%s", namespace, name, extra=about(lease_of(key)))
        if (next_s := self._writer.next_s(key)) is not None:
            self._queue.add_later(key, next_s)
        self._metrics.reconciles.labels(kind, "ending" if self._writer.is_ending(namespace) else result).inc()
        self._metrics.seconds.labels(kind).observe(time.perf_counter() - began)
        return pause_s

    async def write_for_pod(self, actions: Sequence[Action]) -> None:
        """Execute actions that modify a pod or post an Event about it. Errors from ``Writer.require`` propagate."""
        for action in actions:
            target = target_of(action)
            name = action.body["regarding"]["name"] if isinstance(action, Post) else target.name
            key = ("pod", target.namespace, name)
            try:
                await self._writer.require(key, [action])
            finally:
                if isinstance(action, Evict | Post):  # evictions bypass the queue, but only the queue concludes writes
                    self._queue.add_later(key, self._writer.next_s(key) or 0.0)

    async def _reconcile_kind(self, key: QueueKey) -> float | None:
        kind, namespace, name = key
        if kind == "lease":
            return await self._reconciler.reconcile_lease((namespace, name))
        if kind == "quorum":
            await self._reconciler.reconcile_quorum(name)
        elif kind == "role":
            await self._reconciler.reconcile_role(namespace, name)
        else:
            await self._reconcile_pod(key)
        return None

    async def _reconcile_pod(self, key: QueueKey) -> None:
        _, namespace, name = key
        for check in self.pod_checks:
            with contextlib.suppress(WriteFailed):  # the writer has recorded the failure
                await check(namespace, name)
        pod = self._cache.pod(namespace, name)
        if pod is None:
            self._writer.drop_events(key)
        evictions = [Evict(namespace, name, pod.uid)] if pod is not None and is_missed(pod) else []
        await self._writer.conclude(key, also=map(target_of, evictions))
