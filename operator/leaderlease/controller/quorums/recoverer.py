"""Collects the inputs for the ``recovery`` planner and executes the resulting plans (F6 to F8).

- The annotations are read before the pods are queried, so a ``give-up`` annotation is never evaluated against responses
  that predate it.
- The nodes' ConfigMap is written before any pod is restarted or permitted to bootstrap a new era.

That permission goes to the client port of the nodes, because a mounted ConfigMap can be a minute old, and nodes never
ask the API server. The alternatives are a restart of the pods at each first start, and Helm's ``lookup``, which Argo CD
and static manifests lack.
"""

import contextlib
import logging
import zlib
from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.values import split_list
from leaderlease.controller.actions import Evict
from leaderlease.controller.connections.leadership import LEASE_DURATION_MS
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.quorum_status import quorum_status
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import LeaseSpec, declaration, quorum_spec
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.quorums.config_maps import own_data
from leaderlease.controller.quorums.nodes import SUFFIX_CLUSTERS, SUFFIX_PEERS, NodeSet
from leaderlease.controller.quorums.rebalancer import HOST
from leaderlease.controller.quorums.record import KEY_CLUSTERS, GiveUpVerdict, PodReport, Record, Site
from leaderlease.controller.quorums.record_object import plan_store, predecessor_among, read_record, record_name
from leaderlease.controller.quorums.recovery import ANNOTATION_GIVE_UP, ANNOTATION_LOCKS_ENDED, Plan, plan_recovery
from leaderlease.controller.quorums.resize import KEY_PEERS, pods_needed
from leaderlease.controller.quorums.steps import Objects, step
from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import ConfigError
from leaderlease.wire.session import Spec
from leaderlease.wire.standing import Standing

WRITES_MAX: Final = 4
"""Maximum number of cluster record writes per check.

The first write creates the object, and each stored change can lead to a further change.
"""

logger = logging.getLogger("leaderlease.operator.nodes")


class Recoverer:
    """Maintains the operator's cluster record, and authorizes the nodes to bootstrap or recover the cluster.

    Attributes:
        plan: The latest plan whose record has been stored, or None if there is no such plan yet.
        pods_wanted: After a reinstallation, the replica count needed to give each previous member a pod. Otherwise 0.
    """

    def __init__(self, settings: Settings, api: Api, cache: Cache) -> None:
        self._settings = settings
        self._api = api
        self._cache = cache
        self._nodes = f"{settings.namespace}/{settings.nodes}"
        self._unposted: dict[Record, list[Json]] = {}
        """The last record written, with the Events to post once it is confirmed as stored."""
        self._refused: GiveUpVerdict | None = None
        self.plan: Plan | None = None
        self.pods_wanted = 0

    async def check(self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet) -> None:
        """Plan the next recovery step, store the updated cluster record, and execute the plan.

        Args:
            body: The LeaderQuorum, read before the pods were listed.

        Raises:
            LeaderLeaseError: A read or write failed. The steps that depend on it were skipped.
        """
        clusters = await objects.config_map(SUFFIX_CLUSTERS)
        site = await self._site(objects, watcher, body, nodes, own_data(clusters))
        if not site.origin:
            return
        plan = await self._settle(objects, site, body)
        if plan.data is None:
            return
        if plan.data or clusters is not None:
            await objects.write(SUFFIX_CLUSTERS, clusters, plan.data)
        for pod in plan.restart:
            with step(f"restart {pod.name}"):
                await objects.writes.require(
                    [Evict(namespace=self._settings.namespace, name=pod.name, uid=pod.uid, is_free=True)]
                )
        if plan.permit is not None:
            await watcher.standings(_addresses(nodes), plan.permit)
        if plan.confirms == watcher.view.era and watcher.view.is_available and watcher.view.locks_wait:
            with step("confirm that the holders of permanent locks have stopped"):
                await watcher.quorum.confirm_locks(plan.era)
                note = f"permanent locks from before era {plan.era} have ended, and the quorum grants them again"
                await objects.post(
                    event(
                        body, reason="LocksEnded", action="Recover", note=note, key=f"{plan.era}.locks", now=now_text()
                    )
                )

    async def _settle(self, objects: Objects, site: Site, body: Json) -> Plan:
        """Repeatedly plan the recovery and store the cluster record, until the record is stable or a write fails."""
        name = record_name(site.origin, self._nodes)
        for writes_left in range(WRITES_MAX, -1, -1):
            found = self._cache.get(LEADER_QUORUM, "", name)
            stored = read_record(found)
            for due in self._unposted.pop(stored, ()) if stored is not None else ():
                logger.warning("%s: %s", site.quorum, due["note"])
                await objects.post(due)
            plan = plan_recovery(stored, site)
            if plan.unready_hosts:
                site = replace(site, ready_hosts=await self._ready(plan.unready_hosts) | site.ready_hosts)
                plan = plan_recovery(stored, site)
            if plan.verdict is not None and plan.verdict.refusal:
                self._refused = plan.verdict
            if plan.record == stored:
                self._remember(plan, site)
                break
            if writes_left:
                self._unposted = {plan.record: _events(body, stored, plan, site)}
                write = plan_store(found, plan.record, origin=site.origin, quorum=site.quorum, nodes=self._nodes)
                with step("store the record of the cluster"):
                    await objects.writes.require([write])
                if self._cache.get(LEADER_QUORUM, "", name) == found:
                    break
        return plan

    def _remember(self, plan: Plan, site: Site) -> None:
        record = plan.record
        is_earlier = record.installation != site.installation and (record.is_permitted or not record.is_founding)
        self.plan = plan
        self.pods_wanted = pods_needed(self._settings.nodes, (one.name for one in record.members if is_earlier))

    async def _site(
        self, objects: Objects, watcher: QuorumWatcher, body: Json, nodes: NodeSet, data: dict[str, str]
    ) -> Site:
        pods = [pod for pod in nodes.pods if not pod.is_terminating]
        answers = await watcher.standings(_addresses(nodes))
        origin = (
            quorum_spec(self._settings.own_quorum or {}).cluster_uid
            or quorum_spec(body).cluster_uid
            or next(iter(data.get(KEY_CLUSTERS, "").split()), "")
            or next((one.origin for one in answers.values()), "")
        ).lower()
        answers = {name: one for name, one in answers.items() if _is_of(origin, one)}
        peers = {} if watcher.view.is_available else own_data(await objects.config_map(SUFFIX_PEERS))
        metadata = body["metadata"]
        annotations = metadata.get("annotations") or {}
        quorums = (self._cache.get(LEADER_QUORUM, *key) for key in self._cache.keys(LEADER_QUORUM))
        return Site(
            origin=origin,
            installation=nodes.uid,
            size=nodes.replicas,
            pods=tuple(
                PodReport(
                    name=pod.name,
                    uid=pod.uid,
                    host=pod.host,
                    standing=answers.get(pod.name),
                    is_ready=bool(pod.ready_s),
                    is_disk_lost=pod.is_disk_lost,
                )
                for pod in pods
            ),
            give_up=annotations.get(ANNOTATION_GIVE_UP, ""),
            locks_ended=annotations.get(ANNOTATION_LOCKS_ENDED, ""),
            refused=self._refused,
            longest_grant_ms=max(self._longest_ms(watcher), watcher.view.longest_grant_ms),
            data=data,
            shown_cluster=quorum_status(body).cluster_uid or "",
            founders=tuple(one.partition("=")[0] for one in split_list(peers.get(KEY_PEERS, "")) if nodes.is_resizable),
            may_found=nodes.may_found,
            predecessor=predecessor_among(filter(None, quorums), metadata["name"], self._nodes),
            quorum=metadata["name"],
        )

    def _longest_ms(self, watcher: QuorumWatcher) -> int:
        """Return the longest lease duration, including lock delay, among current and pending lease declarations."""
        specs = [*(watcher.declared or {}).values(), Spec(LEASE_DURATION_MS)]
        # Include the LeaderLeases too: the nodes may be unreachable, and an earlier installation may have declared
        # these leases without recording them.
        entries = filter(None, map(self._cache.lease, self._cache.keys(LEADER_LEASE)))
        wanted = (one.spec for one in entries if one.spec is not None and one.spec.quorum == watcher.name)
        for duration, delay in {(one.lease_duration, one.lock_delay) for one in wanted}:
            with contextlib.suppress(ConfigError):
                specs.append(declaration(LeaseSpec(lease_duration=duration, lock_delay=delay), ()))
        return max((spec.duration_ms or 0) + spec.lock_delay_ms for spec in specs)

    async def _ready(self, hosts: tuple[str, ...]) -> frozenset[str]:
        """Return the Kubernetes nodes in ``hosts`` that are Ready, omitting any that cannot be fetched."""
        ready = set()
        for name in filter(None, hosts):
            try:
                found = await self._api.get(HOST, "", name) or {}
            except ApiError as error:
                logger.warning("could not read Kubernetes node %s: %s", name, error)
                continue
            conditions = (found.get("status") or {}).get("conditions") or ()
            if any(one["type"] == "Ready" and one["status"] == "True" for one in conditions):
                ready.add(name)
        return frozenset(ready)


def _addresses(nodes: NodeSet) -> dict[str, str]:
    return {pod.name: pod.ip for pod in nodes.pods if not pod.is_terminating}


def _is_of(origin: str, standing: Standing) -> bool:
    """Return True if a node reports that it belongs to the cluster ``origin``, or does not report any cluster."""
    return standing.origin.lower() in ("", origin, cluster_of(origin, standing.era))


def _events(body: Json, before: Record | None, plan: Plan, site: Site) -> list[Json]:
    """Return the Events that report a rejected recovery request or the start of a new era (cluster generation)."""
    before = before or Record()
    era = plan.era
    verdict = plan.verdict
    is_judged = verdict is not None and verdict not in before.verdicts
    if verdict is not None and is_judged and verdict.refusal:
        key = f"{zlib.crc32(verdict.value.encode()):08x}.refused"
        return [
            event(
                body,
                reason="GiveUpRefused",
                action="Recover",
                note=plan.refusal,
                key=key,
                now=now_text(),
                kind="Warning",
            )
        ]
    if era == before.era or not plan.record.is_founding:
        return []
    reason, cause = "QuorumGivenUp", "the cluster is given up"
    if not is_judged and (before.installation != site.installation or not before.has_begun):
        reason, cause = "QuorumReinstalled", "the disks of the earlier installation are gone"
    note = f"{cause}: era {era} begins when its longest lease has ended"
    return [event(body, reason, action="Recover", note=note, key=f"{era}.era", now=now_text(), kind="Warning")]
