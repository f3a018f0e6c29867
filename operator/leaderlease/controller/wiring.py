"""Builds the parts of one operator replica, and passes on the events that concern several of them."""

import asyncio
import time

from kubernetes.aio import client

from leaderlease.base.net.tls_reload import ClientTls
from leaderlease.controller.apply import Applier
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.marks import Claim
from leaderlease.controller.connections.pool import Connections
from leaderlease.controller.connections.reporter import Reporter
from leaderlease.controller.connections.sharing import Sharing
from leaderlease.controller.injection.evictions import Evictions
from leaderlease.controller.jwks import JwksPublisher
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.lists import Lists
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, POD, Json, Kind
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.watches import Watches
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.pki.ca_bundle import CaBundle
from leaderlease.controller.pki.expiry import Expiry
from leaderlease.controller.pki.webhook_certificate import Certificate
from leaderlease.controller.quorums.installation import Installation
from leaderlease.controller.quorums.old_nodes import OldNodes
from leaderlease.controller.reconcilers.lease import LeaseReconciler
from leaderlease.controller.reconcilers.pod import PodReconciler, queue_pod
from leaderlease.controller.reconcilers.quorum import QuorumReconciler
from leaderlease.controller.reconcilers.stand_in import StandIn
from leaderlease.controller.seals.runner import Seals
from leaderlease.controller.writer import Writer


class Replica:
    """The parts of one operator replica. Each one holds the parts above it that it needs.

    The cache, the watchers, the leadership and the lists have news for parts that are built after them. This class is
    their listener.

    Args:
        webhook: The webhook's certificate, or None if the webhook is disabled.
    """

    def __init__(self, settings: Settings, configuration: client.Configuration, webhook: Certificate | None) -> None:
        self.settings = settings
        self.configuration = configuration
        self.webhook_certificate = webhook
        self.last_event_at: dict[str, float] = {}
        self._seen_quorums: dict[str, tuple[tuple[bool, ...], int]] = {}
        """The state of each quorum when its LeaderLeases were last queued."""
        self._seen_claims: dict[str, Claim] = {}
        """The same for the operator's claim at each quorum."""

        # Reading Kubernetes and the quorums.
        self.metrics = metrics = Metrics()
        self.api = api = Api(configuration, metrics.count_request)
        self.queue = queue = Queue[QueueKey](tenant_of=lambda key: key.namespace)
        self.cache = cache = Cache(queue, listener=self)
        self.lists = Lists(settings, api, cache, queue, listener=self)
        self.watches = Watches(settings, self.lists, queue, metrics)
        self.tls = ClientTls(*settings.tls) if settings.tls is not None else None
        self.connections = Connections(settings, cache, queue, self.lists.cluster, self.tls, listener=self)
        self.watchers = watchers = self.connections.watchers
        self.sharing = Sharing(settings, cache, self.lists, watchers)
        self.old_nodes = OldNodes(settings.lease_quorum, cache, watchers)

        # Writing.
        self.leadership = leadership = Leadership(settings, watchers, Reporter(settings, api, cache), listener=self)
        applier = Applier(api, cache, watchers, leadership, metrics, instance=settings.identity)
        nodes_due = asyncio.Event()
        self.writer = writer = Writer(applier, cache, queue, QueueKey.quorum(settings.lease_quorum), nodes_due)

        # Parts with tasks of their own.
        ca = settings.tls[2] if settings.tls is not None else None
        self.ca_bundle = CaBundle(ca, settings.namespace, cache, queue, nodes_due) if ca is not None else None
        self.expiry = Expiry(settings.lease_quorum, cache, queue, self.tls, webhook.files if webhook else None)
        self.jwks = JwksPublisher(settings, api, queue, watchers, leadership, self.lists.cluster)
        self.evictions = Evictions(settings, api, cache, queue, leadership, writer)
        self.seals = Seals(settings, api, cache, queue, watchers, leadership, self.lists, writer)
        self.installation = Installation(
            settings, api, cache, queue, watchers, leadership, writer, self.ca_bundle, nodes_due
        )

        # The reconcilers, which the workers call.
        self.leases = LeaseReconciler(settings, api, cache, queue, watchers, leadership, writer, self.seals)
        self.stand_in = StandIn(settings, api, cache, queue, watchers, leadership)
        self.pods = PodReconciler(settings, api, cache, watchers, self.ca_bundle)
        own_checks = (self.expiry, self.lists, self.watches)
        self.quorums = QuorumReconciler(
            settings, api, cache, watchers, leadership, writer, self.installation, self.jwks, self.sharing, own_checks
        )

    # --- news from Kubernetes --------------------------------------------------------------------------------

    def on_event(self, kind: Kind, change: str | None, body: Json) -> None:
        """Apply a watch event to the cache. ``change`` is the event type, or None for a listed object."""
        self.metrics.watched.labels(kind.name).inc()
        metadata = body["metadata"]
        self.last_event_at[kind.name] = time.monotonic()
        if change == "DELETED":
            self.cache.remove(kind, metadata.get("namespace", ""), metadata["name"], int(metadata["resourceVersion"]))
            return
        self.cache.put(kind, body)
        if kind is POD and (pod := self.cache.pod(metadata["namespace"], metadata["name"])) is not None:
            queue_pod(self.queue, pod)

    def on_quorum_changed(self, name: str) -> None:
        """Follow a LeaderQuorum's endpoints, and reconcile it."""
        self.connections.follow(name)
        self.leadership.change_signal.announce()
        self.installation.due.set()
        self.queue.add(QueueKey.quorum(name))
        if (watcher := self.watchers.get(name)) is not None:
            before = self._seen_claims.get(name)
            self._seen_claims[name] = watcher.claim()
            if before != watcher.claim() and watcher.declared is not None:
                self.on_listed("")

    def on_unready_changed(self) -> None:
        """Send the unready pods to every quorum."""
        for watcher in self.watchers.values():
            watcher.readiness_changed()

    def on_api_back(self) -> None:
        """Retry the failed writes without their backoff."""
        self.metrics.gaps.inc()
        self.writer.end_pauses()

    def on_quorums_listed(self) -> None:
        """Reconcile all LeaderQuorums, and look for declarations that another writer has changed."""
        self._add_quorums()
        self.connections.refresh_declarations()
        for name in self.watchers:
            self.sharing.check(name)

    def on_listed(self, namespace: str) -> None:
        """Queue all objects of a namespace, or of all namespaces if it is empty."""
        for space, name in self.cache.keys(LEADER_LEASE):
            if namespace in ("", space):
                self.queue.add(QueueKey.lease(space, name), is_urgent=True)
        for pod in self.cache.pods(namespace) if namespace else self.cache.all_pods():
            queue_pod(self.queue, pod)
            if self.cache.is_orphan(pod):
                self.queue.add(QueueKey(Subject.ROLE, pod.namespace, pod.name))
        if not namespace:
            self._add_quorums()
        for watcher in self.watchers.values():
            for lease in filter(watcher.marks.is_ours, watcher.marks.by_lease):
                space, _, name = lease.partition("/")
                if namespace in ("", space):
                    self.queue.add(QueueKey.lease(space, name))

    def _add_quorums(self) -> None:
        for _, name in self.cache.keys(LEADER_QUORUM):
            self.queue.add(QueueKey.quorum(name))
        if self.settings.own_quorum is not None:
            # Mark this as urgent, or constantly changing leases would delay each step of a resize.
            self.queue.add(QueueKey.quorum(self.settings.own_quorum["metadata"]["name"]), is_urgent=True)

    # --- news from the quorums -------------------------------------------------------------------------------

    def on_history_changed(self, quorum: str, lease: str) -> None:
        """Reconcile a LeaderLease urgently, because it may have another leader."""
        namespace, _, name = lease.partition("/")
        entry = self.cache.lease((namespace, name))
        if entry is not None and entry.spec is not None and entry.spec.quorum == quorum:
            self.queue.add(QueueKey.lease(namespace, name), is_urgent=True)

    def on_view_changed(self, quorum: str) -> None:
        """Reconcile a LeaderQuorum, and also its LeaderLeases if the change concerns them."""
        self.leadership.change_signal.announce()
        watcher = self.watchers.get(quorum)
        if watcher is None:
            return
        self.queue.add(QueueKey.quorum(quorum))
        self.sharing.check(quorum)  # A standby logs this too, because it may wait for another cluster's replica.
        if quorum == self.settings.lease_quorum:
            self.installation.due.set()
        seen = (watcher.settled_view.state, watcher.reads)
        if self._seen_quorums.get(quorum) == seen:
            return
        self._seen_quorums[quorum] = seen
        self.writer.end_pauses()
        for key in self.cache.keys(LEADER_LEASE):
            entry = self.cache.lease(key)
            if entry is not None and entry.spec is not None and entry.spec.quorum == quorum:
                self.queue.add(QueueKey.lease(*key), is_urgent=True)

    def on_leadership_changed(self) -> None:
        """Forget earlier writes, and reconcile all objects if this replica may write now."""
        self.leadership.change_signal.announce()
        self.writer.reset()
        self.leases.shards.reset()
        if self.leadership.can_write_status():
            self.on_listed("")  # start from the cache; the full lists follow
            self.lists.list_all()
            self.installation.due.set()
            self.on_unready_changed()

    def is_active(self) -> bool:
        """Return whether this is the active replica."""
        return self.leadership.is_held

    def unready_pods(self) -> set[str] | None:
        """Return the UIDs of the unready pods. Only the active replica reports them."""
        return self.cache.unready if self.is_active() else None
