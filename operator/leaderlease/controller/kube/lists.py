"""Lists the watched objects into the cache: at the start, from time to time, and after an outage of the API server.

Rule 1: nothing is planned in a namespace before every kind was listed there, because missing objects would look
        deleted.
Rule 2: each watched namespace is listed alone, with its own backoff, and delays no other.
Rule 3: a watched namespace is unreadable if its list fails while LeaderQuorums can be listed. Nothing is planned there
        until it was listed again. An outage of the API server makes no namespace unreadable.
Rule 4: an open watch outlives its permission. So each watched namespace is checked between its lists.
Rule 5: an object that cannot be stored is skipped, and the others are stored.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Final

from leaderlease.controller.kube.apiserver import FORBIDDEN, NOT_FOUND, TOO_MANY, Api, ApiError
from leaderlease.controller.kube.cache import WATCHED, Cache
from leaderlease.controller.kube.conditions import TRUE, Condition
from leaderlease.controller.kube.resource import LABEL_ROLE, LEADER_LEASE, LEADER_QUORUM, POD, Json, Kind
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.watches import REFUSAL_CHARS_MAX, backoff_s, selector_of

RETRY_S: Final = 1.0
"""Pause after a list that failed in an outage, and between two probes of an API server that does not answer."""
FORBIDDEN_RETRY_MAX_S: Final = 5.0
FAILED_RETRY_MAX_S: Final = 30.0
"""The longest pause after a list that was forbidden, and after one that failed, which may be costly."""
FIRST_LISTS_S: Final = 5.0
"""How long the start waits for a watched namespace whose list neither succeeds nor fails."""
CHECK_S: Final = 10.0
CHECKS_PER_S_MAX: Final = 2
"""How often a watched namespace is checked (rule 4), and the limit for all of them together."""
FAILURES_REPORTED: Final = 3
"""Consecutive failures after which a namespace is reported. An API server that starts refuses requests for a moment."""
NAMES_MAX: Final = 6
"""Namespaces that the condition names."""
UNREADABLE: Final = "NamespacesUnreadable"

logger = logging.getLogger("leaderlease.operator.lists")


def unreadable_condition(refusals: Mapping[str, str]) -> Condition | None:
    """Return the condition for unreadable namespaces, each given with its error; None if there are none."""
    if not refusals:
        return None
    names = sorted(refusals)
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    refusal = refusals[names[0]][:REFUSAL_CHARS_MAX]
    message = (
        f"LeaderLeases in {', '.join(names[:NAMES_MAX])}{more} are not served: create the namespace and the operator's "
        f"Role in it (helm upgrade), or remove it from operator.watchNamespaces: {refusal}"
    )
    return Condition(UNREADABLE, TRUE, "ListFailed", message)


class _Scope:
    """Kinds that are listed together, in one namespace or in all."""

    def __init__(self, kinds: Sequence[Kind], namespace: str = "") -> None:
        self.kinds = kinds
        self.namespace = namespace
        self.is_listed = False
        """The cache has all its objects (rules 1 and 3)."""
        self.failures = 0
        """Consecutive failures while the API server worked."""
        self.tried = asyncio.Event()
        self.readable = asyncio.Event()
        self.readable.set()
        self.wanted = asyncio.Event()
        """Set to list it again now."""


class Lists:
    """Keeps the cache complete, and knows where it is not.

    Args:
        api: The API server.
        cache: Gets the objects.
        settings: The operator's settings.
        on_listed: Called with a namespace whose objects must all be reconciled; empty for all namespaces.
        on_quorums: Called when the LeaderQuorums were listed.
        on_problem: Called when the answer of ``problem`` changes.
        on_gap: Called when the API server answers again after an outage.
        is_active: Whether this replica writes.

    Attributes:
        synced: Set when the LeaderQuorums were listed, and the namespaces have had their first attempt.
    """

    def __init__(
        self,
        api: Api,
        cache: Cache,
        settings: Settings,
        *,
        on_listed: Callable[[str], None],
        on_quorums: Callable[[], None],
        on_problem: Callable[[], None],
        on_gap: Callable[[], None],
        is_active: Callable[[], bool],
    ) -> None:
        self._api = api
        self._cache = cache
        self._settings = settings
        self._on_listed = on_listed
        self._on_quorums = on_quorums
        self._on_problem = on_problem
        self._on_gap = on_gap
        self._is_active = is_active
        self.synced = asyncio.Event()
        self._quorums = _Scope([LEADER_QUORUM])
        kinds = [kind for kind in WATCHED if kind.is_namespaced]
        self._namespaces = {name: _Scope(kinds, name) for name in settings.watch_namespaces or ("",)}
        self._refusals: dict[str, str] = {}
        """The reported namespaces, each with its error."""
        self._is_away = False

    def work(self) -> list[Coroutine[Any, Any, None]]:
        """Return the tasks, which run until they are cancelled."""
        return [self._probe(), *map(self._keep_listing, (self._quorums, *self._namespaces.values()))]

    def is_listed(self, namespace: str) -> bool:
        """Return whether plans may be made in a namespace; empty for objects without one."""
        scope = self._namespaces.get(namespace) or self._namespaces.get("") if namespace else self._quorums
        return self.synced.is_set() and scope is not None and scope.is_listed

    def why_unserved(self, namespace: str) -> str:
        """Return why LeaderLeases of a namespace are not served; empty if they are, or soon will be."""
        if "" not in self._namespaces and namespace not in self._namespaces:
            return f"the operator does not watch namespace {namespace}: add it to operator.watchNamespaces"
        if namespace in self._refusals:
            return f"the operator cannot read namespace {namespace}: see the condition {UNREADABLE} of the LeaderQuorum"
        return ""

    def problem(self) -> Condition | None:
        """Return the condition of the operator's LeaderQuorum while a watched namespace is unreadable."""
        return unreadable_condition(self._refusals)

    async def until_readable(self, namespace: str) -> None:
        """Wait while a namespace is unreadable."""
        await self._namespaces.get(namespace, self._quorums).readable.wait()

    def list_all(self) -> None:
        """List everything again soon."""
        for scope in (self._quorums, *self._namespaces.values()):
            scope.wanted.set()

    def doubt(self, namespace: str) -> None:
        """List a watched namespace again soon, because one of its watches has failed."""
        if namespace:
            self._namespaces[namespace].wanted.set()

    def store(self, kind: Kind, bodies: list[Json], version: int, namespace: str) -> None:
        """Replace the objects of a kind in a namespace, or in all (rule 5)."""
        try:
            self._cache.replace(kind, bodies, version, namespace)
        except Exception:  # noqa: BLE001  _put logs it
            self._cache.replace(kind, [body for body in bodies if self._put(kind, body)], version, namespace)

    def _put(self, kind: Kind, body: Json) -> bool:
        try:
            self._cache.put(kind, body)
        except Exception:
            metadata = body["metadata"]
            logger.exception("%s %s/%s is skipped", kind.name, metadata.get("namespace", ""), metadata["name"])
            return False
        return True

    async def _keep_listing(self, scope: _Scope) -> None:
        while True:
            try:
                await self._list(scope)
                await self._wait(scope)
            except ApiError as error:
                await asyncio.sleep(max(await self._note_failure(scope, error), self._api.pause_s))

    async def _list(self, scope: _Scope) -> None:
        scope.wanted.clear()
        if scope.failures:
            for kind in scope.kinds:
                await self._check(kind, scope)  # no full lists while one kind is refused
        for kind in scope.kinds:
            bodies, version = await self._api.list(kind, scope.namespace, self._selector(kind))
            self.store(kind, bodies, version, scope.namespace)
        scope.is_listed = True
        scope.failures = 0
        scope.readable.set()
        scope.tried.set()
        if self._refusals.pop(scope.namespace, None) is not None:
            logger.info("namespace %s is served again", scope.namespace)
            self._on_problem()
        if scope is self._quorums:
            await self._finish_start()
            self._on_quorums()
        else:
            self._on_listed(scope.namespace)
            await self._find_unwatched(scope.namespace)

    async def _finish_start(self) -> None:
        if self.synced.is_set():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_LISTS_S if self._settings.watch_namespaces else None):
                for scope in self._namespaces.values():
                    await scope.tried.wait()
        self.synced.set()
        logger.info("ready: %d LeaderLeases", len(self._cache.keys(LEADER_LEASE)))
        self._on_listed("")

    async def _find_unwatched(self, namespace: str) -> None:
        """Queue the pods that have a role label but are not watched: they may have left while no operator ran."""
        await self.synced.wait()
        if not self._settings.pod_selector or not self._is_active():
            return
        bodies, _ = await self._api.list(POD, namespace, LABEL_ROLE)
        for key in ((body["metadata"]["namespace"], body["metadata"]["name"]) for body in bodies):
            if self._cache.pod(*key) is None:
                self._cache.on_orphan(*key)

    async def _wait(self, scope: _Scope) -> None:
        """Return when the next list is due, and check a watched namespace meanwhile (rule 4)."""
        due_s = time.monotonic() + self._settings.resync_s
        check_s = max(CHECK_S, len(self._namespaces) / CHECKS_PER_S_MAX)
        while (rest_s := due_s - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(rest_s, check_s)):
                    await scope.wanted.wait()
                    return
            if scope.namespace and not self._api.pause_s:
                await self._check(LEADER_LEASE, scope)

    async def _note_failure(self, scope: _Scope, error: ApiError) -> float:
        """Record that a request for a scope has failed (rule 3); return the pause before the next attempt."""
        if error.status in (NOT_FOUND, TOO_MANY) or scope is self._quorums or not await self._is_api_working():
            # One line for an outage, not one for each namespace.
            logger.log(logging.DEBUG if scope.namespace else logging.WARNING, "the objects cannot be listed: %s", error)
            return RETRY_S
        scope.failures += 1
        if scope.namespace:
            self._set_unreadable(scope, str(error))
        else:
            logger.warning("the objects cannot be listed: %s", error)
        return backoff_s(scope.failures, FORBIDDEN_RETRY_MAX_S if error.status == FORBIDDEN else FAILED_RETRY_MAX_S)

    def _set_unreadable(self, scope: _Scope, why: str) -> None:
        scope.is_listed = False
        scope.readable.clear()
        scope.tried.set()
        if scope.failures == FAILURES_REPORTED:
            logger.warning("namespace %s is not served until it can be listed: %s", scope.namespace, why)
        if scope.failures >= FAILURES_REPORTED and self._refusals.get(scope.namespace) != why:
            self._refusals[scope.namespace] = why
            self._on_problem()

    async def _probe(self) -> None:
        """Ask an API server that did not answer whether it is back."""
        while True:
            await asyncio.sleep(RETRY_S)
            if self._is_away or not self._api.is_reachable:
                await self._is_api_working()

    async def _is_api_working(self) -> bool:
        """Ask for one LeaderQuorum. Other requests prove no outage: a tenant's slow webhook can make them time out."""
        try:
            await self._check(LEADER_QUORUM, self._quorums)
        except ApiError as error:
            self._is_away |= error.status == 0
            return False
        if self._is_away:
            self._is_away = False
            self._on_gap()
            self.list_all()
        return True

    async def _check(self, kind: Kind, scope: _Scope) -> None:
        await self._api.request("GET", "list", kind, kind.path(scope.namespace), query=[("limit", "1")])

    def _selector(self, kind: Kind) -> str:
        return selector_of(kind, self._settings.pod_selector)
