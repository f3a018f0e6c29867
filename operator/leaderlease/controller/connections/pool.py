"""Keeps one ``QuorumWatcher`` for each quorum that this operator serves."""

import asyncio
import logging
from dataclasses import dataclass
from typing import Any

import msgspec

from leaderlease.base.net.tls_reload import ClientTls
from leaderlease.controller.connections.marks import Claim, claim_of
from leaderlease.controller.connections.watcher import QuorumListener, QuorumWatcher
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.cluster import Cluster
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.resource import LEADER_QUORUM
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import is_of_another, quorum_spec
from leaderlease.errors import ConfigError, LeaderLeaseError

logger = logging.getLogger("leaderlease.operator")


@dataclass(eq=False, repr=False)
class Connections:
    """Starts, replaces and stops the watchers. The other parts share the mapping ``watchers``."""

    settings: Settings
    cache: Cache
    queue: Queue[QueueKey]
    cluster: Cluster
    tls: ClientTls | None
    listener: QuorumListener

    def __post_init__(self) -> None:
        self.watchers: dict[str, QuorumWatcher] = {}
        self.refreshing: dict[QuorumWatcher, asyncio.Task[None]] = {}
        """The running task that reloads lease declarations, for each quorum that has one."""

    def connect(self, name: str, endpoints: tuple[str, ...]) -> None:
        """Start to watch a quorum."""
        options: dict[str, Any] = {"name": f"operator {self.settings.identity}", "spread": True, "timeout": 5.0}
        if self.tls is not None:
            options["tls"] = self.tls.context
        nodes = self.settings.nodes if name == self.settings.lease_quorum else ""

        def claim() -> Claim:
            return claim_of(self.cluster.uid, self.cache.get(LEADER_QUORUM, "", name), runs_nodes=bool(nodes))

        self.watchers[name] = QuorumWatcher(name, endpoints, options, self.listener, stateful_set=nodes, claim=claim)
        self.watchers[name].start()

    def follow(self, name: str) -> None:
        """Connect to a LeaderQuorum's nodes, replacing the existing connection if the endpoints have changed."""
        if name in self.settings.quorums:
            return
        body = self.cache.get(LEADER_QUORUM, "", name)
        is_ours = body is not None and not is_of_another(body, self.settings.namespace)
        try:
            endpoints = quorum_spec(body).endpoints if body is not None and is_ours else ()
        except msgspec.ValidationError as error:
            logger.error("could not parse the spec of LeaderQuorum %s: %s", name, error)
            return
        watcher = self.watchers.get(name)
        if watcher is not None and watcher.endpoints != endpoints:
            del self.watchers[name]
            task = asyncio.create_task(watcher.stop())
            task.add_done_callback(lambda _: None)
            watcher = None
        if watcher is None and endpoints:
            try:
                self.connect(name, endpoints)
            except ConfigError as error:
                logger.error("LeaderQuorum %s: %s", name, error)

    def refresh_declarations(self) -> None:
        """Reload the declarations of each quorum in a separate task, so that a slow quorum delays no other."""
        for watcher in self.watchers.values():
            if watcher not in self.refreshing:
                self.refreshing[watcher] = asyncio.create_task(self._refresh_declared(watcher))

    async def _refresh_declared(self, watcher: QuorumWatcher) -> None:
        """Reload a quorum's declarations, and queue the leases whose declarations have changed or are orphaned."""
        before, marks = dict(watcher.declared or {}), dict(watcher.marks.by_lease)
        try:
            await watcher.refresh_declared()
        except LeaderLeaseError as error:
            logger.warning("quorum %s: could not read the declarations: %s", watcher.name, error)
        finally:
            del self.refreshing[watcher]
        after = watcher.declared or {}
        for lease in before | after:
            namespace, _, name = lease.partition("/")
            is_left = watcher.marks.is_ours(lease) and self.cache.lease((namespace, name)) is None
            if (
                is_left
                or before.get(lease) != after.get(lease)
                or marks.get(lease) != watcher.marks.by_lease.get(lease)
            ):
                self.queue.add(QueueKey.lease(namespace, name))
        if marks != watcher.marks.by_lease:
            self.listener.on_view_changed(watcher.name)
