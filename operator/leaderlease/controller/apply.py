"""Sends planned writes to the API server and to quorums.

- Before each write, the operator replica checks that it is still allowed to write.
- The response to a write is cached, so that the next reconcile sees the change even before the watch reports it.
- While no replica can become the leader, only actions that do not require leadership are executed.
- While a standby stands in for the active replica, it only routes traffic.
- A write is dropped if its object has been deleted, or recreated under the same name. All other errors, including
  conflicts, are raised so that the write is retried.
- After a conflict, the next reconcile reads a child from the API server, so traffic need not wait for a watch.
"""

import contextlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.controller.actions import (
    Action,
    Annotate,
    Apply,
    ChangeMembers,
    Compact,
    Declare,
    Delete,
    Evict,
    Label,
    Merge,
    PatchStatus,
    Post,
    QuorumAction,
    Scale,
    Withdraw,
)
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.apiserver import CONFLICT, INVALID, NOT_FOUND, Api, ApiError
from leaderlease.controller.kube.cache import WATCHED, Cache
from leaderlease.controller.kube.conditions import is_same_status, status_patch
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import (
    API_VERSION,
    CHILDREN,
    CONFIG_MAP,
    ENDPOINT_SLICE,
    EVENT,
    LABEL_LEASE,
    LABEL_ROLE,
    LEADER_QUORUM,
    POD,
    STATEFUL_SET,
    UNKNOWN_ROLE,
    Json,
    Kind,
    lease_named,
)
from leaderlease.controller.metrics import Metrics
from leaderlease.errors import LeaderLeaseError

CHANGE_WAIT_S: Final = 60.0
"""How long the operator waits for a membership change. The nodes continue the change after this timeout."""

logger = logging.getLogger("leaderlease.operator.apply")


class NotLeading(LeaderLeaseError):
    """Raised when an operator replica that is not the leader attempts a write."""


def is_report(action: Action) -> bool:
    """Return whether an action is allowed even when the operator replicas cannot elect a leader.

    These actions report that the leader is unknown, start a stopped node that the quorum may need, or provide the
    configuration that nodes need at startup.
    """
    if isinstance(action, Apply | Merge):
        return action.kind in (CONFIG_MAP, LEADER_QUORUM)
    if isinstance(action, Label):
        return action.role == UNKNOWN_ROLE
    return isinstance(action, Post | PatchStatus | Scale) or (isinstance(action, Evict) and action.is_free)


def is_routing(action: Action) -> bool:
    """Return whether an action only changes the pod that a Service leads to, by its EndpointSlice or by role labels."""
    if isinstance(action, Label):
        return action.role != UNKNOWN_ROLE
    return isinstance(action, Apply) and action.kind is ENDPOINT_SLICE and not action.is_new


@dataclass(eq=False, repr=False)
class Applier:
    """Executes planned actions against the API server and the quorums.

    Args:
        instance: The name of this replica, used as ``reportingInstance`` in Events.
    """

    api: Api
    cache: Cache
    watchers: Watchers
    leadership: Leadership
    metrics: Metrics
    instance: str

    def permits(self, action: Action) -> bool:
        """Return whether this operator replica is currently allowed to execute ``action``.

        Raises:
            NotLeading: Another replica is active.
        """
        if self.leadership.is_held:
            return True
        if self.leadership.can_write_status():
            return is_report(action)
        if self.leadership.is_standing_in and is_routing(action):
            return True
        raise NotLeading("another replica is active")

    async def _ask_quorum(self, action: QuorumAction) -> None:
        watcher = self.watchers.get(action.quorum)
        if watcher is None:
            return
        match action:
            case Declare(quorum, name, spec):
                await watcher.declare(name, spec)
                logger.info("%s: declared at quorum %s", name, quorum, extra=about(name))
            case Withdraw(quorum, name):
                await watcher.withdraw(name)
                logger.info("%s: withdrawn from quorum %s", name, quorum, extra=about(name))
            case ChangeMembers(_, add, remove):
                await watcher.quorum.change(add=add, remove=remove, timeout=CHANGE_WAIT_S)
            case Compact():
                await watcher.quorum.compact(timeout=CHANGE_WAIT_S)

    async def carry_out(self, action: Action) -> Json | None:
        """Execute an action that :meth:`permits` allows. Return the object as stored by the API server, if any.

        Raises:
            ApiError: The API server rejected the request or did not respond.
            LeaderLeaseError: The quorum did not accept the request.
        """
        self.metrics.actions.labels(type(action).__name__).inc()
        match action:
            case Declare() | Withdraw() | ChangeMembers() | Compact():
                await self._ask_quorum(action)
            case Scale(namespace, name, replicas):
                await self.api.scale(STATEFUL_SET, namespace, name, replicas)
                logger.info("StatefulSet %s: scaled to %d", name, replicas)
            case Apply(kind, body, True):
                return self._store(kind, await self.api.create(kind, body))
            case Apply(kind, body):
                metadata = body["metadata"]
                with self._forgetting_stale(kind, metadata.get("namespace", ""), metadata["name"]):
                    return self._store(kind, await self.api.apply(kind, body))
            case Merge(kind, namespace, name, body):
                with self._forgetting_stale(kind, namespace, name):
                    return self._store(kind, await self.api.merge(kind, namespace, name, body))
            case Delete(kind, namespace, name, uid, version):
                await self.api.delete(kind, namespace, name, uid, version)
                found = self.cache.get(kind, namespace, name)
                if found is not None and found["metadata"]["uid"] == uid:
                    # A newer version stays, because it has made the deletion fail.
                    self.cache.remove(kind, namespace, name, int(version or found["metadata"]["resourceVersion"]))
            case Evict(namespace, name, uid, is_free):
                await (self.api.delete(POD, namespace, name, uid) if is_free else self.api.evict(namespace, name, uid))
            case Label(pod, role):
                return await self._patch_pod(pod, {"labels": {LABEL_ROLE: role}})
            case Annotate(pod, name, value):
                return await self._patch_pod(pod, {"annotations": {name: value}})
            case Post(body):
                await self._post_event(body)
            case PatchStatus():
                return await self._patch_status(action)
        return None

    @contextlib.contextmanager
    def _forgetting_stale(self, kind: Kind, namespace: str, name: str) -> Iterator[None]:
        """Drop a child from the cache if its write conflicts."""
        cached = self.cache.get(kind, namespace, name) if kind in CHILDREN else None
        try:
            yield
        except ApiError as error:
            if error.status == CONFLICT and cached is not None:
                self.cache.remove(kind, namespace, name, int(cached["metadata"]["resourceVersion"]))
            raise

    def _store(self, kind: Kind, answer: Json) -> Json:
        # Do not cache a child whose label a policy has removed, because no watch would report its deletion.
        if kind in WATCHED and (kind not in CHILDREN or LABEL_LEASE in (answer["metadata"].get("labels") or {})):
            self.cache.put(kind, answer)
        return answer

    async def _patch_pod(self, pod: Pod, changes: Json) -> Json | None:
        body = {"metadata": {"uid": pod.uid, **changes}}
        try:
            answer = await self.api.merge(POD, pod.namespace, pod.name, body)
        except ApiError as error:
            if not await self._is_gone(error, POD, pod.namespace, pod.name, pod.uid):
                raise
            return None
        self.cache.put_answer(answer)
        return answer

    async def _post_event(self, body: Json) -> None:
        try:
            await self.api.create(EVENT, {**body, "reportingInstance": self.instance})
        except ApiError as error:
            # CONFLICT: the Event exists. NOT_FOUND: the namespace was deleted.
            if error.status not in (CONFLICT, NOT_FOUND):
                raise

    async def _patch_status(self, action: PatchStatus) -> Json | None:
        metadata = {"name": action.name, "uid": action.uid}
        if action.namespace:
            metadata["namespace"] = action.namespace
        if action.version:
            metadata["resourceVersion"] = action.version
        body = {"apiVersion": API_VERSION, "kind": action.kind.name, "metadata": metadata, "status": action.status}
        try:
            return self._store(action.kind, await self._apply_status(action, body))
        except ApiError as error:
            if not await self._is_gone(error, action.kind, action.namespace, action.name, action.uid):
                raise
            # The object was deleted. If it was recreated, its own watch event triggers a reconcile.
            lease = lease_named(action.kind.name, metadata)
            logger.info(
                "%s/%s: deleted before its status was written", action.namespace, action.name, extra=about(lease)
            )
            return None

    async def _apply_status(self, action: PatchStatus, body: Json) -> Json:
        """Write a status with server-side apply, then remove any leftover fields with a merge patch.

        Fields are left over when another field manager, such as a restore tool, also owns them.
        """
        try:
            found = await self.api.apply(action.kind, body, "status")
        except ApiError as error:
            # The leftover fields may make the merged status invalid.
            cached = self.cache.get(action.kind, action.namespace, action.name)
            if error.status != INVALID or cached is None or cached["metadata"]["resourceVersion"] != action.version:
                raise
            found = cached
        if is_same_status(action.status, old := found.get("status") or {}):
            return found
        version = {"resourceVersion": found["metadata"]["resourceVersion"]}
        patch = {"metadata": version, "status": status_patch(action.status, old)}
        return await self.api.merge(action.kind, action.namespace, f"{action.name}/status", patch)

    async def _is_gone(self, error: ApiError, kind: Kind, namespace: str, name: str, uid: str) -> bool:
        """Return whether an API error means that the object with this uid no longer exists."""
        # A patch with the wrong uid fails as invalid, not as a conflict. The operator cannot get a single LeaderQuorum,
        # because its role omits that rarely needed permission.
        if error.status not in (CONFLICT, INVALID) or kind is LEADER_QUORUM:
            return error.status == NOT_FOUND
        found = await self.api.get(kind, namespace, name)
        if found is not None and kind is POD:
            self.cache.put_answer(found)
        elif found is not None:
            self.cache.put(kind, found)
        return found is None or found["metadata"]["uid"] != uid
