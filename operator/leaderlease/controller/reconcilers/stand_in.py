"""A standby's pass over one LeaderLease, which routes traffic to a new leader while the active replica is silent.

A host can take a lease's holder and the active replica with it. The lease has a new holder long before the operator's
own lease expires, and traffic need not wait for that: the EndpointSlice and the role labels only copy what the nodes
have decided. Everything else waits for the next active replica, which also corrects any label that was written late.
"""

from dataclasses import dataclass

from leaderlease.controller.apply import is_routing
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import LEADER_QUORUM
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import is_gone, is_of_another
from leaderlease.controller.leases.observe import Observer
from leaderlease.controller.leases.plan import plan_writes
from leaderlease.controller.writer import Writes


@dataclass(eq=False, repr=False)
class StandIn:
    """Makes the writes of the active replica that requests to a leader wait for."""

    settings: Settings
    api: Api
    cache: Cache
    queue: Queue[QueueKey]
    watchers: Watchers
    leadership: Leadership

    def __post_init__(self) -> None:
        self._observer = Observer(self.api, self.cache, self.watchers)

    def is_needed(self, key: QueueKey) -> bool:
        """Return whether this standby knows of a holder that the active replica has not reported yet."""
        entry = self.cache.lease((key.namespace, key.name)) if key.subject is Subject.LEASE else None
        if self.leadership.is_held or entry is None or entry.spec is None or is_gone(entry.body):
            return False
        if is_of_another(self.cache.get(LEADER_QUORUM, "", entry.spec.quorum), self.settings.namespace):
            return False
        watcher = self.watchers.get(entry.spec.quorum)
        if watcher is None or not (watcher.settled_view.is_available and watcher.is_history_known):
            return False
        history = watcher.history(key.lease_name)
        return history.holder is not None and history.term > (entry.status.term or 0)

    async def reconcile(self, key: QueueKey, writes: Writes) -> float | None:
        """Route to the new holder if the active replica is silent. Return None when done, or 0 to try again.

        Raises:
            NotLeading: The active replica has returned.
        """
        if wait_s := await self.leadership.until_silent_s():
            self.queue.add_later(key, wait_s, is_routine=True)
            return None
        lease = (key.namespace, key.name)
        entry = self.cache.lease(lease)
        if entry is None or entry.spec is None or (watcher := self.watchers.get(entry.spec.quorum)) is None:
            return None
        seen = await self._observer.observe(lease, entry, entry.spec, declare_error="only a standby has seen it")
        actions = [action for action in plan_writes(seen) if is_routing(action)]
        writes.plan(actions)
        if not writes.due(actions):
            return None
        # The watch may lag behind the replica that wrote last. A later write of the slice makes this one conflict.
        if not await watcher.confirms(seen.name, seen.history):
            return 0.0
        await writes.apply(actions)
        return None
