"""Manages the nodes of the operator's own quorum: resizes and restarts them, and prevents a second bootstrap.

Rule 1: a ConfigMap lists every cluster that has run, and nodes with empty disks never bootstrap a listed cluster. The
        operator adds entries only while the quorum works, so it does not undo an administrator's edit during an outage.
Rule 2: the same ConfigMap records that an administrator has given up a cluster (``recovery``).
"""

import asyncio
import contextlib
import logging
import math
import time
import zlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from leaderlease.controller.actions import Action, Apply, ChangeMembers, Compact, Evict, Post, Scale
from leaderlease.controller.apiserver import Api
from leaderlease.controller.compaction import is_compaction_due
from leaderlease.controller.history import event
from leaderlease.controller.leadership import Leadership
from leaderlease.controller.nodes import (
    CONFIG_MAP,
    STATEFUL_SET,
    SUFFIX_CLUSTERS,
    SUFFIX_PEERS,
    NodeSet,
    Restart,
    config_map,
    confirm_restart,
    next_restart,
    node_set_of,
)
from leaderlease.controller.observe import now_text
from leaderlease.controller.own_quorum import find_owner_uid
from leaderlease.controller.quorum_link import QuorumLink
from leaderlease.controller.quorum_view import QuorumView
from leaderlease.controller.recovery import KEY_ERA, plan_recovery, remember
from leaderlease.controller.resize import KEY_PEERS, Step, node_environment, plan_resize, plan_restore
from leaderlease.controller.resource import POD, Json, quorum_spec
from leaderlease.errors import LeaderLeaseError
from leaderlease.parsing.values import split_list

PERIOD_S: Final = 10.0
"""How often the pods are checked."""
UPDATE_PERIOD_S: Final = 1.0
"""How often the pods are checked during an update or a resize."""

logger = logging.getLogger("leaderlease.operator.nodes")


class Installation:
    """The StatefulSet of the operator's own quorum.

    Args:
        api: The API server.
        apply: Carries out actions.
        leadership: Whether this replica writes.
        link: Returns the connection to the quorum, or None if there is none.
        quorum: The quorum's name.
        name: The name of the StatefulSet.
        namespace: The operator's namespace.
        own_quorum: The desired LeaderQuorum. Its owners also own the ConfigMaps.
        on_change: Called when there is something new to report.
        body: Returns the LeaderQuorum; None if it does not exist.
        longest_ms: Returns the duration of the longest declared lease.
        compact_threshold: Vacant leases at which the quorum is compacted; 0 never compacts.

    Attributes:
        nodes: The pods as last seen; None if there is no StatefulSet, or if another replica watches it.
        restart: The next step of an update.
        progress: The current step of a resize; empty if there is none.
    """

    def __init__(
        self,
        api: Api,
        apply: Callable[[Sequence[Action]], Awaitable[None]],
        leadership: Leadership,
        link: Callable[[], QuorumLink | None],
        *,
        quorum: str,
        name: str,
        namespace: str,
        own_quorum: Json | None,
        on_change: Callable[[], None],
        body: Callable[[], Json | None],
        longest_ms: Callable[[], int],
        compact_threshold: int,
    ) -> None:
        self._api = api
        self._apply = apply
        self._leadership = leadership
        self._link = link
        self._quorum = quorum
        self._name = name
        self._namespace = namespace
        self._own_quorum = own_quorum
        self._on_change = on_change
        self._body = body
        self._longest_ms = longest_ms
        self._compact_threshold = compact_threshold
        self._compacted_at = -math.inf
        self._wake = asyncio.Event()
        self.nodes: NodeSet | None = None
        self.restart = Restart()
        self.progress = ""

    def nodes_of(self, quorum: str) -> tuple[NodeSet | None, Restart, str]:
        """Return the known pods of a quorum; none if it is not our own."""
        return (self.nodes, self.restart, self.progress) if quorum == self._quorum else (None, Restart(), "")

    def wake(self) -> None:
        """Trigger a check now: this replica has become the leader, or the LeaderQuorum has changed."""
        self._wake.set()

    async def run(self) -> None:
        """Run checks until cancelled."""
        while True:
            self._wake.clear()
            if self._name and self._leadership.may_tell():
                try:
                    await self.check()
                except LeaderLeaseError as error:
                    logger.warning("the operator cannot manage the nodes: %s", error)
            else:
                self.nodes, self.restart, self.progress = None, Restart(), ""
            is_busy = self.progress or (self.nodes is not None and self.nodes.old)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(UPDATE_PERIOD_S if is_busy else PERIOD_S):
                    await self._wake.wait()

    async def check(self) -> None:
        """Run one check: record the cluster, restart the next pod, resize, and compact.

        Raises:
            LeaderLeaseError: The API server refused, or another replica writes.
        """
        link = self._link()
        view = link.view if link is not None else QuorumView()
        before = self.nodes, self.restart
        self.nodes = await self._find()
        self.restart = await self._next_restart(link, view)
        if before != (self.nodes, self.restart):
            self._on_change()
        pod = self.restart.pod
        if pod is not None:
            logger.info("restarting %s for the new revision of StatefulSet %s", pod.name, self._name)
            # The disruption budget of a quorum that was scaled to one node allows no eviction.
            is_free = self.restart.is_free or (view.is_available and view.total == 1)
            await self._apply([Evict(self._namespace, pod.name, pod.uid, is_free)])
        body = self._body()
        if body is not None and not view.is_available and self.nodes is not None:
            await self._recover(body, view, self.nodes)
        if self._leadership.is_held and view.is_available and view.epoch:
            found = await self._data()
            wanted = remember(found, view, self._longest_ms())
            if wanted is not None:
                await self._write(wanted)
        if link is None or body is None or pod is not None or self.nodes is None:
            return
        if self.nodes.is_resizable:
            await self._resize(link, body, self.nodes)
        if self._compact_threshold and self._leadership.is_held and view.is_available and not self.progress:
            await self._compact(link, body, self.nodes)

    async def _next_restart(self, link: QuorumLink | None, view: QuorumView) -> Restart:
        nodes = self.nodes
        if nodes is None:
            return Restart()
        restart = next_restart(nodes, view, time.time())
        if restart.pod is None or restart.is_free or link is None:
            return restart
        return confirm_restart(restart.pod, nodes, view, await link.statuses(), time.time())

    async def _compact(self, link: QuorumLink, body: Json, nodes: NodeSet) -> None:
        report = await link.quorum.members()
        if is_compaction_due(self._compact_threshold, report, nodes, time.monotonic() - self._compacted_at):
            self._compacted_at = time.monotonic()
            await self._apply([Compact(self._quorum)])
            note = f"the quorum was compacted, because {report.vacant} leases had no holder"
            key = f"{report.cluster[:8]}.{report.epoch}.compacted"
            await self._apply([Post(event(body, "QuorumCompacted", "Compact", note, key, now_text()))])

    async def _resize(self, link: QuorumLink, body: Json, nodes: NodeSet) -> None:
        """Take one step towards ``spec.replicas``. The peers are written first: a new pod must be among them."""
        environment = await self._data(SUFFIX_PEERS)
        recorded = len(split_list(environment.get(KEY_PEERS, "")))
        if self._leadership.is_held and link.view.is_available:
            report = await link.quorum.members()
            step = plan_resize(quorum_spec(body).replicas, nodes, report, link.view.epoch)
        else:
            step = plan_restore(nodes, recorded, link.view)
        if step.pods is not None and environment != node_environment(nodes, step.pods):
            await self._write(node_environment(nodes, step.pods), SUFFIX_PEERS)
        if step.pods is not None and step.pods != nodes.replicas:
            await self._apply([Scale(self._namespace, self._name, step.pods)])
            self.wake()
            if step.pods == recorded:
                await self._apply([Post(_scale_undone(body, nodes, recorded))])
        await self._change_members(step)

    async def _change_members(self, step: Step) -> None:
        if not step.add and not step.remove:
            self._report(step.progress)
            return
        if not self.progress.startswith(step.progress):  # a failure stays visible while the step is repeated
            self._report(step.progress)
        try:
            await self._apply([ChangeMembers(self._quorum, step.add, step.remove)])
        except LeaderLeaseError as error:
            self._report(f"{step.progress}: {error}")
            raise

    def _report(self, progress: str) -> None:
        if progress != self.progress:
            logger.info("quorum %s: %s", self._quorum, progress or "no resize is in progress")
            self.progress = progress
            self._on_change()

    async def _find(self) -> NodeSet | None:
        body = await self._api.get(STATEFUL_SET, self._namespace, self._name)
        if body is None:
            return None
        labels = body["spec"]["selector"].get("matchLabels") or {}
        pods, _ = await self._api.list(POD, self._namespace, ",".join(f"{k}={v}" for k, v in labels.items()))
        return node_set_of(body, pods)

    async def _recover(self, body: Json, view: QuorumView, nodes: NodeSet) -> None:
        """Start a new era if an administrator has given up the cluster (rule 2)."""
        found = plan_recovery(body["metadata"].get("annotations") or {}, await self._data(), view, nodes.pods)
        if found.refusal:
            key = f"{zlib.crc32(found.refusal.encode()):08x}.refused"
            note = found.refusal
            await self._apply([Post(event(body, "GiveUpRefused", "Recover", note, key, now_text(), kind="Warning"))])
        if found.data is not None:
            logger.warning("%s: the cluster is given up, and era %s begins", self._quorum, found.data[KEY_ERA])
            note = f"the cluster is given up: era {found.data[KEY_ERA]} begins when its longest lease has ended"
            key = f"{found.data[KEY_ERA]}.era"
            await self._write(found.data)
            await self._apply([Post(event(body, "QuorumGivenUp", "Recover", note, key, now_text(), kind="Warning"))])
            found = plan_recovery({}, found.data, view, nodes.pods)
        await self._apply([Evict(self._namespace, pod.name, pod.uid, True) for pod in found.pods])

    async def _data(self, suffix: str = SUFFIX_CLUSTERS) -> dict[str, str]:
        """Return the data of a ConfigMap that nodes read before they start."""
        found = await self._api.get(CONFIG_MAP, self._namespace, self._name + suffix)
        return (found or {}).get("data") or {}

    async def _write(self, data: dict[str, str], suffix: str = SUFFIX_CLUSTERS) -> None:
        owners = []
        for owner in (self._own_quorum or {}).get("metadata", {}).get("ownerReferences") or ():
            owners.append({**owner, "uid": await find_owner_uid(self._api, self._own_quorum or {})})
        await self._apply([Apply(CONFIG_MAP, config_map(self._name + suffix, self._namespace, data, owners))])


def _scale_undone(body: Json, nodes: NodeSet, replicas: int) -> Json:
    note = (
        f"StatefulSet {nodes.name} had {nodes.replicas} replicas, and was set back to {replicas}. To change the number "
        f"of nodes: kubectl scale leaderquorum {body['metadata']['name']} --replicas=N"
    )
    return event(body, "ScaleUndone", "Resize", note, f"{time.time_ns()}.scaled", now_text(), kind="Warning")
