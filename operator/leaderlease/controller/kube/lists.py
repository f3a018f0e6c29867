"""Populates the cache by listing the watched objects at startup, periodically, and after an API server outage.

- A namespace is not reconciled until every kind has been listed in it. Otherwise, objects missing from the cache would
  appear to be deleted, and a missing Role would withdraw the declarations of running leaders.
- Each watched namespace is listed independently, with its own backoff, so that it cannot delay other namespaces. A
  deleted namespace, for example, takes the operator's Role with it.
- A watched namespace is considered unreadable if listing it fails while listing LeaderQuorums succeeds. It is not
  reconciled until it has been listed successfully. An API server outage does not mark namespaces as unreadable.
- Access to each watched namespace is checked between relists, because an open watch continues after its permission is
  revoked.
- An object that cannot be cached is skipped without affecting other objects.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from leaderlease.base.backoff import doubled
from leaderlease.base.log_fields import about
from leaderlease.controller.kube.apiserver import FORBIDDEN, NOT_FOUND, TOO_MANY, Api, ApiError
from leaderlease.controller.kube.cache import WATCHED, Cache
from leaderlease.controller.kube.cluster import Cluster
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import (
    CHILDREN,
    LABEL_LEASE,
    LABEL_ROLE,
    LEADER_LEASE,
    LEADER_QUORUM,
    POD,
    SERVICE,
    Json,
    Kind,
    lease_named,
)
from leaderlease.controller.kube.settings import Settings

RETRY_S: Final = 1.0
"""The delay between list retries, and between probes, during an API server outage."""
BACKOFF_FIRST_S: Final = 0.25
BACKOFF_MAX_S: Final = 15.0
"""Bounds of the retry delay after a list or a watch fails. The delay doubles with each consecutive failure."""
REFUSAL_CHARS_MAX: Final = 400
"""Maximum length of an API error quoted in a condition. The condition's message must fit into an Event."""
FORBIDDEN_RETRY_MAX_S: Final = 5.0
FAILED_RETRY_MAX_S: Final = 30.0
"""Maximum backoff for list requests after a 403 error and after other errors, which may be expensive to retry."""
FIRST_LISTS_S: Final = 5.0
"""How long startup waits for a watched namespace whose list request hangs."""
CHECK_S: Final = 10.0
CHECKS_PER_S_MAX: Final = 2
"""Interval between access checks of a watched namespace, and the rate limit across all namespaces."""
FAILURES_REPORTED: Final = 3
"""The number of consecutive list failures before a namespace is reported as unreadable.

A few failures are tolerated, because an API server briefly rejects requests during startup.
"""
NAMES_MAX: Final = 6
"""Maximum number of namespaces named in the ``NamespacesUnreadable`` condition."""

logger = logging.getLogger("leaderlease.operator.lists")


def selector_of(kind: Kind, pod_selector: str) -> str:
    """Return the label selector for listing and watching ``kind``. An empty string selects all objects."""
    if kind is POD:
        return pod_selector
    return LABEL_LEASE if kind in CHILDREN and kind is not SERVICE else ""  # Any Service can select a standby.


def backoff_s(failures: int, longest_s: float = BACKOFF_MAX_S) -> float:
    """Return the retry delay in seconds after ``failures`` consecutive failures. ``failures`` must be at least 1."""
    return doubled(failures - 1, first=BACKOFF_FIRST_S, longest=longest_s)


def unreadable_condition(refusals: Mapping[str, str]) -> Condition | None:
    """Build the ``NamespacesUnreadable`` condition from a map of namespaces to errors. Return None for an empty map."""
    if not refusals:
        return None
    names = sorted(refusals)
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    refusal = refusals[names[0]][:REFUSAL_CHARS_MAX]
    message = (
        f"LeaderLeases in {', '.join(names[:NAMES_MAX])}{more} are not served: create the namespace and the operator's "
        f"Role in it (helm upgrade), or remove it from operator.watchNamespaces: {refusal}"
    )
    return Condition(ConditionType.NAMESPACES_UNREADABLE, TRUE, Reason.LIST_FAILED, message)


class _Scope:
    """A group of resource kinds that the operator lists together, either in one namespace or cluster-wide."""

    def __init__(self, kinds: Sequence[Kind], namespace: str = "") -> None:
        self.kinds = kinds
        self.namespace = namespace
        self.is_listed = False
        """Whether the cache has all objects of this scope."""
        self.failures = 0
        """The number of consecutive list failures, excluding failures during API server outages."""
        self.tried = asyncio.Event()
        self.readable = asyncio.Event()
        self.readable.set()
        self.wanted = asyncio.Event()
        """Set to trigger an immediate relist."""


class ListsListener(Protocol):
    """Is told what has been listed."""

    def is_active(self) -> bool:
        """Return whether this is the active replica."""

    def on_listed(self, namespace: str) -> None:
        """All objects of a namespace must be reconciled. An empty string means all namespaces."""

    def on_quorums_listed(self) -> None:
        """The LeaderQuorums have been listed."""

    def on_api_back(self) -> None:
        """The API server has recovered from an outage."""


@dataclass(eq=False, repr=False)
class Lists:
    """Relists the watched objects to keep the cache complete, and tracks namespaces that cannot be listed.

    Attributes:
        synced: Set once the LeaderQuorums have been listed and a first list has been attempted in every namespace.
        cluster: The identity of the cluster, which is read before the LeaderQuorums.
    """

    settings: Settings
    api: Api
    cache: Cache
    queue: Queue[QueueKey]
    listener: ListsListener

    def __post_init__(self) -> None:
        self.synced = asyncio.Event()
        self.cluster = Cluster(self.api)
        self._quorums = _Scope([LEADER_QUORUM])
        kinds = [kind for kind in WATCHED if kind.is_namespaced]
        self._namespaces = {name: _Scope(kinds, name) for name in self.settings.watch_namespaces or ("",)}
        self._refusals: dict[str, str] = {}
        """The error message for each namespace that is reported as unreadable."""
        self._is_away = False

    def work(self) -> list[Coroutine[Any, Any, None]]:
        """Return the coroutines that relist objects and probe the API server. They run until cancelled."""
        return [self._probe(), *map(self._keep_listing, (self._quorums, *self._namespaces.values()))]

    def is_listed(self, namespace: str) -> bool:
        """Return whether a namespace is fully cached and can be reconciled. An empty name means cluster scope."""
        scope = self._namespaces.get(namespace) or self._namespaces.get("") if namespace else self._quorums
        return self.synced.is_set() and scope is not None and scope.is_listed

    def why_unserved(self, namespace: str) -> str:
        """Return why the operator cannot manage LeaderLeases in a namespace.

        Return an empty string if the namespace is being managed, or is expected to be managed soon.
        """
        if "" not in self._namespaces and namespace not in self._namespaces:
            return f"the operator does not watch namespace {namespace}: add it to operator.watchNamespaces"
        if namespace in self._refusals:
            condition = ConditionType.NAMESPACES_UNREADABLE
            return f"the operator cannot read namespace {namespace}: see the condition {condition} of the LeaderQuorum"
        return ""

    def problem(self) -> Condition | None:
        """Return the ``NamespacesUnreadable`` condition for the operator's LeaderQuorum, or None if not applicable."""
        return unreadable_condition(self._refusals)

    async def until_readable(self, namespace: str) -> None:
        """Wait until the operator can read the namespace."""
        await self._namespaces.get(namespace, self._quorums).readable.wait()

    def list_all(self) -> None:
        """Trigger a relist of all watched objects."""
        for scope in (self._quorums, *self._namespaces.values()):
            scope.wanted.set()

    def list_namespace(self, namespace: str) -> None:
        """Trigger a relist of a namespace after one of its watches has failed."""
        if namespace:
            self._namespaces[namespace].wanted.set()

    def store(self, kind: Kind, bodies: list[Json], version: int, namespace: str) -> None:
        """Replace the cached objects of a kind with a list result, skipping objects that cannot be cached.

        If ``namespace`` is empty, the result covers all namespaces.
        """
        try:
            self.cache.replace(kind, bodies, version, namespace)
        except Exception:  # noqa: BLE001  _put logs it
            self.cache.replace(kind, [body for body in bodies if self._put(kind, body)], version, namespace)

    def _put(self, kind: Kind, body: Json) -> bool:
        try:
            self.cache.put(kind, body)
        except Exception:
            metadata = body["metadata"]
            logger.exception(
                "skipping %s %s/%s, which could not be processed",
                kind.name,
                metadata.get("namespace", ""),
                metadata["name"],
                extra=about(lease_named(kind.name, metadata)),
            )
            return False
        return True

    async def _keep_listing(self, scope: _Scope) -> None:
        while True:
            try:
                await self._list(scope)
                await self._wait(scope)
            except ApiError as error:
                await asyncio.sleep(max(await self._note_failure(scope, error), self.api.pause_s))

    async def _list(self, scope: _Scope) -> None:
        scope.wanted.clear()
        if scope is self._quorums:
            await self.cluster.read()
        if scope.failures:
            for kind in scope.kinds:
                await self._check(kind, scope)  # no full lists while one kind is refused
        for kind in scope.kinds:
            bodies, version = await self.api.list(kind, scope.namespace, self._selector(kind))
            self.store(kind, bodies, version, scope.namespace)
        scope.is_listed = True
        scope.failures = 0
        scope.readable.set()
        scope.tried.set()
        if self._refusals.pop(scope.namespace, None) is not None:
            logger.info("namespace %s is served again", scope.namespace)
            self.queue.add(QueueKey.quorum(self.settings.lease_quorum))
        if scope is self._quorums:
            await self._finish_start()
            self.listener.on_quorums_listed()
        else:
            self.listener.on_listed(scope.namespace)
            await self._find_unwatched(scope.namespace)

    async def _finish_start(self) -> None:
        if self.synced.is_set():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_LISTS_S if self.settings.watch_namespaces else None):
                for scope in self._namespaces.values():
                    await scope.tried.wait()
        self.synced.set()
        logger.info("ready: %d LeaderLeases", len(self.cache.keys(LEADER_LEASE)))
        self.listener.on_listed("")

    async def _find_unwatched(self, namespace: str) -> None:
        """Queue pods for reconciliation if they have a role label but do not match the watch selector.

        Their labels may have changed while no operator was running.
        """
        await self.synced.wait()
        if not self.settings.pod_selector or not self.listener.is_active():
            return
        bodies, _ = await self.api.list(POD, namespace, LABEL_ROLE)
        for key in ((body["metadata"]["namespace"], body["metadata"]["name"]) for body in bodies):
            if self.cache.pod(*key) is None:
                self.queue.add(QueueKey(Subject.ROLE, *key))

    async def _wait(self, scope: _Scope) -> None:
        """Wait until the next relist is due, periodically checking that the namespace is still readable."""
        due_s = time.monotonic() + self.settings.resync_s
        check_s = max(CHECK_S, len(self._namespaces) / CHECKS_PER_S_MAX)
        while (rest_s := due_s - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(rest_s, check_s)):
                    await scope.wanted.wait()
                    return
            if scope.namespace and not self.api.pause_s:
                await self._check(LEADER_LEASE, scope)

    async def _note_failure(self, scope: _Scope, error: ApiError) -> float:
        """Record a failed list request, and return the retry delay in seconds."""
        if error.status in (NOT_FOUND, TOO_MANY) or scope is self._quorums or not await self._is_api_working():
            # Log one warning per outage instead of one per namespace.
            logger.log(logging.DEBUG if scope.namespace else logging.WARNING, "could not list the objects: %s", error)
            return RETRY_S
        scope.failures += 1
        if scope.namespace:
            self._set_unreadable(scope, str(error))
        else:
            logger.warning("could not list the objects: %s", error)
        return backoff_s(scope.failures, FORBIDDEN_RETRY_MAX_S if error.status == FORBIDDEN else FAILED_RETRY_MAX_S)

    def _set_unreadable(self, scope: _Scope, why: str) -> None:
        scope.is_listed = False
        scope.readable.clear()
        scope.tried.set()
        if scope.failures == FAILURES_REPORTED:
            logger.warning("ignoring namespace %s until its objects can be listed: %s", scope.namespace, why)
        if scope.failures >= FAILURES_REPORTED and self._refusals.get(scope.namespace) != why:
            self._refusals[scope.namespace] = why
            self.queue.add(QueueKey.quorum(self.settings.lease_quorum))

    async def _probe(self) -> None:
        """Poll an unreachable API server until it responds again."""
        while True:
            await asyncio.sleep(RETRY_S)
            if self._is_away or not self.api.is_reachable:
                await self._is_api_working()

    async def _is_api_working(self) -> bool:
        """Return whether the API server responds to a minimal LeaderQuorum list request.

        Failures of other requests do not prove an outage, because a tenant's slow webhook can make them time out.
        """
        try:
            await self._check(LEADER_QUORUM, self._quorums)
        except ApiError as error:
            self._is_away |= error.status == 0
            return False
        if self._is_away:
            self._is_away = False
            self.listener.on_api_back()
            self.list_all()
        return True

    async def _check(self, kind: Kind, scope: _Scope) -> None:
        await self.api.request("GET", "list", kind, kind.path(scope.namespace), query=[("limit", "1")])

    def _selector(self, kind: Kind) -> str:
        return selector_of(kind, self.settings.pod_selector)
