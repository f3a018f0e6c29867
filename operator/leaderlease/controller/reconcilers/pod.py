"""Reconciles a pod: its warning Events, its CA bundle, and a role label that has lost its LeaderLease."""

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from typing import Final

from leaderlease.controller.actions import Evict, Label
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.injection.eviction_plan import is_missed
from leaderlease.controller.injection.warnings import GRACE_S, plan_bystander, plan_pod, plan_wrong_options
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import LEADER_QUORUM, POD
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import is_declared_by_hand, is_of_another
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.pki.ca_bundle import CaBundle
from leaderlease.controller.writer import WriteFailed, Writes
from leaderlease.errors import LeaderLeaseError

TOLD_MAX: Final = 4_096
"""Maximum number of posted Events remembered to avoid duplicates."""
LOOK_UP_TIMEOUT_S: Final = 1.0
"""How long a worker waits for a declaration that the operator has not read yet."""

ca_logger = logging.getLogger("leaderlease.operator.ca")


def queue_pod(queue: Queue[QueueKey], pod: Pod) -> None:
    """Queue a pod that has or asks for a sidecar, after the time in which its LeaderLease may still appear."""
    if pod.sidecar != "off":
        queue.add_later(QueueKey(Subject.POD, pod.namespace, pod.name), GRACE_S)


@dataclass(eq=False, repr=False)
class PodReconciler:
    """Makes the writes to a pod that do not depend on who leads."""

    settings: Settings
    api: Api
    cache: Cache
    watchers: Watchers
    ca_bundle: CaBundle | None

    def __post_init__(self) -> None:
        self._told: set[str] = set()

    async def reconcile(self, namespace: str, name: str, writes: Writes) -> None:
        """Reconcile a pod. Each step reads the cache again, because the step before it may have waited."""
        if (pod := self.cache.pod(namespace, name)) and not (pod.is_over or pod.is_terminating):
            await self._warn(pod, writes)
        if (pod := self.cache.pod(namespace, name)) and self.ca_bundle and (actions := self.ca_bundle.plan(pod)):
            with contextlib.suppress(WriteFailed):  # the writer has recorded the failure
                await writes.require(actions)
                ca_logger.info("%s/%s: received the CA certificates of the nodes", namespace, name)
        if (pod := self.cache.pod(namespace, name)) is None:
            writes.drop_events()
        elif is_missed(pod):
            writes.want(Evict(namespace, name, pod.uid))  # ``Evictions`` decides when
        await writes.repeat_events()

    async def reconcile_role(self, namespace: str, name: str, writes: Writes) -> None:
        """Remove a pod's role label if the label is no longer managed for any LeaderLease.

        Raises:
            LeaderLeaseError: A request failed, or another operator replica is the leader.
        """
        body = await self.api.get(POD, namespace, name) if self.cache.pod(namespace, name) is None else None
        if (watched := self.cache.pod(namespace, name)) is not None:
            if self.cache.is_orphan(watched):
                await writes.apply([Label(watched, None)])
        elif body is not None and (pod := pod_of(body)).role:
            # Another installation may watch other pods.
            entry = self.cache.lease((namespace, self.cache.owner_of(pod)))
            quorum = entry.spec.quorum if entry is not None and entry.spec is not None else ""
            if not is_of_another(self.cache.get(LEADER_QUORUM, "", quorum), self.settings.namespace):
                await writes.apply([Label(pod, None)])

    async def _warn(self, pod: Pod, writes: Writes) -> None:
        existing = pod.injected & self.cache.lease_names(pod.namespace)
        specs = {name: spec for name in existing if (spec := self.cache.spec((pod.namespace, name))) is not None}
        declared = {name for name in pod.injected - existing if await self._is_declared(f"{pod.namespace}/{name}")}
        posts = plan_pod(pod, existing | declared, is_injecting=self.settings.is_injecting, now=now_text())
        posts += plan_bystander(pod, self.cache.shared_lease(pod), now_text())
        for post in (*posts, *plan_wrong_options(pod, specs, now_text())):
            told = post.body["metadata"]["name"]
            if told not in self._told:
                await writes.apply([post])
                if len(self._told) >= TOLD_MAX:
                    self._told.clear()
                self._told.add(told)

    async def _is_declared(self, lease: str) -> bool:
        """Return whether an administrator has declared a lease, such as a permanent lock, possibly a moment ago."""
        for watcher in list(self.watchers.values()):
            if (spec := (watcher.declared or {}).get(lease)) is None:
                with contextlib.suppress(LeaderLeaseError, TimeoutError):  # the Event is also true without an answer
                    async with asyncio.timeout(LOOK_UP_TIMEOUT_S):
                        spec = await watcher.look_up(lease)
            if spec is not None and is_declared_by_hand(spec):
                return True
        return False
