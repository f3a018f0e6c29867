"""Sends the writes of plans to the API server and to quorums.

Rule 1: before each write, the replica checks that it may still write.
Rule 2: the answer to a write goes into the cache, so the next plan sees it before the watch reports it.
Rule 3: while no replica can lead, actions that need a leader are skipped, and the others still run.
Rule 4: a deleted object needs no write, nor does a new object with its name. Every other refusal is raised, so that the
        write is repeated, also after a conflict with another writer.
"""

import logging
from collections.abc import Callable
from typing import Final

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
from leaderlease.controller.kube.apiserver import CONFLICT, INVALID, NOT_FOUND, Api, ApiError
from leaderlease.controller.kube.cache import WATCHED, Cache
from leaderlease.controller.kube.conditions import is_same_status, status_patch
from leaderlease.controller.kube.resource import (
    API_VERSION,
    CHILDREN,
    CONFIG_MAP,
    EVENT,
    LABEL_LEASE,
    LABEL_ROLE,
    LEADER_QUORUM,
    POD,
    STATEFUL_SET,
    UNKNOWN_ROLE,
    Json,
    Kind,
    Pod,
)
from leaderlease.controller.link.quorum_link import QuorumLink
from leaderlease.errors import LeaderLeaseError

CHANGE_WAIT_S: Final = 60.0
"""How long the operator waits for a change of members. The nodes continue it after that."""

logger = logging.getLogger("leaderlease.operator.apply")


class NotLeading(LeaderLeaseError):
    """This replica is not the leader, so it may not write."""


def is_report(action: Action) -> bool:
    """Return whether an action may be carried out while nobody can lead.

    Such an action reports that the leader is unknown, starts a node that does not run and that the quorum may need,
    or gives the nodes what they need for that.
    """
    if isinstance(action, Apply | Merge):
        return action.kind in (CONFIG_MAP, LEADER_QUORUM)
    if isinstance(action, Label):
        return action.role == UNKNOWN_ROLE
    return isinstance(action, Post | PatchStatus | Scale) or (isinstance(action, Evict) and action.is_free)


class Applier:
    """Applies actions.

    Args:
        api: The API server.
        cache: Gets the answers.
        link: Finds a quorum by its name.
        may_write: This replica leads.
        can_write_status: This replica may report that nobody can lead.
        instance: Name of this replica, in Events.
    """

    def __init__(
        self,
        api: Api,
        cache: Cache,
        link: Callable[[str], QuorumLink | None],
        may_write: Callable[[], bool],
        can_write_status: Callable[[], bool],
        instance: str,
    ) -> None:
        self._api = api
        self._cache = cache
        self._link = link
        self._may_write = may_write
        self._can_write_status = can_write_status
        self._instance = instance

    def permits(self, action: Action) -> bool:
        """Return whether this replica may carry out an action now (rules 1 and 3).

        Raises:
            NotLeading: Another replica writes.
        """
        if self._may_write():
            return True
        if not self._can_write_status():
            raise NotLeading("another replica is active")
        return is_report(action)

    async def _ask_quorum(self, action: QuorumAction) -> None:
        link = self._link(action.quorum)
        if link is None:
            return
        match action:
            case Declare(quorum, name, spec):
                await link.declare(name, spec)
                logger.info("%s: declared at quorum %s", name, quorum)
            case Withdraw(quorum, name):
                await link.withdraw(name)
                logger.info("%s: withdrawn from quorum %s", name, quorum)
            case ChangeMembers(_, add, remove):
                await link.quorum.change(add=add, remove=remove, timeout=CHANGE_WAIT_S)
            case Compact():
                await link.quorum.compact(timeout=CHANGE_WAIT_S)

    async def carry_out(self, action: Action) -> Json | None:
        """Carry out an action that :meth:`permits` allows. Return the written object, as it was stored.

        Raises:
            ApiError: The API server refused, or did not answer.
            LeaderLeaseError: The quorum did not accept the request.
        """
        match action:
            case Declare() | Withdraw() | ChangeMembers() | Compact():
                await self._ask_quorum(action)
            case Scale(namespace, name, replicas):
                await self._api.scale(STATEFUL_SET, namespace, name, replicas)
                logger.info("StatefulSet %s: scaled to %d", name, replicas)
            case Apply(kind, body):
                return self._store(kind, await self._api.apply(kind, body))
            case Merge(kind, namespace, name, body):
                return self._store(kind, await self._api.merge(kind, namespace, name, body))
            case Delete(kind, namespace, name, uid):
                await self._api.delete(kind, namespace, name, uid)
                found = self._cache.get(kind, namespace, name)
                if found is not None and found["metadata"]["uid"] == uid:
                    self._cache.remove(kind, namespace, name, int(found["metadata"]["resourceVersion"]))
            case Evict(namespace, name, uid, is_free):
                await (
                    self._api.delete(POD, namespace, name, uid) if is_free else self._api.evict(namespace, name, uid)
                )
            case Label(pod, role):
                return await self._mark(pod, {"labels": {LABEL_ROLE: role}})
            case Annotate(pod, name, value):
                return await self._mark(pod, {"annotations": {name: value}})
            case Post(body):
                await self._post_event(body)
            case PatchStatus():
                return await self._patch_status(action)
        return None

    def _store(self, kind: Kind, answer: Json) -> Json:
        # No watch would report the deletion of a child whose label a policy has removed.
        if kind in WATCHED and (kind not in CHILDREN or LABEL_LEASE in (answer["metadata"].get("labels") or {})):
            self._cache.put(kind, answer)
        return answer

    async def _mark(self, pod: Pod, changes: Json) -> Json | None:
        body = {"metadata": {"uid": pod.uid, **changes}}
        try:
            answer = await self._api.merge(POD, pod.namespace, pod.name, body)
        except ApiError as error:
            if not await self._is_gone(error, POD, pod.namespace, pod.name, pod.uid):
                raise
            return None
        self._cache.put_answer(answer)
        return answer

    async def _post_event(self, body: Json) -> None:
        try:
            await self._api.create(EVENT, {**body, "reportingInstance": self._instance})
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
            logger.info("%s/%s: deleted before its status was written", action.namespace, action.name)
            return None

    async def _apply_status(self, action: PatchStatus, body: Json) -> Json:
        """Apply a status, and patch it if fields remain that another manager shares, such as a restore tool."""
        try:
            found = await self._api.apply(action.kind, body, "status")
        except ApiError as error:
            # Together with such fields, the status may be invalid.
            cached = self._cache.get(action.kind, action.namespace, action.name)
            if error.status != INVALID or cached is None or cached["metadata"]["resourceVersion"] != action.version:
                raise
            found = cached
        if is_same_status(action.status, old := found.get("status") or {}):
            return found
        version = {"resourceVersion": found["metadata"]["resourceVersion"]}
        patch = {"metadata": version, "status": status_patch(action.status, old)}
        return await self._api.merge(action.kind, action.namespace, f"{action.name}/status", patch)

    async def _is_gone(self, error: ApiError, kind: Kind, namespace: str, name: str, uid: str) -> bool:
        """Return whether a refusal means that the object with this uid is not there any more (rule 4)."""
        # A patch with the wrong uid fails as invalid, not as a conflict. The operator cannot get a single LeaderQuorum,
        # because its role omits that rarely needed permission.
        if error.status not in (CONFLICT, INVALID) or kind is LEADER_QUORUM:
            return error.status == NOT_FOUND
        found = await self._api.get(kind, namespace, name)
        if found is not None and kind is POD:
            self._cache.put_answer(found)
        elif found is not None:
            self._cache.put(kind, found)
        return found is None or found["metadata"]["uid"] != uid
