"""Resizes the operator's own quorum, restarts its nodes, and moves them between hosts.

The ``recoverer`` module decides when the nodes may bootstrap a cluster.

The work runs as a periodic check with several steps. Steps fail independently, and no step depends on posting an Event.
The next check retries any failed step.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from leaderlease.base.log_fields import about
from leaderlease.base.parsing.values import split_list
from leaderlease.controller.actions import ChangeMembers, Compact, Evict, Merge, Scale
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.connections.watcher import QuorumWatcher, Watchers
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.quorum_status import quorum_status
from leaderlease.controller.kube.resource import LEADER_QUORUM, POD, STATEFUL_SET, Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import quorum_spec
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.pki.ca_bundle import CaBundle
from leaderlease.controller.quorums.access import access_of
from leaderlease.controller.quorums.config_maps import own_data
from leaderlease.controller.quorums.nodes import (
    SUFFIX_PEERS,
    NodeSet,
    Restart,
    confirm_restart,
    failures_tolerated,
    next_restart,
    node_set_of,
    pod_selector,
    without_scale_owners,
)
from leaderlease.controller.quorums.old_nodes import too_old
from leaderlease.controller.quorums.rebalance import is_calm
from leaderlease.controller.quorums.rebalancer import Rebalancer
from leaderlease.controller.quorums.recoverer import Recoverer
from leaderlease.controller.quorums.recovery import Plan
from leaderlease.controller.quorums.resize import (
    KEY_PEERS,
    ResizeStep,
    is_compaction_due,
    node_environment,
    plan_resize,
    plan_restore,
)
from leaderlease.controller.quorums.steps import Objects, step
from leaderlease.controller.writer import Writer
from leaderlease.errors import LeaderLeaseError

PERIOD_S: Final = 10.0
"""How often the pods are checked."""
UPDATE_PERIOD_S: Final = 1.0
"""How often the pods are checked during an update, a resize or an outage."""

logger = logging.getLogger("leaderlease.operator.nodes")


@dataclass(eq=False, repr=False)
class Installation:
    """Manages the StatefulSet that runs the operator's own quorum.

    Args:
        ca_bundle: The nodes' CA, or None without TLS.
        due: Set to begin the next check at once.

    Attributes:
        nodes: The last observed StatefulSet and pods. None if the StatefulSet is missing or another replica watches it.
        restart: The next step of the rolling update.
        progress: A description of the current resize step, or empty if no resize is in progress.
    """

    settings: Settings
    api: Api
    cache: Cache
    queue: Queue[QueueKey]
    watchers: Watchers
    leadership: Leadership
    writer: Writer
    ca_bundle: CaBundle | None
    due: asyncio.Event

    def __post_init__(self) -> None:
        self._quorum = self.settings.lease_quorum
        self._name = self.settings.nodes
        self._compacted_at = -math.inf
        self._rebalancer = Rebalancer(self.api)
        self._recoverer = Recoverer(self.settings, self.api, self.cache)
        self._evicted_uid = ""
        self.nodes: NodeSet | None = None
        self.restart = Restart()
        self.progress = ""

    def nodes_of(self, quorum: str) -> tuple[NodeSet | None, Restart, str]:
        """Return a quorum's pods, its next rolling update step and its resize progress.

        Return empty values if this operator does not manage the quorum's nodes.
        """
        return (self.nodes, self.restart, self.progress) if quorum == self._quorum else (None, Restart(), "")

    def recovery_of(self, quorum: str) -> Plan | None:
        """Return a quorum's latest recovery plan, or None if it has no plan or this operator does not manage it."""
        return self._recoverer.plan if quorum == self._quorum else None

    def gauges(self) -> dict[str, tuple[str, float]]:
        """Return the host failure tolerance gauge, as a mapping from metric name to (help text, value).

        The result is empty unless this operator replica is the leader and has observed the node pods.
        """
        watcher = self.watchers.get(self._quorum)
        if self.nodes is None or watcher is None or not self.leadership.is_held:
            return {}
        text = "Further host failures that the operator's own quorum tolerates in the worst case."
        return {"leaderlease_host_failures_tolerated": (text, float(failures_tolerated(self.nodes, watcher.view)))}

    async def run(self) -> None:
        """Check the quorum's StatefulSet and pods periodically until the task is cancelled."""
        while True:
            self.due.clear()
            if self._name and self.leadership.can_write_status():
                with self.writer.reconciling(QueueKey(Subject.NODES)) as writes:
                    await self.reconcile(Objects(self.settings, self.api, writes))
                    with step("post refused Events"):
                        await writes.repeat_events()
            else:
                self.nodes = None
                self.restart = Restart()
                self.progress = ""
                self._recoverer.plan = None
                if (watcher := self.watchers.get(self._quorum)) is not None:
                    watcher.note_lost(None)
            is_busy = self.progress or (self.nodes is not None and (self.nodes.old or not self.leadership.is_held))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(UPDATE_PERIOD_S if is_busy else PERIOD_S):
                    await self.due.wait()

    async def reconcile(self, objects: Objects) -> None:
        """Run one maintenance pass over the quorum.

        As needed, the pass restarts the next outdated pod, updates the stored cluster record, resizes or compacts the
        quorum, and moves a node off a host that it shares with another node.
        """
        watcher = self.watchers.get(self._quorum)
        view = watcher.view if watcher is not None else QuorumView()
        body = self.cache.get(LEADER_QUORUM, "", self._quorum)
        nodes: NodeSet | None = None
        pods: list[Json] = []
        with step("read the nodes' pods"):
            seen, pods = await self._find(objects)
            self._show(seen, await self._next_restart(seen, watcher, view))
            nodes = seen
        if nodes is not None:
            nodes = await self._restart(objects, nodes, view)
        if watcher is None or body is None or nodes is None:
            return
        with step("keep the record of the cluster"):
            await self._recover(objects, watcher, body, nodes)
        if nodes.is_resizable:
            with step("resize the quorum"):
                await self._resize(objects, watcher, body, nodes)
        if not self.leadership.is_held or not view.is_available or self.progress or self.restart.pod is not None:
            return
        if self.settings.compact_threshold:
            with step("compact the quorum"):
                await self._compact(objects, watcher, body, nodes)
        if nodes.is_rebalanced and is_calm(nodes, watcher.view, time.time()):
            with step("move a node to a free host"):
                await self._rebalance(objects, watcher, body, nodes, pods)

    async def _recover(self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet) -> None:
        before = self._recoverer.plan
        try:
            await self._recoverer.check(objects, watcher, body, nodes)
        finally:
            if (plan := self._recoverer.plan) != before and plan is not None:
                watcher.note_lost(plan.reason == Reason.DISKS_LOST)
                self.queue.add(QueueKey.quorum(self._quorum))

    def _show(self, nodes: NodeSet | None, restart: Restart) -> None:
        if nodes is not None and nodes.is_rebalanced:
            nodes = replace(nodes, rebalance_note=self._rebalancer.note)
        if (nodes, restart) != (self.nodes, self.restart):
            self.nodes = nodes
            self.restart = restart
            self.queue.add(QueueKey.quorum(self._quorum))

    async def _next_restart(self, nodes: NodeSet | None, watcher: QuorumWatcher | None, view: QuorumView) -> Restart:
        if nodes is None:
            return Restart()
        old = too_old(quorum_status(self.cache.get(LEADER_QUORUM, "", self._quorum)))
        restart = next_restart(nodes, view, time.time(), old)
        if restart.pod is not None and not restart.is_free and watcher is not None:
            restart = confirm_restart(restart.pod, nodes, view, await watcher.statuses(), time.time())
        if restart.pod is not None and restart.pod.uid == self._evicted_uid:
            why = f"a PodDisruptionBudget or a policy refuses the eviction of {restart.pod.name}"
            return replace(restart, why=why, is_stuck=True)
        return restart

    async def _restart(self, objects: Objects, nodes: NodeSet, view: QuorumView) -> NodeSet:
        """Evict the next pod in a rolling update, and return ``nodes`` with that pod marked as terminating."""
        pod = self.restart.pod
        if pod is None:
            return nodes
        if pod.uid != self._evicted_uid:
            logger.info(
                "restarting %s for the new revision of StatefulSet %s", pod.name, self._name, extra=about(peer=pod.name)
            )
        self._evicted_uid = pod.uid
        # The disruption budget of a quorum that was scaled to one node allows no eviction.
        is_free = self.restart.is_free or (view.is_available and view.total == 1)
        with step(f"restart {pod.name}"):
            await objects.writes.require([Evict(self.settings.namespace, pod.name, pod.uid, is_free)])
        pods = tuple(replace(one, is_terminating=True) if one == pod else one for one in nodes.pods)
        return replace(nodes, pods=pods)

    async def _rebalance(
        self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet, pods: Sequence[Json]
    ) -> None:
        move = await self._rebalancer.next_move(nodes, pods, time.time())
        self._show(nodes, self.restart)
        pod = move.pod
        if pod is None or confirm_restart(pod, nodes, watcher.view, await watcher.statuses(), time.time()).pod is None:
            return
        await objects.writes.require([Evict(self.settings.namespace, pod.name, pod.uid)])
        # The answer does not say whether the disruption budget has allowed the eviction.
        _, after = await self._find(objects)
        if any(one["metadata"]["uid"] == pod.uid and "deletionTimestamp" not in one["metadata"] for one in after):
            return
        self._rebalancer.attempts = move.attempts
        note = f"{pod.name} was evicted, so that it leaves the shared host {pod.host}"
        logger.info("%s", note, extra=about(peer=pod.name))
        await objects.post(
            event(body, reason="NodeMoved", action="Rebalance", note=note, key=f"{pod.uid}.moved", now=now_text())
        )

    async def _compact(self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet) -> None:
        report = await watcher.quorum.members()
        if is_compaction_due(
            threshold=self.settings.compact_threshold,
            report=report,
            nodes=nodes,
            since_last_s=time.monotonic() - self._compacted_at,
        ):
            self._compacted_at = time.monotonic()
            await objects.writes.require([Compact(self._quorum)])
            note = f"the quorum was compacted, because {report.vacant} leases had no holder"
            key = f"{report.cluster[:8]}.{report.epoch}.compacted"
            await objects.post(
                event(body, reason="QuorumCompacted", action="Compact", note=note, key=key, now=now_text())
            )

    async def _resize(self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet) -> None:
        """Resize the quorum by one step towards ``spec.replicas``.

        The peer list is written before the StatefulSet is scaled, because each new pod must appear in that list.
        """
        found = await objects.config_map(SUFFIX_PEERS)
        recorded = len(split_list(own_data(found).get(KEY_PEERS, "")))
        if self.leadership.is_held and watcher.view.is_available:
            report = await watcher.quorum.members()
            move = plan_resize(
                wanted=quorum_spec(body).replicas,
                nodes=nodes,
                report=report,
                open_epoch=watcher.view.epoch,
                tolerance=watcher.view.tolerance,
            )
        else:
            move = plan_restore(nodes, max(recorded, self._recoverer.pods_wanted), watcher.view)
        if move.pods is not None:
            known = recorded
            with step("write the list of peers"):
                await objects.write(SUFFIX_PEERS, found, node_environment(nodes, move.pods))
                known = move.pods
            if move.pods != nodes.replicas and move.pods <= max(known, nodes.replicas):
                with step(f"scale StatefulSet {self._name}"):
                    await objects.writes.require([Scale(self.settings.namespace, self._name, move.pods)])
                    self.due.set()
                    if move.pods == recorded:
                        await objects.post(_scale_undone(body, nodes, recorded))
        await self._change_members(objects, move)

    async def _change_members(self, objects: Objects, move: ResizeStep) -> None:
        if not move.add and not move.remove:
            self._report(move.progress)
            return
        if not self.progress.startswith(move.progress):  # a failure stays visible while the step is repeated
            self._report(move.progress)
        try:
            await objects.writes.require([ChangeMembers(self._quorum, move.add, move.remove)])
        except LeaderLeaseError as error:
            self._report(f"{move.progress}: {error}")
            raise

    def _report(self, progress: str) -> None:
        if progress != self.progress:
            logger.info("quorum %s: %s", self._quorum, progress or "no resize is in progress")
            self.progress = progress
            self.queue.add(QueueKey.quorum(self._quorum))

    async def _find(self, objects: Objects) -> tuple[NodeSet | None, list[Json]]:
        """Fetch the StatefulSet and its pods, and return the parsed ``NodeSet`` and the raw pod objects.

        This also removes the scale subresource's field ownership of ``spec.replicas``.
        """
        body = await self.api.get(STATEFUL_SET, self.settings.namespace, self._name)
        if body is None:
            return None, []
        if (patch := without_scale_owners(body)) is not None:
            with step("release the ownership of spec.replicas"):
                await objects.writes.require([Merge(STATEFUL_SET, self.settings.namespace, self._name, patch)])
        pods, _ = await self.api.list(POD, self.settings.namespace, pod_selector(body))
        access = access_of(body, ca=self.ca_bundle.pem if self.ca_bundle else None, audience=self.settings.audience)
        return replace(node_set_of(body, pods, time.time()), access=access), pods


def _scale_undone(body: Json, nodes: NodeSet, replicas: int) -> Json:
    note = (
        f"StatefulSet {nodes.name} had {nodes.replicas} replicas, and was set back to {replicas}. To change the number "
        f"of nodes: kubectl scale leaderquorum {body['metadata']['name']} --replicas=N"
    )
    return event(
        body,
        reason="ScaleUndone",
        action="Resize",
        note=note,
        key=f"{time.time_ns()}.scaled",
        now=now_text(),
        kind="Warning",
    )
